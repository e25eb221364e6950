//! Long lists as a Kubernetes API server reads them: in pages, or as a stream. And the compaction that ends them.

use connectrpc::ErrorCode;
use raftmap_etcd_stubs::etcdserverpb::range_request::SortOrder;
use raftmap_etcd_stubs::etcdserverpb::request_op::Request;
use raftmap_etcd_stubs::etcdserverpb::{DeleteRangeRequest, RangeRequest, RangeResponse};

use crate::client::{Etcd, bytes, error_of, prefix, put, stream};
use crate::cluster::{Cluster, one_server};
use crate::support::soon;

fn key(nth: usize) -> String {
    format!("pods/{nth:04}")
}

/// Returns the revision.
async fn fill(etcd: &Etcd, keys: usize, value: &str) -> i64 {
    let puts = (0..keys).map(|nth| Request::RequestPut(put(&key(nth), value)));
    etcd.all(puts).await.unwrap().header.revision
}

async fn delete(etcd: &Etcd, nth: usize) {
    let request = DeleteRangeRequest { key: bytes(&key(nth)), ..DeleteRangeRequest::default() };
    etcd.kv().delete_range(request).await.unwrap();
}

fn merged(mut parts: Vec<RangeResponse>) -> RangeResponse {
    let last = parts.pop().unwrap();
    assert!(parts.iter().all(|part| part.header.is_unset() && !part.more && part.count == 0));
    RangeResponse { kvs: parts.into_iter().flat_map(|part| part.kvs).chain(last.kvs).collect(), ..last }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_page_counts_the_rest_of_its_own_list_at_any_server() {
    let cluster = Cluster::of_three().await;
    let servers = &cluster.clients;
    let old = fill(&servers[0], 100, "").await;
    delete(&servers[0], 90).await;
    // Three lists that differ only in their revisions or in their ends, and pages that are read again.
    let lists = [(old, "pods0", 100), (old + 1, "pods0", 99), (old, "pods/0095", 95)];
    for (turn, first) in [0, 5, 10, 15, 20, 20, 20, 20, 30, 5, 60, 65, 80].into_iter().enumerate() {
        for (revision, end, all) in lists {
            let (key, range_end) = (bytes(&key(first)), bytes(end));
            let request = RangeRequest { key, range_end, revision, limit: 5, ..RangeRequest::default() };
            let page = servers[turn % 3].range(request).await;
            let found = (page.kvs.len(), page.more, usize::try_from(page.count).unwrap());
            assert_eq!(found, (5, true, all - first), "from {first} to {end} at {revision}");
        }
        delete(&servers[0], 3 * turn).await;
        servers[0].put(&format!("{}-new", key(70 + turn)), "").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_parts_of_a_stream_add_up_to_the_range() {
    let (_cluster, etcd) = one_server().await;
    let old = fill(&etcd, 300, &"v".repeat(4096)).await;
    delete(&etcd, 7).await;
    etcd.put(&key(8), "new").await;
    let all = || prefix("pods/");
    assert_eq!(stream(&etcd, all()).await.unwrap().len(), 5);
    for request in [
        all(),
        prefix("none/"),
        RangeRequest { key: bytes(&key(8)), ..RangeRequest::default() },
        RangeRequest { revision: old, ..all() },
        RangeRequest { revision: old, limit: 200, ..all() },
        RangeRequest { limit: 299, ..all() },
        RangeRequest { limit: 298, keys_only: true, sort_order: SortOrder::ASCEND.into(), ..all() },
        RangeRequest { limit: 1, count_only: true, serializable: true, ..all() },
    ] {
        let streamed = merged(stream(&etcd, request.clone()).await.unwrap());
        assert!(streamed == etcd.range(request.clone()).await, "{request:?}");
    }
    for request in [
        RangeRequest { sort_order: SortOrder::DESCEND.into(), ..all() },
        RangeRequest { min_mod_revision: 3, ..all() },
    ] {
        assert_eq!(stream(&etcd, request).await.unwrap_err().code, ErrorCode::Unimplemented);
    }
    etcd.compact(old + 1).await;
    let compacted = stream(&etcd, RangeRequest { revision: old, ..all() }).await;
    assert_eq!(error_of(compacted), "etcdserver: mvcc: required revision has been compacted");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_outlasts_the_physical_compaction_of_its_revision() {
    let (_cluster, etcd) = one_server().await;
    // More than the connection buffers.
    let (value, mut revision) = ("v".repeat(1 << 20), 0);
    for nth in 0..40 {
        revision = etcd.put(&key(nth), &value).await;
    }
    let mut messages = etcd.kv().range_stream(prefix("pods/")).await.unwrap();
    etcd.compact(fill(&etcd, 40, "new").await).await;
    let mut parts = Vec::new();
    while let Some(message) = soon("a part", messages.message()).await.unwrap() {
        parts.push((*message.to_owned_message().range_response).clone());
    }
    let all = merged(parts);
    assert_eq!((all.header.revision, all.count, all.kvs.len()), (revision, 40, 40));
    assert!(all.kvs.iter().all(|row| row.value == value));
}
