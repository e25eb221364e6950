//! Conditions on ranges, as a program uses them that speaks JSON.

use std::time::Duration;

use raftmap_node::Node;
use serde_json::{Value, json};

use crate::turns::{Connection, node};
use crate::wait::until;

/// The keys `b` and `d` in base64.
const B: &str = "Yg==";
const D: &str = "ZA==";

/// Reads from `b` to `d`, and returns the condition for what it has found.
async fn read(connection: &mut Connection) -> Value {
    let (_, page) = connection.call("Map/ScanPage", json!({"start": B, "end": D})).await;
    let keys = page["entries"].as_array().map_or(0, Vec::len);
    json!({"start": B, "end": D, "keys": keys, "revision": page["revision"]})
}

fn commit_request(ranges: &[&Value]) -> Value {
    json!({"maps": [{"map": "log", "then": [{"add": {"key": B, "amount": 1}}]}], "ranges": ranges})
}

async fn commits(connection: &mut Connection, request: Value) -> bool {
    let (status, response) = connection.call("RangeTransactions/Commit", request).await;
    assert_eq!(status, 200, "{response}");
    response["succeeded"] == true
}

async fn change(node: &Node, lines: &str) {
    for line in lines.split_terminator(", ") {
        match line.split_once(' ').unwrap() {
            ("put", key) => drop(node.client().put(key.to_owned(), "new").await.unwrap()),
            (_, key) => drop(node.client().delete(key.to_owned()).await.unwrap()),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_fails_exactly_if_its_range_differs() {
    let (_folder, node, address) = node().await;
    let connection = &mut Connection::to(&address).await;
    for (changes, is_same, has_same_count) in [
        ("", true, true),
        ("put a, put d", true, true),
        ("put c, delete c", true, true),
        ("put b", false, true),
        ("delete b, put c", false, true),
        ("put c", false, false),
        ("delete b", false, false),
    ] {
        change(&node, "put b, delete c").await;
        let mut range = read(connection).await;
        change(&node, changes).await;
        assert_eq!(commits(connection, commit_request(&[&range])).await, is_same, "{changes}");
        range["countOnly"] = true.into();
        assert_eq!(commits(connection, commit_request(&[&range])).await, has_same_count, "{changes}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_that_expires_changes_its_range() {
    let (_folder, node, address) = node().await;
    let connection = &mut Connection::to(&address).await;
    let range = until("a read before the expiry", async || {
        node.client().put("c", "1").ttl(Duration::from_millis(200)).await.unwrap();
        Some(read(connection).await).filter(|range| range["keys"] == 1)
    })
    .await;
    until("the expiry", async || node.client().get("c").await.unwrap().is_none().then_some(())).await;
    assert!(!commits(connection, commit_request(&[&range])).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn more_writes_elsewhere_than_the_leader_remembers_cause_no_conflict() {
    let (_folder, node, address) = node().await;
    let connection = &mut Connection::to(&address).await;
    let (range, client) = (read(connection).await, node.client());
    for _ in 0..10 {
        client.put("z", vec![0; 500_000]).await.unwrap();
    }
    assert!(commits(connection, commit_request(&[&range])).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retry_gets_the_first_result_although_its_commit_has_changed_the_range() {
    let (_folder, _node, address) = node().await;
    let connection = &mut Connection::to(&address).await;
    let session = connection.call("Map/OpenSession", json!({})).await.1["sessionId"].clone();
    let request = json!({
        "maps": [{"then": [{"put": {"key": B}}]}],
        "ranges": [read(connection).await],
        "session": {"sessionId": session, "sequence": 1},
    });
    let first = connection.call("RangeTransactions/Commit", request.clone()).await;
    assert_eq!(first.1["succeeded"], true);
    assert_eq!(connection.call("RangeTransactions/Commit", request).await, first);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_get_counts_large_ranges_at_the_revision_of_its_keys() {
    let (_folder, node, address) = node().await;
    let connection = &mut Connection::to(&address).await;
    for batch in 0..5 {
        node.client().put_many((0..10_000).map(|nth| (format!("c{batch}/{nth}"), "1"))).await.unwrap();
    }
    change(&node, "put b").await;
    let request = json!({"maps": [{"keys": [B]}], "ranges": [{"start": B, "end": D}, {"start": D}, {"start": D, "end": B}]});
    let (_, got) = connection.call("RangeTransactions/Get", request).await;
    let newest = &got["results"][0]["entry"]["revision"];
    assert_eq!(got["ranges"], json!([{"keys": "50001", "newestRevision": newest}, {}, {}]));
}

#[tokio::test(flavor = "multi_thread")]
async fn ranges_that_cannot_be_checked_are_refused() {
    let (_folder, _node, address) = node().await;
    let connection = &mut Connection::to(&address).await;
    let range = read(connection).await;
    for (ranges, reason) in [
        (vec![&json!({"start": B})], "ranges.revision"),
        (vec![&json!({"map": "etcd", "revision": 1})], "the map etcd"),
        (vec![&range; 1001], "1000"),
    ] {
        let (status, response) = connection.call("RangeTransactions/Commit", commit_request(&ranges)).await;
        assert!(status != 200 && response["message"].as_str().unwrap().contains(reason), "{response}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_is_staged_if_its_ranges_make_it_too_large_for_an_entry() {
    let (_folder, node, address) = node().await;
    let connection = &mut Connection::to(&address).await;
    // The entry names this key once for each range.
    node.client().put("c".repeat(2000), "1").ttl(Duration::from_secs(600)).await.unwrap();
    let range = read(connection).await;
    let mut request = commit_request(&[&range; 1000]);
    let put = |key| json!({"put": {"key": key, "value": "A".repeat(1_100_000)}});
    request["maps"][0]["then"] = json!([put(B), put(D), put("eA==")]);
    assert!(commits(connection, request).await);
}
