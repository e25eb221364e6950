//! Watches, which continue on another server after a failure.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use raftmap_client::{ChangeKind, Changes, Code};
use raftmap_proto::v1::{self, WatchResponse, change};
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::server::{Act, Incoming};
use crate::world::not_applied;
use crate::{LONG, SHORT, TestCluster, eventually};

fn put(key: &'static str, revision: u64) -> v1::Change {
    let entry = v1::Entry { key: key.into(), value: "1".into(), revision, ..v1::Entry::default() };
    v1::Change { revision, cause: change::Cause::PUT.into(), entry: entry.into() }
}

fn message(changes: Vec<v1::Change>, through: u64) -> WatchResponse {
    WatchResponse { changes, through, ..WatchResponse::default() }
}

fn summary(changes: &Changes) -> (bool, Vec<&[u8]>, u64) {
    let keys = changes.changes.iter().map(|change| &change.key[..]).collect();
    (changes.reset, keys, changes.revision)
}

#[tokio::test]
async fn a_watch_resumes_where_it_was() {
    let cluster = TestCluster::start(1).await;
    let server = &cluster.servers[0];
    let half = WatchResponse { next: "here".into(), ..message(vec![put("c", 7)], 0) };
    server.script_watches([
        vec![
            WatchResponse { reset: true, ..message(vec![put("a", 1)], 3) },
            message(vec![put("b", 5)], 5),
            half,
        ],
        vec![message(vec![put("d", 7)], 8)],
    ]);
    let mut watching = cluster.client().await.watch().prefix("p").key("k").keys_only().await.unwrap();
    let first = watching.next_changes().await.unwrap().unwrap();
    assert_eq!(summary(&first), (true, vec![&b"a"[..]], 3));
    assert_eq!((first.changes[0].kind, watching.revision()), (ChangeKind::Put, 3));
    assert_eq!(summary(&watching.next_changes().await.unwrap().unwrap()), (false, vec![&b"b"[..]], 5));
    let whole = watching.next_changes().await.unwrap().unwrap();
    assert_eq!(
        summary(&whole),
        (false, vec![&b"c"[..], b"d"], 8),
        "the changes of one log entry must be returned together"
    );
    let requests = server.watched();
    assert_eq!(
        requests.iter().map(|it| (it.after, &it.from[..])).collect::<Vec<_>>(),
        [(0, &b""[..]), (5, b"here")]
    );
    let ranges: Vec<_> = requests[1].ranges.iter().map(|range| (&range.start[..], &range.end[..])).collect();
    assert_eq!((ranges, requests[1].keys_only), (vec![(&b"p"[..], &b"q"[..]), (b"k", b"k\0")], true));
}

#[tokio::test]
async fn a_watch_ends_if_it_is_denied_but_not_after_other_failures() {
    let cluster = TestCluster::start(1).await;
    let server = &cluster.servers[0];
    server.script_watches([vec![message(vec![put("a", 1)], 1)], vec![], vec![message(vec![put("b", 2)], 2)]]);
    let mut watching = cluster.client().await.watch().await.unwrap();
    watching.next_changes().await.unwrap().unwrap();
    assert_eq!(summary(&watching.next_changes().await.unwrap().unwrap()), (false, vec![&b"b"[..]], 2));
    server.script(|incoming| match incoming {
        Incoming::Watch => Act::Fail(not_applied(Code::DENIED)),
        _ => Act::Apply,
    });
    server.cut();
    for _ in 0..2 {
        assert_eq!(watching.next_changes().await.unwrap_err().cause().code, Some(Code::DENIED));
    }
}

/// A healthy server sends a message every two seconds. A silent one may be cut off, and miss changes.
#[tokio::test]
#[ignore = "needs time: a real timeout"]
async fn a_watch_leaves_a_server_that_stops_responding() {
    let cluster = TestCluster::start(2).await;
    for server in &cluster.servers {
        server.script_watches([vec![message(vec![], 1)]]);
    }
    let began = Instant::now();
    let _watching = cluster.client().await.watch().await.unwrap();
    let are_both_watched = || cluster.servers.iter().all(|server| !server.watched().is_empty());
    eventually("a watch of the other server", are_both_watched).await;
    assert!(
        began.elapsed() > Duration::from_secs(4),
        "the watch switched servers after only {:?}",
        began.elapsed()
    );
}

#[tokio::test]
async fn a_watch_that_all_servers_reject_does_not_start() {
    let cluster = TestCluster::start(1).await;
    cluster.servers[0].script(|incoming| match incoming {
        Incoming::Watch => Act::Fail(not_applied(Code::DENIED)),
        _ => Act::Apply,
    });
    let error = cluster.client().await.watch().timeout(SHORT).await.err().unwrap();
    assert_eq!(error.cause().code, Some(Code::DENIED));
}

#[tokio::test]
async fn a_mirror_contains_the_current_entries() {
    let cluster = TestCluster::start(1).await;
    let deleted = v1::Change { cause: change::Cause::DELETED.into(), ..put("a", 5) };
    let mut expires = put("c", 2);
    expires.entry.as_option_mut().unwrap().expires_at_ms = 1000;
    cluster.servers[0].script_watches([vec![
        WatchResponse { next: "x".into(), reset: true, ..message(vec![put("a", 1), put("b", 1)], 0) },
        WatchResponse { cluster_time_ms: 999, ..message(vec![expires], 4) },
        WatchResponse { cluster_time_ms: 1000, ..message(vec![deleted], 5) },
    ]]);
    let mut mirror = cluster.client().await.mirror("").await.unwrap();
    assert!(mirror.revision() >= 4, "a mirror must start with all entries");
    timeout(LONG, async {
        while mirror.revision() < 5 {
            mirror.changed().await.unwrap();
        }
    })
    .await
    .unwrap();
    assert_eq!((mirror.get("a"), mirror.get("c")), (None, None), "one was deleted, one has expired");
    let entries = mirror.entries();
    assert_eq!(entries.iter().map(|entry| &entry.key[..]).collect::<Vec<_>>(), [b"b"]);
    assert_eq!(mirror.entries_from("b\0"), []);
}

#[tokio::test]
async fn a_refused_mirror_says_so_until_it_is_current_again() {
    let cluster = TestCluster::start(1).await;
    let server = &cluster.servers[0];
    server.script_watches([vec![message(vec![put("a", 1)], 1)]]);
    let mut mirror = cluster.client().await.typed::<String, u8>("").mirror().await.unwrap();
    server.script(|incoming| match incoming {
        Incoming::Watch => Act::Fail(not_applied(Code::DENIED)),
        _ => Act::Apply,
    });
    server.cut();
    for _ in 0..2 {
        let error = timeout(LONG, mirror.changed()).await.unwrap().unwrap_err();
        let reads = [mirror.get("a").unwrap_err(), mirror.iter().next().unwrap().unwrap_err()];
        assert!(
            reads.iter().chain([&error]).all(|error| error.to_string().contains("DENIED")),
            "{reads:?} {error}"
        );
    }
    server.script_watches([vec![message(vec![put("b", 2)], 2)]]);
    server.script(|_| Act::Apply);
    timeout(LONG, async { while mirror.changed().await.is_err() {} }).await.unwrap();
    assert_eq!((mirror.get("a"), mirror.get("b")), (Ok(None), Ok(Some(1))));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mirror_whose_runtime_has_shut_down_says_so() {
    let cluster = TestCluster::start(1).await;
    cluster.servers[0].script_watches([vec![message(vec![put("a", 1)], 1)]]);
    let map = cluster.client().await.typed::<String, u8>("");
    let start = move || tokio::runtime::Runtime::new().unwrap().block_on(map.mirror());
    let mirror = tokio::task::spawn_blocking(start).await.unwrap().unwrap();
    assert!(mirror.get("a").unwrap_err().to_string().contains("runtime has shut down"));
}

#[tokio::test]
async fn a_watch_reports_an_interruption_once_and_resumes() {
    let cluster = TestCluster::start(1).await;
    let server = &cluster.servers[0];
    server.script_watches([vec![message(vec![put("a", 1)], 1)], vec![message(vec![put("b", 2)], 2)]]);
    let client = cluster.builder().timeout(SHORT).connect().await.unwrap();
    let (sender, mut reports) = mpsc::unbounded_channel();
    let watch = client.watch().on_interruption(move |error| sender.send(error.clone()).unwrap());
    let (watches, is_cut_off) = (AtomicUsize::new(0), Arc::new(AtomicBool::new(true)));
    server.script({
        let is_cut_off = Arc::clone(&is_cut_off);
        move |incoming| match incoming {
            Incoming::Watch
                if watches.fetch_add(1, Ordering::Relaxed) > 0 && is_cut_off.load(Ordering::Relaxed) =>
            {
                Act::Fail(not_applied(Code::NO_QUORUM))
            }
            _ => Act::Apply,
        }
    });
    let began = Instant::now();
    let mut watching = watch.await.unwrap();
    watching.next_changes().await.unwrap().unwrap();
    let report =
        timeout(LONG, reports.recv()).await.expect("the watch must report the interruption").unwrap();
    assert_eq!(report.cause().code, Some(Code::NO_QUORUM), "{report}");
    assert!(began.elapsed() >= SHORT, "a short interruption is not reported");
    is_cut_off.store(false, Ordering::Relaxed);
    assert_eq!(summary(&watching.next_changes().await.unwrap().unwrap()), (false, vec![&b"b"[..]], 2));
    assert!(reports.try_recv().is_err(), "the interruption must be reported only once");
}
