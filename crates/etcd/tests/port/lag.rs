//! A member that has not applied the latest writes.

use std::pin::pin;
use std::time::Duration;

use raftmap_etcd_stubs::etcdserverpb::RangeRequest;
use tokio::time::timeout;

use crate::client::{prefix, watch_prefix};
use crate::cluster::Cluster;

/// How long a response must stay away. A busy machine makes the tests less strict, but cannot fail them.
const SHORT: Duration = Duration::from_millis(200);

fn serializable() -> RangeRequest {
    RangeRequest { serializable: true, ..prefix("k/") }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_serializable_reads_show_that_a_member_lags() {
    let cluster = Cluster::of_three().await;
    // Lagging is not the same as having no leader.
    let (leader, lagging) = (&cluster.clients[0], cluster.clients[1].with_header("hasleader", "true"));
    let old = leader.put("k/a", "old").await;
    assert_eq!(lagging.range(prefix("k/")).await.header.revision, old);
    let mut watches = lagging.watches().await;
    watches.create(watch_prefix("k/", 0)).await;

    let hold = cluster.nodes[1].hold_applying();
    let new = leader.put("k/a", "new").await;
    let mut read = pin!(lagging.range(prefix("k/")));
    timeout(SHORT, &mut read).await.expect_err("a linearizable read waits for the write");
    let stale = lagging.range(serializable()).await;
    assert_eq!((stale.header.revision, &stale.kvs[0].value[..]), (old, &b"old"[..]));

    drop(hold);
    assert_eq!(read.await.kvs[0].value, "new");
    assert_eq!(watches.next().await.events[0].kv.mod_revision, new);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_serializable_read_sees_the_writes_that_its_member_has_acknowledged() {
    let cluster = Cluster::of_three().await;
    let lagging = &cluster.clients[1];
    lagging.put("k/a", "old").await;
    assert_eq!(lagging.range(serializable()).await.kvs[0].value, "old");

    let hold = cluster.nodes[1].hold_applying();
    lagging.put("k/a", "new").await;
    let mut read = pin!(lagging.range(serializable()));
    timeout(SHORT, &mut read).await.expect_err("the read waits for the write");
    drop(hold);
    assert_eq!(read.await.kvs[0].value, "new");
}
