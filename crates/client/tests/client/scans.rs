//! Scans.

use futures::{StreamExt, TryStreamExt};
use raftmap_client::{Client, Code, Entry, Error, Page, Pages};

use crate::server::{Act, Incoming};
use crate::world::not_applied;
use crate::{SHORT, TestCluster};

async fn keys(pages: &mut Pages) -> Vec<String> {
    let mut keys = Vec::new();
    while let Some(page) = pages.next_page().await.unwrap() {
        keys.extend(page.entries.iter().map(|entry| String::from_utf8(entry.key.to_vec()).unwrap()));
    }
    keys
}

async fn filled(cluster: &TestCluster) -> Client {
    let client = cluster.client().await;
    client.put_many(["a", "b/1", "b/2", "c"].map(|key| (key, key))).await.unwrap();
    client
}

#[tokio::test]
async fn a_scan_returns_its_range_in_order() {
    let cluster = TestCluster::start(1).await;
    let client = filled(&cluster).await;
    assert_eq!(keys(&mut client.scan().await.unwrap()).await, ["a", "b/1", "b/2", "c"]);
    assert_eq!(keys(&mut client.scan().prefix("b/").await.unwrap()).await, ["b/1", "b/2"]);
    assert_eq!(keys(&mut client.scan().start("b").end("c").reverse().await.unwrap()).await, ["b/2", "b/1"]);
    assert_eq!(keys(&mut client.scan().prefix("none").await.unwrap()).await, Vec::<String>::new());
}

#[tokio::test]
async fn pages_and_entries_are_streams() {
    let cluster = TestCluster::start(1).await;
    let client = filled(&cluster).await;
    let pages: Vec<Page> = client.scan().await.unwrap().try_collect().await.unwrap();
    assert_eq!(pages.iter().map(|page| page.entries.len()).collect::<Vec<_>>(), [1, 1, 1, 1, 0]);
    let entries: Vec<Entry> =
        client.scan().prefix("b/").await.unwrap().entries().try_collect().await.unwrap();
    assert_eq!(entries.iter().map(|entry| &entry.key[..]).collect::<Vec<_>>(), [b"b/1", b"b/2"]);
}

/// Otherwise a loop over the stream would get the same error forever.
#[tokio::test]
async fn a_stream_of_a_failed_scan_ends_after_its_error() {
    let cluster = TestCluster::start(1).await;
    let client = filled(&cluster).await;
    cluster.servers[0].script(|incoming| match incoming {
        Incoming::Scan => Act::Cut,
        _ => Act::Apply,
    });
    let seen: Vec<Result<Entry, Error>> = client.scan().await.unwrap().entries().take(9).collect().await;
    let [Ok(first), Err(error)] = &seen[..] else { panic!("{seen:?}") };
    assert_eq!((&first.key[..], error.cause().code), (&b"a"[..], Some(Code::SCAN_LOST)));
}

#[tokio::test]
async fn a_limited_scan_reports_whether_entries_remain() {
    let cluster = TestCluster::start(1).await;
    let client = filled(&cluster).await;
    for (limit, more) in [(2, true), (4, false)] {
        let mut pages = client.scan().limit(limit).await.unwrap();
        assert_eq!(keys(&mut pages).await.len(), limit as usize);
        assert_eq!(pages.more(), more);
    }
}

#[tokio::test]
async fn a_scan_is_opened_at_another_server_if_one_rejects_it() {
    let cluster = TestCluster::start(2).await;
    let client = filled(&cluster).await;
    cluster.servers[0].script(|incoming| match incoming {
        Incoming::Scan => Act::Fail(not_applied(Code::NO_LEADER)),
        _ => Act::Apply,
    });
    assert_eq!(keys(&mut client.scan().await.unwrap()).await.len(), 4);
}

#[tokio::test]
async fn a_scan_that_loses_its_snapshot_fails_permanently() {
    let cluster = TestCluster::start(2).await;
    let client = filled(&cluster).await;
    cluster.servers[0].script(|incoming| match incoming {
        Incoming::Scan => Act::Cut,
        _ => Act::Apply,
    });
    let mut pages = client.scan().await.unwrap();
    assert_eq!(pages.next_page().await.unwrap().unwrap().entries.len(), 1);
    for _ in 0..2 {
        let error = pages.next_page().await.unwrap_err();
        assert_eq!(error.cause().code, Some(Code::SCAN_LOST));
    }
    assert!(!pages.more());
}

#[tokio::test]
async fn a_scan_with_a_late_page_fails_permanently() {
    let cluster = TestCluster::start(1).await;
    let client = filled(&cluster).await;
    cluster.servers[0].script(|incoming| match incoming {
        Incoming::Scan => Act::Hold,
        _ => Act::Apply,
    });
    let mut pages = client.scan().timeout(SHORT).await.unwrap();
    pages.next_page().await.unwrap().unwrap();
    let late = pages.next_page().await.unwrap_err();
    assert_eq!(late.cause().code, Some(Code::DEADLINE));
    cluster.servers[0].release();
    assert_eq!(pages.next_page().await.unwrap_err(), late);
}

#[tokio::test]
async fn a_scan_without_its_last_message_fails() {
    let cluster = TestCluster::start(1).await;
    let client = filled(&cluster).await;
    cluster.servers[0].script(|incoming| match incoming {
        Incoming::Scan => Act::Ignore,
        _ => Act::Apply,
    });
    let mut pages = client.scan().await.unwrap();
    pages.next_page().await.unwrap().unwrap();
    let error = pages.next_page().await.unwrap_err();
    assert!(error.cause().reason.contains("interrupted"), "{error}");
}

#[tokio::test]
async fn a_scan_fails_if_its_connection_is_lost() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client().await;
    // More than the flow-control windows hold, so that the server cannot have sent everything.
    for n in 0..40 {
        client.put(format!("k{n}"), vec![0; 200 << 10]).await.unwrap();
    }
    let mut pages = client.scan().await.unwrap();
    pages.next_page().await.unwrap().unwrap();
    cluster.servers[0].cut();
    let error = loop {
        match pages.next_page().await {
            Ok(page) => assert!(page.is_some(), "the scan ended without an error"),
            Err(error) => break error,
        }
    };
    assert!(matches!(error, Error::NotApplied(_)), "{error}");
}

#[tokio::test]
async fn only_a_typed_loop_begins_with_a_small_page() {
    let cluster = TestCluster::start(1).await;
    let client = filled(&cluster).await;
    assert_eq!(client.typed::<String, u32>("").keys().try_next().await.unwrap().unwrap(), "a");
    assert_eq!(cluster.servers[0].first_page_bytes(), 4 << 10);
    client.scan().await.unwrap();
    assert!(cluster.servers[0].first_page_bytes() >= 256 << 10);
}

#[tokio::test]
async fn a_scan_outlasts_a_graceful_goaway() {
    let cluster = TestCluster::start(1).await;
    let (client, server) = (filled(&cluster).await, &cluster.servers[0]);
    server.script(|incoming| if matches!(incoming, Incoming::Scan) { Act::Hold } else { Act::Apply });
    let mut pages = client.scan().await.unwrap();
    server.retire_connections();
    while server.connections() < 2 {
        client.maps().await.unwrap();
    }
    client.put("d", "1").await.unwrap();
    server.release();
    assert_eq!(keys(&mut pages).await, ["a", "b/1", "b/2", "c"]);
}
