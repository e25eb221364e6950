//! The client of an embedded node supports all calls without a network connection.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use futures::TryStreamExt;
use raftmap_client::{Client, Code, Error, Expected, Operation, Swap};
use raftmap_node::api::{Call, Code as ServerCode, WatchInput};
use raftmap_node::node::NodeId;
use raftmap_node::{Node, ReadAndWrite};
use raftmap_raft::LogIndex;
use raftmap_state::{self as state, Claim, MapName, PackedTxn, Scope, Watch, WatchFrom};
use tempfile::TempDir;
use tokio::time::timeout;

use crate::start::start_nodes;
use crate::wait::until;

/// A deadline that only a failed test reaches.
const LONG: Duration = Duration::from_secs(60);

/// The nodes of one cluster, all in this process.
struct Cluster {
    nodes: Vec<Node>,
    _folder: TempDir,
}

impl Cluster {
    async fn start(count: usize) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let nodes = start_nodes(folder.path(), count, |_| {}).await;
        let cluster = Self { nodes, _folder: folder };
        // Waits for a leader.
        cluster.nodes[0].client().put("first", "write").timeout(LONG).await.unwrap();
        cluster
    }

    /// Removes the leader from the cluster and returns it.
    async fn take_leader(&mut self) -> Node {
        let is_leader = |node: &Node, id| node.identity().node() == NodeId(id);
        let members = self.nodes[0].client().cluster_members().await.unwrap().members;
        let leader = members.iter().find(|member| member.is_leader).unwrap().id;
        let at = self.nodes.iter().position(|node| is_leader(node, leader)).unwrap();
        self.nodes.remove(at)
    }

    async fn stop(self) {
        for node in self.nodes {
            node.shut_down(LONG).await;
        }
    }
}

async fn value(client: &Client, key: &'static str) -> Option<Vec<u8>> {
    client.get(key).timeout(LONG).await.unwrap().map(|entry| entry.value.to_vec())
}

/// A node sends the writes of all its Redis and etcd clients in one session.
#[tokio::test(flavor = "multi_thread")]
async fn a_write_that_waits_for_a_turn_holds_back_no_others() {
    let cluster = Cluster::start(1).await;
    let (node, mut scope) = (&cluster.nodes[0], Scope::default());
    until("readiness", async || node.readiness().borrow().then_some(())).await;
    scope.add_keys(&MapName::default(), &["held".into()]);
    let (turn, _) = node.take_turn(Claim::exclusive(scope), [].into(), LONG).await.unwrap();
    let delete = async |key: &'static str, time| {
        let mut txn = PackedTxn::default();
        txn.then(&state::Operation::Delete(key.into()));
        node.commit(&MapName::default(), txn, time).await
    };
    let held = async {
        loop {
            match delete("held", 10 * LONG).await {
                Err(failure) if failure.was_held() => {}
                result => break result.unwrap(),
            }
        }
    };
    let others = async {
        let mut last = None;
        for _ in 0..40 {
            let results = futures::future::try_join_all((0..64).map(|_| delete("other", LONG))).await;
            last = results.unwrap().into_iter().max().flatten();
        }
        drop(turn);
        last
    };
    let (held, last) = timeout(LONG, futures::future::join(held, others)).await.unwrap();
    assert!(last.is_some() && held > last);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn internal_forms_are_neither_values_nor_keys() {
    let cluster = Cluster::start(1).await;
    let client = cluster.nodes[0].client();
    let header = &b"\0raftmap set  2\0\x01\0\0\0\0\0\0\0"[..];
    for refused in [
        client.put("a", header).await.map(drop),
        client.compare_and_swap("a", Expected::Absent, header).await.map(drop),
        client.txn().when("a", Expected::Present).otherwise(Operation::put("a", header)).await.map(drop),
        client.txn().then(Operation::elements("a", header, "".into())).await.map(drop),
    ] {
        assert_eq!(refused.unwrap_err().cause().code, Some(Code::INVALID));
    }

    let keys = ["\0a", "\0raftmap timer\0x", "\0z", "jobs\0import 0123456789abcdef"];
    let revision = client.put_many(keys.map(|key| (key, "v"))).await.unwrap().revision;
    for (scan, expected) in
        [(client.scan(), ["\0a", "\0z", "first"]), (client.scan().reverse(), ["first", "\0z", "\0a"])]
    {
        let page = scan.await.unwrap().next_page().await.unwrap().unwrap();
        assert_eq!(page.entries.into_iter().map(|entry| entry.key).collect::<Vec<_>>(), expected);
    }
    let watch = Watch { from: WatchFrom::After(LogIndex(revision - 1)), ..Watch::default() };
    let call = Call { request_id: String::new(), deadline: Instant::now() + LONG, trace: None };
    let mut pages = cluster.nodes[0].watch(WatchInput { watch, call }).await.unwrap();
    let changes = pages.next(1 << 20, LONG).await.unwrap().changes;
    assert_eq!(changes.into_iter().map(|change| change.record.key).collect::<Vec<_>>(), ["\0a", "\0z"]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_call_works_at_every_node() {
    let cluster = Cluster::start(3).await;
    for (node, name) in cluster.nodes.iter().zip(["a", "b", "c"]) {
        let client = node.client();
        let written = client.put(name, "1").await.unwrap();
        let swap = client.compare_and_swap(name, Expected::Revision(written.revision), "2").await.unwrap();
        assert!(matches!(swap, Swap::Done { .. }), "{swap:?}");
        let swap = client.compare_and_swap(name, Expected::Absent, "3").await.unwrap();
        let Swap::Refused { current: Some(current) } = swap else { panic!("{swap:?}") };
        assert_eq!(&current.value[..], b"2");
        let response = client
            .txn()
            .when(name, Expected::Present)
            .then(Operation::put_with_ttl(format!("{name}/expires"), "x", LONG))
            .then(Operation::get(format!("{name}/expires")))
            .await
            .unwrap();
        assert!(response.succeeded);
        assert!(response.results[1].entry.as_ref().unwrap().expires_at_ms.is_some());
    }
    for node in &cluster.nodes {
        let client = node.client();
        let entries: Vec<_> =
            client.scan().start("a").end("d").await.unwrap().entries().try_collect().await.unwrap();
        let keys: Vec<_> = entries.iter().map(|entry| std::str::from_utf8(&entry.key).unwrap()).collect();
        assert_eq!(keys, ["a", "a/expires", "b", "b/expires", "c", "c/expires"]);
        assert_eq!(client.cluster_status().await.unwrap().responded_by, node.identity().node().0);
    }
    let client = cluster.nodes[1].client();
    assert!(client.delete("a").await.unwrap().existed);
    assert_eq!(value(&cluster.nodes[2].client(), "a").await, None);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn limits_are_enforced_and_reported() {
    let cluster = Cluster::start(1).await;
    let client = cluster.nodes[0].client();
    let error = client.put("", "x").await.unwrap_err();
    assert!(matches!(error, Error::NotApplied(_)), "{error}");
    assert_eq!((error.cause().code, error.cause().attempts), (Some(Code::INVALID), 1));
    let error = client.put("key", vec![0; 64 << 20]).await.unwrap_err();
    assert_eq!(error.cause().code, Some(Code::TOO_LARGE), "{error}");
    assert!(error.cause().limit > 0 && !error.cause().field.is_empty(), "{error}");
    cluster.stop().await;
}

/// Each session needs a log entry and memory on every server. Calling `client` repeatedly must not create one each
/// time.
#[tokio::test(flavor = "multi_thread")]
async fn all_clients_of_a_node_share_a_session() {
    const WRITES: u64 = 50;
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let first = node.client().put("k", "v").await.unwrap().revision;
    for _ in 1..WRITES {
        node.client().put("k", "v").await.unwrap();
    }
    let entries = node.client().put("k", "v").await.unwrap().revision - first;
    assert!((WRITES..WRITES * 3 / 2).contains(&entries), "{WRITES} writes took {entries} entries");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_continue_while_the_leader_shuts_down() {
    let leader_stopped = Arc::new(AtomicBool::new(false));
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.take_leader().await;
    // Each write increments a counter, so the sum reveals retries that were applied twice.
    let writers: Vec<_> = (cluster.nodes.iter().zip(["left", "right"]))
        .map(|(node, counter)| {
            let (client, leader_stopped) = (node.client(), Arc::clone(&leader_stopped));
            tokio::spawn(async move {
                client.put(counter, "0").timeout(LONG).await.unwrap();
                for n in 1_u64.. {
                    let last = leader_stopped.load(Ordering::Relaxed);
                    let (before, after) = ((n - 1).to_string(), n.to_string());
                    let expected = Expected::Value(before.into());
                    let swap = client.compare_and_swap(counter, expected, after).timeout(LONG).await;
                    assert!(matches!(swap, Ok(Swap::Done { .. })), "{n}: {swap:?}");
                    if last {
                        return n;
                    }
                }
                unreachable!("the counter does not reach u64::MAX")
            })
        })
        .collect();
    let client = cluster.nodes[0].client();
    while value(&client, "left").await.is_none_or(|count| count == b"0") {}
    leader.shut_down(LONG).await;
    leader_stopped.store(true, Ordering::Relaxed);
    for (writer, counter) in writers.into_iter().zip(["left", "right"]) {
        let count = timeout(LONG, writer).await.unwrap().unwrap();
        assert_eq!(value(&client, counter).await.unwrap(), count.to_string().into_bytes());
    }
    cluster.stop().await;
}

/// A lagging server has fewer entries than its watcher has seen on another server, and must not return them again.
#[tokio::test(flavor = "multi_thread")]
async fn a_watch_continues_once_its_server_has_caught_up() {
    const SHORT: Duration = Duration::from_millis(300);
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let client = node.client();
    // This is later than anything that a new cluster writes by itself.
    let seen = client.put("k", "old").await.unwrap().revision + 30;
    let resume = |remaining| {
        let watch = Watch { from: WatchFrom::After(LogIndex(seen)), ..Watch::default() };
        let call = Call { request_id: String::new(), deadline: Instant::now() + remaining, trace: None };
        node.watch(WatchInput { watch, call })
    };
    let failure = resume(SHORT).await.err().expect("the watch must not start while the server lags");
    assert_eq!(failure.code, ServerCode::Behind);

    let mut pending_watch = Box::pin(resume(LONG));
    assert!(
        timeout(SHORT, &mut pending_watch).await.is_err(),
        "the watch must not start while the server lags"
    );
    while client.put("k", "seen").await.unwrap().revision < seen {}
    let mut pages = pending_watch.await.unwrap();
    let newest = client.put("k", "new").await.unwrap().revision;
    let page = pages.next(u64::MAX, LONG).await.unwrap();
    assert!(!page.reset, "the watch must resume without a reset");
    assert!(page.changes.iter().all(|change| change.revision.0 > seen), "{page:?}");
    assert!(page.through.unwrap().0 >= newest);
    cluster.stop().await;
}

/// A watch reports that nothing has changed only while its server is up to date.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs time: a real timeout"]
async fn a_watch_is_never_silently_stale() {
    let mut cluster = Cluster::start(3).await;
    let mirror = cluster.nodes[0].client().mirror("").await.unwrap();
    for _ in 0..2 {
        let began = Instant::now();
        until("a report that nothing has changed", async || (began.elapsed() > mirror.age()).then_some(()))
            .await;
    }
    drop(cluster.nodes.split_off(1));
    until("a stale mirror without a majority", async || (mirror.age().as_secs() >= 4).then_some(())).await;
}

/// The call must fail immediately, although its deadline is in an hour.
async fn expect_stopped(client: &Client, why: &str) {
    let hour = Duration::from_secs(3600);
    let write = timeout(LONG, client.put("k", "v").timeout(hour).into_future()).await.unwrap();
    let read = timeout(LONG, client.get("k").timeout(hour).into_future()).await.unwrap();
    let scan = timeout(LONG, client.scan().timeout(hour).into_future()).await.unwrap();
    for error in [write.unwrap_err(), read.unwrap_err(), scan.err().unwrap()] {
        assert!(matches!(error, Error::NotApplied(_)), "{error}");
        assert_eq!(error.cause().code, Some(Code::SHUTTING_DOWN), "{error}");
        assert!(error.to_string().contains(why), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_fail_immediately_after_the_node_has_stopped() {
    let cluster = Cluster::start(1).await;
    let client = cluster.nodes[0].client();
    client.put("k", "v").await.unwrap();
    cluster.nodes[0].shut_down(LONG).await;
    expect_stopped(&client, "shut down").await;
    expect_stopped(&cluster.nodes[0].client(), "shut down").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_does_not_keep_its_node_running() {
    let cluster = Cluster::start(1).await;
    let client = cluster.nodes[0].client();
    drop(cluster);
    expect_stopped(&client, "dropped").await;
}
