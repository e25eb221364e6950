//! Ranges and transactions.

use raftmap_etcd_stubs::etcdserverpb::compare::{CompareTarget, TargetUnion};
use raftmap_etcd_stubs::etcdserverpb::range_request::{SortOrder, SortTarget};
use raftmap_etcd_stubs::etcdserverpb::request_op::Request;
use raftmap_etcd_stubs::etcdserverpb::response_op::Response;
use raftmap_etcd_stubs::etcdserverpb::{Compare, DeleteRangeRequest, PutRequest, RangeRequest, TxnRequest};
use raftmap_etcd_stubs::mvccpb::KeyValue;

use crate::client::{bytes, end_of, error_of, prefix, put, txn};
use crate::cluster::{Cluster, one_server, one_server_with, port_config};

fn shown(rows: &[KeyValue]) -> String {
    let show = |row: &KeyValue| format!("{}={}", row.key.escape_ascii(), row.value.escape_ascii());
    rows.iter().map(show).collect::<Vec<_>>().join(" ")
}

/// On a follower, which responds to a write before it has applied it.
#[tokio::test(flavor = "multi_thread")]
async fn each_part_of_a_transaction_sees_the_parts_before_it_and_no_others() {
    let cluster = Cluster::of_three().await;
    let etcd = &cluster.clients[1];
    for round in 0..50 {
        let before = etcd.all([put("k/a", "1"), put("k/b", "1")].map(Request::RequestPut)).await.unwrap();
        let before = before.header.revision;
        let stale = etcd.range(RangeRequest { serializable: true, ..prefix("k/") }).await;
        assert_eq!(shown(&stale.kvs), "k/a=1 k/b=1", "round {round}");

        let range = || Request::RequestRange(prefix("k/"));
        let delete = DeleteRangeRequest { key: bytes("k/b"), range_end: end_of("k/"), prev_kv: true };
        let put = PutRequest { prev_kv: true, ..put("k/a", "2") };
        let parts =
            [range(), Request::RequestPut(put), range(), Request::RequestDeleteRange(delete), range()];
        let done = etcd.all(parts).await.unwrap();
        let parts = done.responses.iter().map(|part| match part.response.as_ref().unwrap() {
            Response::ResponseRange(it) => (it.header.revision - before, shown(&it.kvs)),
            Response::ResponsePut(it) => (it.header.revision - before, shown(&[(*it.prev_kv).clone()])),
            Response::ResponseDeleteRange(it) => (it.header.revision - before, shown(&it.prev_kvs)),
            Response::ResponseTxn(_) => unreachable!("none is nested"),
        });
        let expected = [(0, "k/a=1 k/b=1"), (1, "k/a=1"), (1, "k/a=2 k/b=1"), (1, "k/b=1"), (1, "k/a=2")];
        assert_eq!(parts.collect::<Vec<_>>(), expected.map(|(revision, rows)| (revision, rows.to_owned())));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn pages_at_one_revision_ignore_later_changes_until_it_is_compacted() {
    let (_cluster, etcd) = one_server().await;
    for (key, value) in [("k/a", "3"), ("k/b", "1"), ("k/c", "2")] {
        etcd.put(key, value).await;
    }
    let first = etcd.range(RangeRequest { limit: 1, ..prefix("k/") }).await;
    assert_eq!((&*shown(&first.kvs), first.more, first.count, first.header.revision), ("k/a=3", true, 3, 4));
    let delete = DeleteRangeRequest { key: bytes("k/b"), ..DeleteRangeRequest::default() };
    etcd.all([Request::RequestDeleteRange(delete), Request::RequestPut(put("k/c", "0"))]).await.unwrap();
    let now = etcd.put("k/d", "4").await;

    let rest = RangeRequest { key: bytes("k/a\0"), revision: 4, ..prefix("k/") };
    assert_eq!(shown(&etcd.range(rest.clone()).await.kvs), "k/b=1 k/c=2");
    let (sort_target, sort_order) = (SortTarget::VALUE.into(), SortOrder::DESCEND.into());
    let sorted = etcd.range(RangeRequest { sort_target, sort_order, limit: 2, ..prefix("k/") }).await;
    assert_eq!(shown(&sorted.kvs), "k/d=4 k/a=3");

    let future = etcd.kv().range(RangeRequest { revision: now + 1, ..prefix("k/") }).await;
    assert_eq!(error_of(future), "etcdserver: mvcc: required revision is a future revision");
    etcd.compact(now).await;
    assert_eq!(
        error_of(etcd.kv().range(rest).await),
        "etcdserver: mvcc: required revision has been compacted"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_requests_change_nothing() {
    let (_cluster, etcd) = one_server_with(|node| node.limits.operations_max = 4, port_config()).await;
    let set = |key| Request::RequestPut(put(key, "1"));
    let delete = |key, end| {
        Request::RequestDeleteRange(DeleteRangeRequest {
            key: bytes(key),
            range_end: bytes(end),
            prev_kv: false,
        })
    };
    let nested = |operation| Request::RequestTxn(txn([operation]));
    let long = "k".repeat(5000);
    for (operations, expected) in [
        (vec![set("a"), set("a")], "etcdserver: duplicate key given in txn request"),
        (vec![set("b"), delete("a", "c")], "etcdserver: duplicate key given in txn request"),
        (vec![nested(set("a")), nested(set("a"))], "etcdserver: duplicate key given in txn request"),
        (vec![set("a"), set("")], "etcdserver: key is not provided"),
        (["a", "b", "c", "d", "e"].map(set).into(), "etcdserver: too many operations in txn request"),
        (vec![Request::RequestRange(prefix("k/")); 5], "etcdserver: too many operations in txn request"),
        (
            vec![set("a"), set(&long)],
            "raftmap: the key has 5000 bytes, but the limit is 4096 (--key-bytes-max)",
        ),
        (
            vec![set("a"), Request::RequestPut(PutRequest { lease: 7, ..put("b", "") })],
            "etcdserver: requested lease not found",
        ),
        (
            vec![set("a"), Request::RequestPut(PutRequest { ignore_value: true, ..put("b", "") })],
            "etcdserver: key not found",
        ),
    ] {
        assert_eq!(error_of(etcd.all(operations).await), expected);
    }
    let if_compared = |compare| TxnRequest { compare: vec![compare], ..txn([set("a")]) };
    let unknown = Compare { key: bytes("a"), result: 9.into(), ..Compare::default() };
    assert_eq!(
        error_of(etcd.kv().txn(if_compared(unknown)).await),
        "raftmap: result has the unknown value 9"
    );
    let (target, target_union) = (CompareTarget::MOD.into(), Some(TargetUnion::Version(3)));
    let mixed = Compare { key: bytes("a"), target, target_union, ..Compare::default() };
    assert!(
        error_of(etcd.kv().txn(if_compared(mixed)).await).contains("target MOD, but an operand for VERSION")
    );
    assert_eq!(
        error_of(etcd.kv().put(put("a", &"v".repeat(5 << 20))).await),
        "etcdserver: request is too large"
    );

    assert_eq!(etcd.put("a", &"v".repeat(3 << 19)).await, 2, "etcd accepts values of 1.5 MiB");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_has_only_as_many_ranges_as_in_etcd() {
    const TOO_MANY: &str = "etcdserver: too many operations in txn request";
    let (_cluster, etcd) = one_server().await;
    let compare = Compare { key: bytes("k/"), range_end: end_of("k/"), ..Compare::default() };
    let with = |compares, reads| TxnRequest {
        compare: vec![compare.clone(); compares],
        ..txn(vec![Request::RequestRange(prefix("k/")); reads])
    };
    assert_eq!(etcd.kv().txn(with(128, 256)).await.unwrap().into_owned().responses.len(), 256);
    assert_eq!(error_of(etcd.kv().txn(with(129, 0)).await), TOO_MANY);
    assert_eq!(error_of(etcd.kv().txn(with(0, 257)).await), TOO_MANY);

    let puts = txn((0..400).map(|nth| Request::RequestPut(put(&format!("k/{nth}"), ""))));
    let delete = DeleteRangeRequest { key: bytes("k/"), range_end: end_of("k/"), prev_kv: false };
    let deletes = txn(vec![Request::RequestDeleteRange(delete); 400]);
    assert_eq!(error_of(etcd.all([puts, deletes].map(Request::RequestTxn)).await), TOO_MANY);
    etcd.compact(0).await;
}
