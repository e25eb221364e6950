//! Invalid and refused requests, after which the client port continues to work.

use bytes::{BufMut, Bytes, BytesMut};
use connectrpc::{ConnectError, Protocol};
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo};
use raftmap_node::front::ClientPortConfig;
use raftmap_node::tls::config::{ALPN_H2, ALPN_HTTP1, ClientAuth, Credentials};
use raftmap_node::users::Token;
use raftmap_proto::v1;
use raftmap_proto::v1::failure::{Code, Outcome};
use raftmap_state::validate::RequestLimits;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::access::with_users;
use crate::support::{Certificates, TestServer, bytes, failure, get, json_failure, put, soon, until};

/// Small limits, which tests can reach easily.
fn small_limits() -> RequestLimits {
    RequestLimits {
        key_bytes_max: 8,
        value_bytes_max: 1 << 10,
        request_bytes_max: 4 << 10,
        answer_bytes_max: 2 << 10,
        operations_max: 16,
    }
}

async fn small_limits_server() -> TestServer {
    TestServer::with(ClientPortConfig::default(), small_limits()).await
}

fn assert_refused(error: &ConnectError, code: Code, field: &str, limit: u64) {
    let failure = failure(error);
    let found = (failure.code.as_known().unwrap(), failure.field.as_str(), failure.limit);
    assert_eq!(found, (code, field, limit), "{failure:?}");
    assert_eq!(failure.outcome.as_known(), Some(Outcome::NOT_APPLIED));
    assert!(!failure.reason.is_empty());
}

/// Without a certificate, clients only get the console's page, which explains how to authenticate. With a certificate
/// from another CA, the handshake fails.
#[tokio::test]
async fn clients_without_a_certificate_of_the_ca_get_no_data() {
    let token = Token::generate("ann").unwrap();
    let users = format!(
        "[roles.r]\nread = [\"\"]\n[users.client]\nroles = [\"r\"]\n[users.ann]\nroles = [\"r\"]\ntokens = [\"{}\"]",
        token.hash()
    );
    let (server_with_users, _users) = with_users(&users, ClientAuth::Required).await;
    let server = TestServer::open().await;
    for server in [&server, &server_with_users] {
        let ask = async |request: http::request::Builder, body: &str| {
            let anonymous = server.certificates.without_certificate();
            let stream = server.dial_with(anonymous, &[ALPN_HTTP1]).await.unwrap();
            let (mut sender, connection) =
                hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.unwrap();
            tokio::spawn(connection);
            let request = request.header("host", "localhost").body(Full::new(bytes(body))).unwrap();
            soon(sender.send_request(request)).await.unwrap().status()
        };
        let call = || Request::post("/raftmap.v1.Map/Get").header("content-type", "application/json");
        assert_eq!(ask(call(), "{}").await, StatusCode::UNAUTHORIZED);
        let with_token = call().header("authorization", format!("Bearer {}", token.secret_text()));
        assert_eq!(ask(with_token, "{}").await, StatusCode::UNAUTHORIZED, "a certificate is required");
        assert_eq!(ask(Request::get("/console/"), "").await, StatusCode::OK);
    }

    let other_cluster = Certificates::new("ours");
    let files = other_cluster.files_with_authority("client", server.certificates.folder.path());
    let other_client = Credentials::load(&files).unwrap().dialler().unwrap();
    let reason = refused_handshake(&server, other_client).await;
    assert!(reason.contains("UnknownCA") || reason.contains("DecryptError"), "{reason}");

    soon(server.map().await.get(get(&["a"]))).await.unwrap();
}

/// In TLS 1.3, the client finishes the handshake before the server has verified its certificate. The client gets the
/// alert with its first read.
async fn refused_handshake(server: &TestServer, tls: std::sync::Arc<rustls::ClientConfig>) -> String {
    let mut stream = match server.dial_with(tls, &[ALPN_H2]).await {
        Ok(stream) => stream,
        Err(error) => return error.to_string(),
    };
    let mut byte = [0];
    soon(stream.read_exact(&mut byte)).await.unwrap_err().to_string()
}

/// A client without TLS gets a TLS alert.
#[tokio::test]
async fn plaintext_is_refused() {
    let server = TestServer::open().await;
    let mut socket = tokio::net::TcpStream::connect(server.address()).await.unwrap();
    socket.write_all(b"POST /raftmap.v1.Map/Get HTTP/1.1\r\nhost: x\r\n\r\n").await.unwrap();
    let mut response = Vec::new();
    let _reset = soon(socket.read_to_end(&mut response)).await;
    const ALERT: u8 = 21;
    assert_eq!(response.first(), Some(&ALERT), "{response:?}");
    soon(server.map().await.get(get(&["a"]))).await.unwrap();
}

/// The CA is right, but the cluster is wrong.
#[tokio::test]
async fn a_certificate_of_another_cluster_is_refused_with_a_reason() {
    let server = TestServer::open().await;
    let other_cluster = Certificates::signed_by_the_same_authority(&server.certificates, "theirs");
    let tls = other_cluster.credentials("client").dialler().unwrap();
    let clients = server.clients_with(tls, Protocol::Grpc).await.unwrap();
    let error = soon(clients.map.put(put("a", "1"))).await.unwrap_err();
    assert_eq!(error.code, connectrpc::ErrorCode::PermissionDenied);
    assert_refused(&error, Code::DENIED, "", 0);
    let reason = failure(&error).reason;
    assert_eq!(reason, "the certificate is for cluster theirs, this is cluster ours");
}

/// Over gRPC and Connect.
#[tokio::test]
async fn malformed_requests_are_refused_with_code_field_and_limit() {
    let server = small_limits_server().await;
    for protocol in [Protocol::Grpc, Protocol::Connect] {
        let clients = server.clients("client", protocol).await;
        let map = &clients.map;
        let refused = async |request: v1::PutRequest| soon(map.put(request)).await.unwrap_err();
        assert_refused(&refused(v1::PutRequest::default()).await, Code::INVALID, "entries", 0);
        assert_refused(&refused(put("", "v")).await, Code::INVALID, "entries.key", 0);
        assert_refused(&refused(put("123456789", "v")).await, Code::TOO_LARGE, "entries.key", 8);
        assert_refused(&refused(put("k", &"v".repeat(1025))).await, Code::TOO_LARGE, "entries.value", 1024);
        let twice = [put("k", "1").entries, put("k", "2").entries].concat();
        let request = v1::PutRequest { entries: twice, ..Default::default() };
        assert_refused(&refused(request).await, Code::INVALID, "entries.key", 0);
        let many = (0..17).flat_map(|number| put(&number.to_string(), "v").entries).collect();
        let request = v1::PutRequest { entries: many, ..Default::default() };
        assert_refused(&refused(request).await, Code::TOO_LARGE, "entries", 16);
        let request = v1::PutRequest { map: " other".to_owned(), ..put("k", "v") };
        assert_refused(&refused(request).await, Code::INVALID, "map", 0);
        let request = v1::PutRequest { request_id: "r".repeat(129), ..put("k", "v") };
        assert_refused(&refused(request).await, Code::TOO_LARGE, "request_id", 128);

        let session = |session_id, sequence| {
            let tag = v1::SessionTag { session_id, sequence, ..Default::default() };
            v1::PutRequest { session: tag.into(), ..put("k", "v") }
        };
        assert_refused(&refused(session(0, 1)).await, Code::INVALID, "session.session_id", 0);
        assert_refused(&refused(session(1, 0)).await, Code::INVALID, "session.sequence", 0);
        let unknown = failure(&refused(session(99, 1)).await);
        assert_eq!(unknown.code.as_known(), Some(Code::SESSION_UNKNOWN));

        let unset = v1::TxnRequest { then: vec![v1::Operation::default()], ..Default::default() };
        assert_refused(&soon(map.txn(unset)).await.unwrap_err(), Code::INVALID, "then.operation", 0);
        let condition = v1::Condition { key: bytes("k"), expected: None };
        let unset = v1::TxnRequest { conditions: vec![condition], ..Default::default() };
        assert_refused(&soon(map.txn(unset)).await.unwrap_err(), Code::INVALID, "conditions.expected", 0);
        let long = v1::TxnRequest { wait_ms: 60_001, ..Default::default() };
        assert_refused(&soon(map.txn(long)).await.unwrap_err(), Code::TOO_LARGE, "wait_ms", 60_000);
        let otherwise = vec![v1::Operation { operation: Some(v1::operation::Operation::Get(bytes("k"))) }];
        let other = v1::TxnRequest { wait_ms: 1, otherwise, ..Default::default() };
        assert_refused(&soon(map.txn(other)).await.unwrap_err(), Code::INVALID, "otherwise", 0);
        let unknown = v1::GetRequest { consistency: 7.into(), ..get(&["k"]) };
        assert_refused(&soon(map.get(unknown)).await.unwrap_err(), Code::INVALID, "consistency", 0);
        let scan = v1::ScanRequest { start: bytes("1234567890"), ..Default::default() };
        assert_refused(&soon(map.scan_page(scan)).await.unwrap_err(), Code::TOO_LARGE, "start", 9);

        let read = soon(map.get(get(&["k"]))).await.unwrap().into_owned();
        assert!(read.results[0].entry.as_option().is_none(), "nothing was written");
    }
}

#[tokio::test]
async fn a_response_that_is_too_large_is_an_error() {
    let server = small_limits_server().await;
    let map = server.map().await;
    for key in ["a", "b"] {
        soon(map.put(put(key, &"v".repeat(1000)))).await.unwrap();
    }
    soon(map.get(get(&["a"]))).await.unwrap();
    assert_refused(&soon(map.get(get(&["a", "b"]))).await.unwrap_err(), Code::TOO_LARGE, "keys", 2 << 10);

    let reads =
        ["a", "b"].map(|key| v1::Operation { operation: Some(v1::operation::Operation::Get(bytes(key))) });
    let request = v1::TxnRequest { then: reads.to_vec(), ..Default::default() };
    let refused = failure(&soon(map.txn(request)).await.unwrap_err());
    assert_eq!((refused.code.as_known(), refused.limit), (Some(Code::TOO_LARGE), 2 << 10));
    assert_eq!(refused.outcome.as_known(), Some(Outcome::NOT_APPLIED));
}

#[tokio::test]
async fn invalid_json_is_refused() {
    let server = small_limits_server().await;
    for body in [
        r#"{"keys":["YQ=="]"#,
        r#"{"keys":["not base64!"]}"#,
        r#"{"keys":"YQ=="}"#,
        r#"{"keys":["YQ=="],"consistency":"SOMETIMES"}"#,
        r#"{"keys":["YQ=="],"minRevision":-1}"#,
        "",
    ] {
        let (status, error) = server.json("Get", body).await;
        assert_eq!(status, StatusCode::BAD_REQUEST, "{body}: {error}");
        assert_eq!(json_failure(&error).code.as_known(), Some(Code::INVALID), "{body}");
    }
    let (status, error) = server.json("Get", &format!(r#"{{"requestId":"{}"}}"#, "r".repeat(20_000))).await;
    assert_eq!(status, StatusCode::BAD_REQUEST);
    let failure = json_failure(&error);
    assert_eq!((failure.code.as_known(), failure.field.as_str()), (Some(Code::TOO_LARGE), "request"));
}

#[tokio::test]
async fn an_unknown_field_of_json_is_refused_at_any_depth() {
    let server = small_limits_server().await;
    for (call, body, field) in [
        ("Txn", r#"{"condition":[{"key":"YQ==","exists":false}],"then":[]}"#, "condition"),
        ("Txn", r#"{"conditions":[{"key":"YQ==","exists":true,"revison":"7"}]}"#, "revison"),
        ("Txn", r#"{"then":[{"put":{"key":"YQ=="},"ttlMs":"5"}]}"#, "ttlMs"),
        ("Txn", r#"{"then":[{"put":{"key":"YQ==","ttl":"5"}}]}"#, "ttl"),
        ("Put", r#"{"entries":[{"key":"YQ=="}],"mapName":"carts"}"#, "mapName"),
    ] {
        let failure = json_failure(&server.json(call, body).await.1);
        assert_eq!(failure.code.as_known(), Some(Code::INVALID), "{body}");
        assert!(failure.reason.contains(&format!("unknown field `{field}`")), "{body}: {}", failure.reason);
    }
    let both_spellings =
        r#"{"request_id":"r","entries":[{"key":"YQ==","ttl_ms":5},{"key":"Yg==","ttlMs":"5"}]}"#;
    assert_eq!(server.json("Put", both_spellings).await.0, StatusCode::OK);
}

/// The limit counts keys and values, whatever their encoding.
#[tokio::test]
async fn the_size_limit_is_the_same_in_every_encoding() {
    let server = small_limits_server().await;
    let request = |last: usize| {
        let sizes = [("a", 1023), ("b", 1023), ("c", 1023), ("d", last)];
        let entries = sizes.iter().flat_map(|(key, bytes)| put(key, &"v".repeat(*bytes)).entries).collect();
        v1::PutRequest { entries, ..Default::default() }
    };
    let (largest, larger) = (request(1023), request(1024));
    for protocol in [Protocol::Grpc, Protocol::Connect] {
        let map = server.clients("client", protocol).await.map;
        soon(map.put(largest.clone())).await.unwrap();
        assert_refused(
            &soon(map.put(larger.clone())).await.unwrap_err(),
            Code::TOO_LARGE,
            "request",
            4 << 10,
        );
    }
    let (status, response) = server.json("Put", &serde_json::to_string_pretty(&largest).unwrap()).await;
    assert_eq!(status, StatusCode::OK, "{response}");
    let (status, error) = server.json("Put", &serde_json::to_string(&larger).unwrap()).await;
    assert_eq!(status, StatusCode::BAD_REQUEST);
    let failure = json_failure(&error);
    assert_eq!((failure.code.as_known(), failure.limit), (Some(Code::TOO_LARGE), 4 << 10));
}

/// Sends a whole request before it reads the response, like curl 7.88 over HTTP/2.
async fn send_first(server: &TestServer, call: &str, encoding: &str, bytes: usize) -> StatusCode {
    let stream = server.dial("client", &[ALPN_H2]).await;
    let (sender, connection) = h2::client::handshake(stream).await.unwrap();
    tokio::spawn(connection);
    let request = Request::post(format!("https://{}/raftmap.v1.Map/{call}", server.address()))
        .header("content-type", "application/json")
        .header("content-encoding", encoding)
        .body(())
        .unwrap();
    let mut sender = sender.ready().await.unwrap();
    let (response, mut body) = sender.send_request(request, false).unwrap();
    let mut left = bytes;
    while left > 0 {
        body.reserve_capacity(left);
        let capacity = soon(std::future::poll_fn(|cx| body.poll_capacity(cx))).await;
        let piece = capacity.expect("the server keeps reading").unwrap().min(left);
        left -= piece;
        body.send_data(Bytes::from(vec![b' '; piece]), left == 0).unwrap();
    }
    soon(response).await.unwrap().status()
}

#[tokio::test]
async fn a_client_that_sends_everything_first_gets_the_reason() {
    let server = TestServer::open().await;
    const LARGE: usize = 3 << 20;
    assert_eq!(send_first(&server, "Increment", "identity", LARGE).await, StatusCode::NOT_IMPLEMENTED);
    assert_eq!(send_first(&server, "Put", "gzip", LARGE).await, StatusCode::NOT_IMPLEMENTED);
    assert_eq!(send_first(&server, "Put", "identity", 8 * LARGE).await, StatusCode::BAD_REQUEST);
}

#[tokio::test]
async fn the_response_to_a_compressed_request_lists_accepted_encodings() {
    let server = TestServer::open().await;
    let Raw(mut sender, origin) = Raw::connect(&server).await;
    let request = Request::post(format!("{origin}/raftmap.v1.Map/Get"))
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .header("grpc-encoding", "gzip")
        .body(Full::new(framed(0, b"")))
        .unwrap();
    let response = soon(sender.send_request(request)).await.unwrap();
    assert_eq!(response.headers()["grpc-accept-encoding"], "identity");
}

#[tokio::test]
async fn responses_are_never_compressed() {
    let server = TestServer::open().await;
    soon(server.map().await.put(put("a", &"x".repeat(100_000)))).await.unwrap();
    let request = Request::post("/raftmap.v1.Map/Get")
        .header("host", "localhost")
        .header("content-type", "application/json")
        .header("accept-encoding", "gzip, zstd")
        .body(Full::new(bytes(r#"{"keys":["YQ=="]}"#)))
        .unwrap();
    let (status, body) = server.http1(request).await;
    assert!(status == StatusCode::OK && body.len() > 100_000, "{status}, {} bytes", body.len());
}

#[tokio::test]
async fn unknown_calls_are_unsupported() {
    let server = TestServer::open().await;
    let (status, error) = server.json("Increment", "{}").await;
    assert_eq!(status, StatusCode::NOT_IMPLEMENTED);
    assert_eq!(json_failure(&error).code.as_known(), Some(Code::UNSUPPORTED));

    let compressed = Request::post("/raftmap.v1.Map/Get")
        .header("host", "localhost")
        .header("content-type", "application/json")
        .header("content-encoding", "gzip")
        .body(Full::new(bytes("{}")))
        .unwrap();
    let (status, body) = server.http1(compressed).await;
    assert_eq!(status, StatusCode::NOT_IMPLEMENTED);
    let failure = json_failure(&serde_json::from_slice(&body).unwrap());
    assert_eq!(failure.code.as_known(), Some(Code::UNSUPPORTED));

    let no_query = Request::get("/raftmap.v1.Map/Get")
        .header("host", "localhost")
        .body(Full::new(Bytes::new()))
        .unwrap();
    let (status, body) = server.http1(no_query).await;
    assert_eq!(status, StatusCode::BAD_REQUEST);
    let failure = json_failure(&serde_json::from_slice(&body).unwrap());
    assert_eq!(failure.code.as_known(), Some(Code::INVALID));
}

#[tokio::test]
async fn invalid_requests_fail_with_details() {
    let server = TestServer::open().await;
    let refused = async |request: Request<Full<Bytes>>| {
        let (status, body) = server.http1(request).await;
        (status, json_failure(&serde_json::from_slice(&body).unwrap()))
    };
    let request = |call: &str, media: &str| {
        Request::post(format!("/raftmap.v1.Map/{call}"))
            .header("host", "localhost")
            .header("content-type", media)
    };
    let text = request("Get", "text/plain").body(Full::new(bytes("a"))).unwrap();
    let (status, failure) = refused(text).await;
    assert_eq!(status, StatusCode::UNSUPPORTED_MEDIA_TYPE);
    assert_eq!(failure.code.as_known(), Some(Code::UNSUPPORTED));

    let mut delete = request("Get", "application/json").body(Full::new(bytes("{}"))).unwrap();
    *delete.method_mut() = http::Method::DELETE;
    let (status, failure) = refused(delete).await;
    assert_eq!(status, StatusCode::METHOD_NOT_ALLOWED);
    assert_eq!(failure.code.as_known(), Some(Code::UNSUPPORTED));

    let later_version = request("Get", "application/json").header("connect-protocol-version", "2");
    let (status, failure) =
        refused(later_version.body(Full::new(bytes(r#"{"keys":["YQ=="]}"#))).unwrap()).await;
    assert_eq!((status, &failure.reason[..]), (StatusCode::BAD_REQUEST, "unsupported protocol version"));

    // A streaming call without streaming is refused before its body arrives.
    let mut stream = server.dial("client", &[ALPN_HTTP1]).await;
    let head = "POST /raftmap.v1.Map/Pipeline HTTP/1.1\r\nhost: x\r\ncontent-type: application/json\r\n";
    stream.write_all(format!("{head}content-length: 100\r\n\r\n").as_bytes()).await.unwrap();
    let mut response = [0; 12];
    soon(stream.read_exact(&mut response)).await.unwrap();
    assert_eq!(&response, b"HTTP/1.1 501");
}

/// Error messages quote the client's text, and are sent in response headers, so their length must be limited.
#[tokio::test]
async fn quotes_in_errors_are_short() {
    let server = TestServer::open().await;
    let request = v1::PutRequest { map: "m\n".repeat(100_000), ..put("a", "1") };
    let error = soon(server.map().await.put(request)).await.unwrap_err();
    assert_refused(&error, Code::TOO_LARGE, "map", 64);
    assert!(failure(&error).reason.len() < 300, "{}", failure(&error).reason);

    let mut raw = Raw::connect(&server).await;
    let failure = raw.failure(&"x".repeat(4000), framed(0, b"")).await;
    assert_eq!(failure.code.as_known(), Some(Code::UNSUPPORTED));
    assert!(failure.reason.len() < 300, "{}", failure.reason);
}

/// All connections share a memory budget for running requests and unread responses.
#[tokio::test]
async fn memory_for_clients_is_limited_over_all_connections() {
    let config = ClientPortConfig { held_bytes_max: 1 << 20, ..Default::default() };
    let server = TestServer::with(config, RequestLimits::default()).await;
    let value = "v".repeat(600_000);
    server.node.hold();
    let first = tokio::spawn({
        let (map, request) = (server.map().await, put("a", &value));
        async move { map.put(request).await.map(|_| ()) }
    });
    until(|| server.node.waiting() == 1).await;
    let map = server.map().await;
    assert_refused(&soon(map.put(put("b", &value))).await.unwrap_err(), Code::OVERLOADED, "", 1 << 20);
    server.node.release();
    soon(first).await.unwrap().unwrap();
    soon(map.put(put("b", &value))).await.unwrap();

    let mut raw = Raw::connect(&server).await;
    let read = framed(3, b"\x12\x01a");
    let unread = raw.send("Get", read.clone()).await;
    assert_eq!(unread.status(), StatusCode::OK);
    let refused = soon(map.get(get(&["a"]))).await.map(|_| ()).unwrap_err();
    assert_refused(&refused, Code::OVERLOADED, "", 1 << 20);
    drop(unread);
    soon(async {
        while map.get(get(&["a"])).await.is_err() {
            tokio::time::sleep(std::time::Duration::from_millis(5)).await;
        }
    })
    .await;
}

#[tokio::test]
async fn a_stalled_scan_of_large_values_gives_its_memory_to_another() {
    let config = ClientPortConfig { held_bytes_max: 5 << 20, ..Default::default() };
    let server =
        TestServer::with(config, RequestLimits { value_bytes_max: 3 << 20, ..Default::default() }).await;
    let map = server.map().await;
    soon(map.put(put("a", &"v".repeat(3 << 20)))).await.unwrap();
    let mut raw = Raw::connect(&server).await;
    let mut stalled = raw.send("Scan", framed(0, b"")).await.into_body();
    soon(stalled.frame()).await.unwrap().unwrap();

    let mut pages = soon(map.scan(v1::ScanRequest::default())).await.unwrap();
    let page = soon(pages.message()).await.unwrap().unwrap().to_owned_message();
    assert_eq!(page.entries[0].value.len(), 3 << 20);
    let rest = soon(stalled.collect()).await.unwrap();
    assert_ne!(rest.trailers().unwrap()["grpc-status"], "0");
}

/// An HTTP/2 connection for manually written gRPC messages.
struct Raw(hyper::client::conn::http2::SendRequest<Full<Bytes>>, String);

impl Raw {
    async fn connect(server: &TestServer) -> Self {
        let stream = server.dial("client", &[ALPN_H2]).await;
        let (sender, connection) = hyper::client::conn::http2::Builder::new(TokioExecutor::new())
            .initial_stream_window_size(65_535)
            .handshake(TokioIo::new(stream))
            .await
            .unwrap();
        tokio::spawn(connection);
        Self(sender, format!("https://{}", server.address()))
    }

    /// Sends `body` to a call. It reads no more of the response than fits into the smallest flow-control window.
    async fn send(&mut self, call: &str, body: Bytes) -> Response<Incoming> {
        let request = Request::post(format!("{}/raftmap.v1.Map/{call}", self.1))
            .header("content-type", "application/grpc")
            .header("te", "trailers")
            .body(Full::new(body))
            .unwrap();
        soon(self.0.send_request(request)).await.unwrap()
    }

    /// Sends `body` to a call, and returns the failure.
    async fn failure(&mut self, call: &str, body: Bytes) -> v1::Failure {
        let (head, body) = self.send(call, body).await.into_parts();
        assert_eq!(head.status, StatusCode::OK);
        let body = soon(body.collect()).await.unwrap();
        let trailers = body.trailers().cloned().unwrap_or_default();
        let details = trailers.get("grpc-status-details-bin").or(head.headers.get("grpc-status-details-bin"));
        grpc_failure(details.expect("an error with details").to_str().unwrap())
    }
}

/// `google.rpc.Status`: the first of its details (field 3), an `Any` whose value (field 2) is the failure.
fn grpc_failure(header: &str) -> v1::Failure {
    use buffa::Message as _;
    let status = data_encoding::BASE64_NOPAD.decode(header.as_bytes()).unwrap();
    let any = field(&status, 3).expect("a detail");
    assert_eq!(field(any, 1).unwrap(), b"type.googleapis.com/raftmap.v1.Failure");
    v1::Failure::decode_from_slice(field(any, 2).unwrap()).unwrap()
}

/// The first length-delimited field `number` of a message.
fn field(mut message: &[u8], number: u64) -> Option<&[u8]> {
    let varint = |message: &mut &[u8]| {
        let mut value = 0;
        for shift in (0..64).step_by(7) {
            let (byte, rest) = message.split_first()?;
            *message = rest;
            value |= u64::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return Some(value);
            }
        }
        None
    };
    while !message.is_empty() {
        let key = varint(&mut message)?;
        if key & 7 == 0 {
            varint(&mut message)?;
            continue;
        }
        let length = usize::try_from(varint(&mut message)?).ok()?;
        let (content, rest) = message.split_at_checked(length)?;
        if key >> 3 == number {
            return Some(content);
        }
        message = rest;
    }
    None
}

fn framed(claimed: u32, content: &[u8]) -> Bytes {
    let mut body = BytesMut::new();
    body.put_u8(0);
    body.put_u32(claimed);
    body.extend_from_slice(content);
    body.freeze()
}

/// The request fails, but the connection remains usable.
#[tokio::test]
async fn broken_framing_is_refused_and_the_connection_continues() {
    let server = small_limits_server().await;
    let mut raw = Raw::connect(&server).await;
    for call in ["Get", "Scan", "Pipeline"] {
        let huge = raw.failure(call, framed(u32::MAX, b"abc")).await;
        assert_eq!(huge.code.as_known(), Some(Code::TOO_LARGE), "{call}: {huge:?}");
        let truncated_message = raw.failure(call, framed(3, b"\x12\x05a")).await;
        assert_eq!(truncated_message.code.as_known(), Some(Code::INVALID), "{call}: {truncated_message:?}");
    }
    for call in ["Get", "Scan"] {
        let huge = raw.failure(call, framed(u32::MAX, b"abc")).await;
        assert_eq!((huge.field.as_str(), huge.limit), ("request", 4 << 10));
        for body in
            [framed(9, b"\x12\x01a"), framed(1, b"\x12\x01a"), Bytes::from_static(b"\0\0"), Bytes::new()]
        {
            let failure = raw.failure(call, body.clone()).await;
            let found = (failure.code.as_known(), failure.field.as_str());
            assert_eq!(found, (Some(Code::INVALID), "request"), "{call} {body:?}");
        }
        let large = raw.failure(call, framed(20_000, &[0; 20_000])).await;
        assert_eq!((large.code.as_known(), large.limit), (Some(Code::TOO_LARGE), 4 << 10));
    }
    let marked_compressed = raw.failure("Get", Bytes::from_static(b"\x01\0\0\0\x03\x12\x01a")).await;
    assert!(marked_compressed.reason.contains("compressed"), "{marked_compressed:?}");
    let map = server.map().await;
    soon(map.put(put("a", "1"))).await.unwrap();
}

/// An endless body is refused at the size limit, and a missing one at the deadline.
#[tokio::test]
async fn a_body_is_refused_at_its_size_limit_and_at_its_deadline() {
    let server = small_limits_server().await;
    let mut stream = server.dial("client", &[ALPN_HTTP1]).await;
    let head = "POST /raftmap.v1.Map/Get HTTP/1.1\r\nhost: x\r\ncontent-type: application/json\r\n";
    stream.write_all(format!("{head}transfer-encoding: chunked\r\n\r\n").as_bytes()).await.unwrap();
    let chunk = [b"400\r\n".as_slice(), &[b' '; 0x400], b"\r\n"].concat();
    let response = soon(async {
        let (mut reader, mut writer) = tokio::io::split(stream);
        let endless = async { while writer.write_all(&chunk).await.is_ok() {} };
        let mut response = Vec::new();
        let _reset = tokio::join!(endless, reader.read_to_end(&mut response));
        String::from_utf8_lossy(&response).into_owned()
    });
    let response = response.await;
    assert!(response.starts_with("HTTP/1.1 400"), "{response}");

    let mut stream = server.dial("client", &[ALPN_HTTP1]).await;
    let never = format!("{head}connect-timeout-ms: 50\r\ncontent-length: 100\r\n\r\n");
    stream.write_all(never.as_bytes()).await.unwrap();
    let mut response = [0; 12];
    soon(stream.read_exact(&mut response)).await.unwrap();
    assert_eq!(&response, b"HTTP/1.1 504");
}
