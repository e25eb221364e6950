//! The JSON gateway, and calls that raftmap does not have.

use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use crate::client::post;
use crate::cluster::one_server;
use crate::support::soon;

#[tokio::test(flavor = "multi_thread")]
async fn json_has_the_names_and_numbers_of_etcd() {
    let (_cluster, etcd) = one_server().await;
    // "YQ==" is "a", and "Yg==" is "b".
    let (status, lease) = post(&etcd, "/v3/lease/grant", r#"{"ID": 7, "TTL": "600"}"#).await;
    assert_eq!((status, &lease["ID"], &lease["TTL"]), (200, &json!("7"), &json!("600")));
    let create = r#"{"compare": [{"key": "YQ==", "target": "CREATE", "createRevision": 0}], "failure": null,
        "success": [{"requestPut": {"key": "YQ==", "value": "Yg==", "lease": 7}}, {"request_range": {"key": "YQ=="}}]}"#;
    let (_, done) = post(&etcd, "/v3beta/kv/txn", create).await;
    let row = json!({"key": "YQ==", "create_revision": "2", "mod_revision": "2", "version": "1", "value": "Yg==", "lease": "7"});
    let range = json!({"response_range": {"header": {"revision": "2"}, "kvs": [row], "count": "1"}});
    assert_eq!(done["responses"], json!([{"response_put": {"header": {"revision": "2"}}}, range]));
    assert_eq!((&done["succeeded"], &done["header"]["member_id"]), (&json!(true), &json!("1")));
    assert_eq!(post(&etcd, "/v3/kv/txn", create).await.1.get("succeeded"), None);

    let (_, renewed) = etcd.http("POST /v3/lease/keepalive", "", r#"{"ID": 7} {"ID": 8}"#).await;
    let ttl = |line| serde_json::from_str::<Value>(line).unwrap()["result"].get("TTL").cloned();
    assert_eq!(renewed.lines().map(ttl).collect::<Vec<_>>(), [Some(json!("600")), None]);

    let watch = r#"{"create_request": {"key": "YQ==", "start_revision": 2}}"#;
    let mut stream = TcpStream::connect(&etcd.address).await.unwrap();
    let request = format!("POST /v3/watch HTTP/1.0\r\ncontent-length: {}\r\n\r\n{watch}", watch.len());
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut lines = BufReader::new(stream).lines();
    let mut next_events = async || loop {
        let line = soon("a line", lines.next_line()).await.unwrap().unwrap();
        if line.contains("events") {
            return serde_json::from_str::<Value>(&line).unwrap()["result"]["events"].clone();
        }
    };
    assert_eq!(next_events().await, json!([{"kv": row}]));
    assert_eq!(post(&etcd, "/v3/kv/lease/revoke", r#"{"ID": 7}"#).await.0, 200);
    assert_eq!(next_events().await, json!([{"type": "DELETE", "kv": {"key": "YQ==", "mod_revision": "3"}}]));
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_not_supported_is_refused_by_name() {
    let (_cluster, etcd) = one_server().await;
    let put = r#"{"key": "YQ=="}"#;
    let misspelt =
        r#"{"compares": [{"key": "YQ==", "version": 1}], "success": [{"request_put": {"key": "YQ=="}}]}"#;
    for (path, body, expected_status, expected) in [
        ("/v3/kv/txn", misspelt, 400, r#"etcdserverpb.TxnRequest has no field "compares""#),
        ("/v3/kv/put", r#"{"key": "YQ==", "prev_kv": true, "prevKv": false}"#, 400, "twice"),
        ("/v3/kv/put", r#"{"key": "not base64"}"#, 400, "malformed PutRequest"),
        ("/v3/kv/range", r#"{"key": "YQ==", "sort_order": "UP"}"#, 400, "malformed RangeRequest"),
        ("/v3/maintenance/snapshot", "{}", 403, "permission denied"),
        ("/v3/auth/user/add", "{}", 501, "raftmap serve --users"),
        ("/v3/cluster/member/add", "{}", 501, "use `raftmap member`"),
        (
            "/v3/maintenance/alarm",
            r#"{"action": "ACTIVATE", "alarm": "NOSPACE"}"#,
            501,
            "as long as its cause",
        ),
        ("/v2/keys/a", "", 404, "not part of etcd's API, version 3"),
    ] {
        let (status, error) = post(&etcd, path, body).await;
        assert!(
            status == expected_status && error["message"].as_str().unwrap().contains(expected),
            "{status} {error}"
        );
    }
    assert_eq!(etcd.http("POST /v3/kv/put", "origin: https://example.com\r\n", put).await.0, 403);

    // A put of the key "a" with a field 15, in gRPC's format.
    let grpc = "content-type: application/grpc\r\n";
    let mut stream = TcpStream::connect(&etcd.address).await.unwrap();
    let request = format!(
        "POST /etcdserverpb.KV/Put HTTP/1.0\r\n{grpc}content-length: 10\r\n\r\n\0\0\0\0\x05\n\x01a\x78\x01"
    );
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = String::new();
    soon("a response", stream.read_to_string(&mut response)).await.unwrap();
    assert!(response.contains("field 15 of etcdserverpb.PutRequest is not supported"), "{response}");

    assert_eq!(etcd.put("a", "1").await, 2, "none of them has changed anything");
}
