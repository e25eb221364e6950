//! Watches.

use std::collections::BTreeMap;

use raftmap_etcd_stubs::etcdserverpb::request_op::Request;
use raftmap_etcd_stubs::etcdserverpb::watch_create_request::FilterType;
use raftmap_etcd_stubs::etcdserverpb::watch_request::RequestUnion;
use raftmap_etcd_stubs::etcdserverpb::{
    DeleteRangeRequest, WatchCancelRequest, WatchCreateRequest, WatchProgressRequest,
};
use raftmap_etcd_stubs::mvccpb::event::EventType;
use raftmap_node::front::ClientPortConfig;

use crate::client::{bytes, end_of, put, watch_prefix};
use crate::cluster::{one_server, one_server_with, port_config};

const PROGRESS: RequestUnion = RequestUnion::ProgressRequest(WatchProgressRequest {});

#[tokio::test(flavor = "multi_thread")]
async fn progress_comes_after_all_events_of_all_watches_on_the_stream() {
    const KEYS: i64 = 100;
    let (_cluster, etcd) = one_server().await;
    // The history is long enough for several pages.
    let value = "v".repeat(8 << 10);
    for nth in 0..2 * KEYS {
        etcd.put(&format!("k/{}/", nth % KEYS), &value).await;
    }
    let mut watches = etcd.watches().await;
    for nth in 0..KEYS {
        let request = WatchCreateRequest { watch_id: nth + 1, ..watch_prefix(&format!("k/{nth}/"), 2) };
        watches.send(RequestUnion::CreateRequest(request)).await;
    }
    let last = etcd.put("other", "1").await;
    watches.send(PROGRESS).await;
    let mut revisions: BTreeMap<i64, Vec<i64>> = BTreeMap::new();
    let progress = loop {
        let response = watches.next().await;
        if response.watch_id == -1 {
            break response;
        }
        assert_eq!(response.created, !revisions.contains_key(&response.watch_id));
        revisions
            .entry(response.watch_id)
            .or_default()
            .extend(response.events.iter().map(|event| event.kv.mod_revision));
    };
    assert_eq!((progress.header.revision, progress.events.len()), (last, 0));
    assert_eq!(revisions, (1..=KEYS).map(|id| (id, vec![id + 1, id + 1 + KEYS])).collect());
}

#[tokio::test(flavor = "multi_thread")]
async fn watches_filter_cancel_and_report_their_progress() {
    let (_cluster, etcd) = one_server().await;
    let mut watches = etcd.watches().await;
    let filters = vec![FilterType::NOPUT.into()];
    let deletions =
        watches.create(WatchCreateRequest { filters, prev_kv: true, ..watch_prefix("k/", 0) }).await;
    assert_eq!((deletions.watch_id, deletions.created, deletions.header.revision), (0, true, 1));
    etcd.put("k/a", "1").await;
    let delete = DeleteRangeRequest { key: bytes("k/"), range_end: end_of("k/"), prev_kv: false };
    etcd.kv().delete_range(delete).await.unwrap();
    let [event] = &watches.next().await.events[..] else { panic!("one event is expected") };
    assert_eq!((event.r#type, &event.prev_kv.value), (EventType::DELETE.into(), &bytes("1")));

    watches.send(RequestUnion::CancelRequest(WatchCancelRequest { watch_id: 0 })).await;
    assert!(watches.next().await.canceled);
    let idle = WatchCreateRequest { watch_id: 5, progress_notify: true, ..watch_prefix("idle/", 0) };
    assert_eq!(watches.create(idle.clone()).await.watch_id, 5);
    let empty = WatchCreateRequest { range_end: bytes("a"), ..watch_prefix("k/", 0) };
    for (request, reason) in [(idle, "duplicate watch ID"), (empty, "range is empty")] {
        watches.send(RequestUnion::CreateRequest(request)).await;
        // Progress notifications can come at any time.
        let refused = loop {
            if let Some(response) = Some(watches.next().await).filter(|response| response.watch_id != 5) {
                break response;
            }
        };
        assert!(refused.created && refused.canceled && refused.cancel_reason.contains(reason), "{refused:?}");
    }
    let last = etcd.put("k/a", "2").await;
    loop {
        let progress = watches.next().await;
        assert_eq!((progress.watch_id, progress.events.len()), (5, 0));
        if progress.header.revision == last {
            break;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revision_is_split_only_for_a_client_that_joins_fragments() {
    let (_cluster, etcd) = one_server().await;
    let value = "v".repeat(600 << 10);
    etcd.all(["k/a", "k/b", "k/c"].map(|key| Request::RequestPut(put(key, &value)))).await.unwrap();
    for (fragment, expected) in [(false, vec![(3, false)]), (true, vec![(1, true), (1, true), (1, false)])] {
        let mut watches = etcd.watches().await;
        watches.create(WatchCreateRequest { fragment, ..watch_prefix("k/", 2) }).await;
        for expected in expected {
            let response = watches.next().await;
            assert_eq!((response.events.len(), response.fragment), expected);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn compaction_ends_only_watches_that_start_before_it() {
    let (_cluster, etcd) = one_server().await;
    let mut running = etcd.watches().await;
    running.create(watch_prefix("k/", 0)).await;
    etcd.put("other", "1").await;
    let compacted = etcd.put("other", "2").await;
    etcd.compact(compacted).await;

    let mut late = etcd.watches().await;
    assert!(late.create(watch_prefix("k/", compacted - 1)).await.created);
    let ended = late.next().await;
    assert_eq!((ended.canceled, ended.compact_revision), (true, compacted));
    late.create(watch_prefix("k/", compacted)).await;
    let revision = etcd.put("k/a", "1").await;
    for watches in [&mut running, &mut late] {
        assert_eq!(watches.next().await.events[0].kv.mod_revision, revision);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn defragmenting_gives_up_a_compacted_deletion_only_if_it_is_large() {
    let (_cluster, etcd) = one_server().await;
    for (value_bytes, is_kept) in [(1000, true), (600_000, false)] {
        for key in ["k/a", "k/b"] {
            etcd.put(key, &"v".repeat(value_bytes)).await;
        }
        let delete = DeleteRangeRequest { key: bytes("k/"), range_end: end_of("k/"), ..Default::default() };
        let deleted = etcd.kv().delete_range(delete).await.unwrap().into_owned().header.revision;
        etcd.compact(deleted).await;
        let (status, body) = etcd.http("POST /v3/maintenance/defragment", "", "{}").await;
        assert!(status == 200 && body.contains(&format!("\"revision\":\"{deleted}\"")), "{body}");

        let mut watches = etcd.watches().await;
        watches.create(watch_prefix("k/", deleted)).await;
        let first = watches.next().await;
        assert_eq!(
            (first.events.len(), first.compact_revision),
            if is_kept { (2, 0) } else { (0, deleted + 1) }
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bad_or_waiting_request_ends_no_other_watch_of_its_stream() {
    let (_cluster, etcd) =
        one_server_with(|_| {}, ClientPortConfig { map_watches_max: 2, ..port_config() }).await;
    let (mut watches, mut other) = (etcd.watches().await, etcd.watches().await);
    watches.create(watch_prefix("k/", 0)).await;
    let huge = WatchCreateRequest { key: vec![b'k'; 1 << 20].into(), ..Default::default() };
    assert!(watches.create(huge).await.cancel_reason.contains("too large"));

    other.create(watch_prefix("other/", 0)).await;
    watches.send(RequestUnion::CreateRequest(watch_prefix("beyond/", 0))).await;
    let revision = etcd.put("k/a", "1").await;
    assert_eq!(watches.next().await.events[0].kv.mod_revision, revision);
    other.send(RequestUnion::CancelRequest(WatchCancelRequest { watch_id: 0 })).await;
    let created = watches.next().await;
    assert!(created.created && !created.canceled, "{created:?}");
}
