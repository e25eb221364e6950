//! Flags that limit or protect, on a running member. `crates/etcd/src/program/guards.rs` lists them all.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;

use aws_lc_rs::signature::Ed25519KeyPair;
use data_encoding::{BASE64, BASE64URL_NOPAD};
use raftmap_node::free_loopback_addresses;
use raftmap_node::front::ClientPortConfig;
use rcgen::KeyPair;
use serde_json::{Value, json};

use super::http;
use super::member::{Member, READY, base64};
use super::users::{enable_users, key, log_in};
use crate::support::{TEST_TIMEOUT, raftmap, run, wait_until, write};

const INVALID_TOKEN: &str = "etcdserver: invalid auth token";
const NO_SPACE: &str = "etcdserver: mvcc: database space exceeded";

fn start(folder: &Path, flags: &str) -> Member {
    let mut member = Member::new(folder, "a", "http");
    member.flags = format!("--bcrypt-cost 4 {flags}");
    member.start();
    member
}

/// Writes `jwt.key` and `jwt.pub`.
fn make_issuer(folder: &Path) -> KeyPair {
    let pair = KeyPair::generate_for(&rcgen::PKCS_ED25519).unwrap();
    write(folder, "jwt.key", pair.serialize_pem());
    write(folder, "jwt.pub", pair.public_key_pem());
    pair
}

fn issue(issuer: &KeyPair, claims: &Value) -> String {
    let encode = |part: &Value| BASE64URL_NOPAD.encode(part.to_string().as_bytes());
    let signed = format!("{}.{}", encode(&json!({ "alg": "EdDSA" })), encode(claims));
    let signature = Ed25519KeyPair::from_pkcs8(issuer.serialized_der()).unwrap().sign(signed.as_bytes());
    format!("{signed}.{}", BASE64URL_NOPAD.encode(signature.as_ref()))
}

#[test]
fn with_only_a_public_key_the_issuer_alone_lets_users_in() {
    let folder = tempfile::tempdir().unwrap();
    let issuer = make_issuer(folder.path());
    let mut member = start(folder.path(), "--auth-token jwt,priv-key=jwt.key,sign-method=EdDSA");
    enable_users(&member);
    let of_password = log_in(&member, "root", "root");
    member.stop();
    member.flags = "--auth-token jwt,pub-key=jwt.pub,sign-method=EdDSA".to_owned();
    member.start();
    member.refuses(
        "",
        "auth/authenticate",
        &json!({ "name": "root", "password": "root" }),
        "verify-only key",
    );
    member.refuses(&of_password, "kv/put", &key("a"), INVALID_TOKEN);

    let revision: u64 =
        member.call("auth/status", &json!({}))["authRevision"].as_str().unwrap().parse().unwrap();
    let [root, till] =
        ["root", "till"].map(|user| issue(&issuer, &json!({ "username": user, "revision": revision })));
    member.call_as(&till, "kv/put", &key("orders/1")).unwrap();
    member.refuses(&till, "kv/put", &key("a"), "permission denied");
    let expired = issue(&issuer, &json!({ "username": "root", "revision": revision, "exp": 1 }));
    member.refuses(&expired, "kv/put", &key("a"), INVALID_TOKEN);
    member.call_as(&root, "auth/role/add", &json!({ "name": "new" })).unwrap();
    member.refuses(&till, "kv/put", &key("orders/1"), INVALID_TOKEN);
}

#[test]
fn a_new_private_key_revokes_the_tokens_of_logins() {
    let folder = tempfile::tempdir().unwrap();
    make_issuer(folder.path());
    let mut member = start(folder.path(), "--auth-token jwt,priv-key=jwt.key,sign-method=EdDSA,ttl=1h");
    enable_users(&member);
    let token = log_in(&member, "root", "root");
    member.stop();
    member.start();
    member.call_as(&token, "kv/put", &key("a")).unwrap();
    member.stop();
    make_issuer(folder.path());
    member.start();
    member.refuses(&token, "kv/put", &key("a"), INVALID_TOKEN);
    member.call_as(&log_in(&member, "root", "root"), "kv/put", &key("a")).unwrap();
}

#[test]
fn a_higher_limit_of_operations_covers_ranges() {
    let folder = tempfile::tempdir().unwrap();
    let member = start(folder.path(), "--max-txn-ops 300");
    let range = json!({ "key": base64("a"), "range_end": base64("b") });
    let reads = vec![json!({ "request_range": range }); 300];
    member.call("kv/txn", &json!({ "compare": vec![&range; 300], "success": reads, "failure": reads }));
    member.call("kv/txn", &json!({ "compare": vec![&range; 300], "success": [{ "request_put": key("k") }] }));
    member.refuses("", "kv/txn", &json!({ "compare": vec![&range; 301] }), "too many operations");
}

/// Adds keys until that is refused. Returns how many bytes of values were accepted.
fn fill(member: &Member, prefix: &str, bytes_max: usize) -> usize {
    // Small values stay in the engine's memory, which only further writes would flush.
    const VALUE_BYTES: usize = 500;
    const KEYS: usize = 100;
    let value = BASE64.encode(&[7; VALUE_BYTES]);
    let put =
        |nth: usize| json!({ "request_put": { "key": base64(&format!("{prefix}{nth}")), "value": value } });
    let is_accepted = |first: &usize| {
        member
            .call_as("", "kv/txn", &json!({ "success": (*first..first + KEYS).map(put).collect::<Value>() }))
            .is_ok()
    };
    (0..bytes_max / VALUE_BYTES).step_by(KEYS).take_while(is_accepted).count() * KEYS * VALUE_BYTES
}

#[test]
fn a_quota_stops_puts_until_keys_are_deleted_and_compacted() {
    const QUOTA: usize = 2 << 20;
    let folder = tempfile::tempdir().unwrap();
    let member = start(folder.path(), &format!("--quota-backend-bytes {QUOTA}"));
    let lease = member.call("lease/grant", &json!({ "TTL": 600 }));
    let accepted = fill(&member, "k", 4 * QUOTA);
    assert!((QUOTA / 4..2 * QUOTA).contains(&accepted), "{accepted}");
    let nested = json!({ "failure": [{ "request_txn": { "success": [{ "request_put": key("k") }] } }] });
    member.refuses("", "kv/txn", &nested, NO_SPACE);
    member.refuses("", "lease/grant", &json!({ "TTL": 600 }), NO_SPACE);
    assert_eq!(member.call("maintenance/alarm", &json!({}))["alarms"][0]["alarm"], "NOSPACE");
    let status = member.call("maintenance/status", &json!({}));
    assert_eq!(status["dbSizeQuota"], QUOTA.to_string());
    let alarm = format!("memberID:{} alarm:NOSPACE", status["header"]["member_id"].as_str().unwrap());
    assert!(status["errors"][0].as_str().unwrap().starts_with(&alarm), "{status}");
    member.wait_for_log("delete keys and run `etcdctl compact`");
    assert_eq!(member.call("lease/keepalive", &json!({ "ID": lease["ID"] }))["result"]["TTL"], "600");

    let deleted = member.call("kv/deleterange", &json!({ "key": base64("k"), "range_end": base64("l") }));
    member.call("kv/compaction", &json!({ "revision": deleted["header"]["revision"] }));
    wait_until("puts work again", || member.call_as("", "kv/put", &key("k")).is_ok());
    let accepted = fill(&member, "l", 4 * QUOTA);
    assert!(accepted < 2 * QUOTA, "{accepted}");
}

/// Whether raftmap's own client gets through, which uses gRPC.
fn serves_grpc(member: &Member) -> bool {
    let mut get = raftmap();
    get.args(["scan", "--insecure", "--endpoints", &member.client.to_string()]);
    get.output().unwrap().status.success()
}

#[test]
fn without_the_gateway_only_grpc_reaches_keys() {
    let folder = tempfile::tempdir().unwrap();
    let member = start(folder.path(), "--enable-grpc-gateway=false");
    for request in
        ["POST /v3/kv/range", "POST /v3beta/kv/range", "POST /raftmap.v1.Map/Get", "GET /v1/keys/a"]
    {
        let (status, text) = member.http(request, "Content-Type: application/json\r\n", "{}").unwrap();
        assert!(status == 404 && text.contains("--enable-grpc-gateway"), "{request}: {status} {text}");
    }
    assert_eq!(member.get("/health").unwrap().0, 200);
    assert!(serves_grpc(&member));
}

#[test]
fn http_is_served_only_at_its_urls_and_for_listed_hosts() {
    let folder = tempfile::tempdir().unwrap();
    let for_http = free_loopback_addresses(1).unwrap()[0];
    let flags =
        format!("--listen-client-http-urls http://{for_http} --host-whitelist etcd,{}", for_http.ip());
    let mut member = start(folder.path(), &flags);
    member.refuses("", "kv/range", &key("a"), "serves only gRPC");
    assert!(serves_grpc(&member));

    member.client = for_http;
    member.put("a", "1");
    assert!(!serves_grpc(&member));
    let status_for = |host: &str| {
        http::send(for_http, None, &format!("GET /version HTTP/1.0\r\nHost: {host}\r\n\r\n")).unwrap().0
    };
    assert_eq!(["etcd:2379", "other"].map(status_for), [200, 421]);
}

#[test]
fn without_tls_a_website_gets_no_values_but_own_names_and_the_gateway_do() {
    let folder = tempfile::tempdir().unwrap();
    let member = start(folder.path(), "--advertise-client-urls http://db.shop.example:2379");
    member.put("a", "1");
    let send = |request: &str, host: &str, body: &str| {
        let head = format!("{request} HTTP/1.0\r\nHost: {host}\r\nContent-Length: {}", body.len());
        http::send(member.client, None, &format!("{head}\r\n\r\n{body}")).unwrap().0
    };
    let get = |host| send("GET /v1/keys/a?map=etcd", host, "");
    assert_eq!(["news.example:2379", "db.shop.example", "etcd:2379"].map(get), [403, 200, 200]);
    assert_eq!(send("POST /v3/kv/range", "alias.example", &key("a").to_string()), 200);
    assert_eq!(send("GET /health", "alias.example", ""), 200);
}

#[test]
fn a_client_that_pings_too_often_or_answers_no_ping_is_disconnected() {
    const START: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
    const PING: &[u8] = b"\0\0\x08\x06\0\0\0\0\0anything";
    let folder = tempfile::tempdir().unwrap();
    let flags = "--grpc-keepalive-min-time 1m --grpc-keepalive-interval 1s --grpc-keepalive-timeout 1s";
    let member = start(folder.path(), flags);
    let until_closed = |pings: usize| {
        let mut socket = TcpStream::connect(member.client).unwrap();
        socket.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
        socket.write_all(&[START, &PING.repeat(pings)].concat()).unwrap();
        let mut received = Vec::new();
        socket.read_to_end(&mut received).unwrap();
        String::from_utf8_lossy(&received).into_owned()
    };
    assert!(until_closed(4).contains("too_many_pings"));
    let received = until_closed(3);
    assert!(!received.contains("too_many_pings"));
    // Without the flags, the server would send GOAWAY for the lack of requests before it pings.
    let (before_ping, _) = received.split_once("\0\0\x08\x06\0").unwrap();
    assert!(!before_ping.contains("\0\0\x08\x07"), "{received:?}");
}

#[test]
fn a_full_log_file_is_rotated() {
    let folder = tempfile::tempdir().unwrap();
    let logs = folder.path().join("logs");
    fs::create_dir(&logs).unwrap();
    let flags = r#"--log-outputs logs/etcd.log,stderr --enable-log-rotation --log-rotation-config-json {"maxsize":1}"#;
    let mut member = start(folder.path(), flags);
    let log = logs.join("etcd.log");
    wait_until("the file has the log", || fs::read_to_string(&log).unwrap().contains(READY));
    File::options().append(true).open(&log).unwrap().write_all(&[b'\n'; 1 << 20]).unwrap();
    wait_until("there is a new file", || fs::metadata(&log).is_ok_and(|file| file.len() < 1 << 20));
    member.stop();
    assert!(fs::read_to_string(&log).unwrap().contains("shutting down"));
    assert_eq!(fs::read_dir(&logs).unwrap().count(), 2);
}

#[test]
fn an_unusable_key_is_reported_before_any_data_exists() {
    let folder = tempfile::tempdir().unwrap();
    let mut member = Member::new(folder.path(), "a", "http");
    member.flags = "--auth-token jwt,pub-key=missing.pem,sign-method=RS256".to_owned();
    let error = run(&mut member.command()).failure(1);
    assert!(error.contains("--auth-token: cannot read missing.pem"), "{error}");
    assert!(!member.data_dir().join("member").exists());
}

#[test]
#[ignore = "needs time: large sizes"]
fn a_response_that_is_ended_for_others_is_logged() {
    let folder = tempfile::tempdir().unwrap();
    let member = start(folder.path(), "");
    // More than the connection buffers.
    (0..12).for_each(|nth| member.put(&format!("k{nth}"), &"v".repeat(1 << 20)));
    let range = json!({ "key": base64("k"), "range_end": base64("l") });
    let request = http::request(member.client, "POST /v3/kv/range", "", &range.to_string());
    let stall = |_| {
        let mut socket = TcpStream::connect(member.client).unwrap();
        socket.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
        socket.write_all(request.as_bytes()).unwrap();
        socket.read_exact(&mut [0]).map(|()| socket).unwrap()
    };
    // They take all places for long responses.
    let _stalled: Vec<_> = (0..ClientPortConfig::default().scans_max).map(stall).collect();
    assert_eq!(member.call("kv/range", &range)["count"], "12");
    member.wait_for_log("the response was ended, because its client has stopped reading");
}
