//! Permissions of users, also on open connections and streams.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use connectrpc::Protocol;
use http::{Request, StatusCode};
use http_body_util::Full;
use hyper_util::rt::{TokioExecutor, TokioIo};
use raftmap_node::front::{Admission, ClientPortConfig, Security};
use raftmap_node::observe::audit::Audit;
use raftmap_node::tls::config::{ALPN_H2, ClientAuth};
use raftmap_node::users::{Token, Users};
use raftmap_proto::v1;
use raftmap_proto::v1::failure::{Code, Outcome};
use raftmap_state::SessionId;
use raftmap_state::validate::RequestLimits;
use tokio::sync::watch;

use crate::support::{
    Certificates, TestServer, bytes, cluster, code, failure, get, json_failure, put, soon, until,
};

/// Starts a server with a users file.
pub(crate) async fn with_users(
    text: &str,
    client_auth: ClientAuth,
) -> (TestServer, watch::Sender<Arc<Users>>) {
    with_users_and(ClientPortConfig::default(), text, client_auth).await
}

async fn with_users_and(
    config: ClientPortConfig,
    text: &str,
    client_auth: ClientAuth,
) -> (TestServer, watch::Sender<Arc<Users>>) {
    let certificates = Certificates::new("ours");
    let tls = certificates.credentials("node-1").for_client_port(client_auth).unwrap();
    let (sender, users) = watch::channel(Arc::new(Users::parse(text).unwrap()));
    let admission = Admission::Users { cluster: Some(cluster()), users };
    let limits = RequestLimits::default();
    (TestServer::custom(config, limits, certificates, Security::Tls(tls), admission).await, sender)
}

#[tokio::test]
async fn a_browser_sends_its_token_with_each_request() {
    let token = Token::generate("ann").unwrap();
    let text =
        format!("[roles.r]\nread = [\"a/\"]\n[users.ann]\nroles = [\"r\"]\ntokens = [\"{}\"]", token.hash());
    let (server, users) = with_users(&text, ClientAuth::Optional).await;
    let request_with = |key: &str, token: Option<&str>| {
        let mut request = Request::post("/raftmap.v1.Map/Get")
            .header("host", "localhost")
            .header("content-type", "application/json");
        if let Some(token) = token {
            request = request.header("authorization", format!("Bearer {token}"));
        }
        let body = serde_json::to_string(&get(&[key])).unwrap();
        request.body(Full::new(bytes(&body))).unwrap()
    };
    // The certificate of the connection belongs to no user. The token takes precedence.
    assert_eq!(server.http1(request_with("a/1", Some(token.secret_text()))).await.0, StatusCode::OK);
    assert_eq!(server.http1(request_with("b/1", Some(token.secret_text()))).await.0, StatusCode::FORBIDDEN);
    assert_eq!(server.http1(request_with("a/1", None)).await.0, StatusCode::FORBIDDEN);
    assert_eq!(server.http1(request_with("a/1", Some("raftmap~ann~x"))).await.0, StatusCode::UNAUTHORIZED);
    users.send_replace(Arc::default());
    assert_eq!(
        server.http1(request_with("a/1", Some(token.secret_text()))).await.0,
        StatusCode::UNAUTHORIZED
    );
}

#[tokio::test]
async fn a_stream_checks_rights_for_each_message() {
    let text = "[roles.r]\nread = [\"\"]\nwrite = [\"\"]\n[users.client]\nroles = [\"r\"]";
    let (server, users) = with_users(text, ClientAuth::Required).await;
    let map = server.clients("client", Protocol::Grpc).await.map;
    let mut stream = map.pipeline().await.unwrap();
    let request = |tag| {
        let put = v1::tagged_request::Request::Put(put("k", "v"));
        let tagged = v1::TaggedRequest { tag, request: Some(put), ..Default::default() };
        v1::PipelineRequest { requests: vec![tagged] }
    };
    let mut done = async |tag| {
        stream.send(request(tag)).await.unwrap();
        let message = soon(stream.message()).await.unwrap().unwrap().to_owned_message();
        let response = message.responses.into_iter().next().unwrap();
        assert_eq!(response.tag, tag);
        response.response.unwrap()
    };
    assert!(matches!(done(1).await, v1::tagged_response::Response::Put(_)));
    users.send_replace(Arc::new(Users::parse("[users.client]\nroles = []").unwrap()));
    let v1::tagged_response::Response::Failure(failure) = done(2).await else {
        panic!("the write must be denied")
    };
    assert_eq!(failure.code.as_known(), Some(Code::DENIED));
    users.send_replace(Arc::default());
    let v1::tagged_response::Response::Failure(failure) = done(3).await else {
        panic!("the write must be denied")
    };
    assert_eq!(failure.code.as_known(), Some(Code::DENIED));
    let error = map.get(get(&["k"])).await.unwrap_err();
    assert_eq!(code(&error), Code::DENIED);
}

/// Waits for refusals of `call` in an audit log, and returns them.
async fn refusals(path: &Path, call: &str) -> String {
    let mut text = String::new();
    until(|| {
        text = std::fs::read_to_string(path).unwrap();
        text.lines()
            .any(|line| line.contains("\"refused\"") && line.contains(&format!("\"call\":\"{call}\"")))
    })
    .await;
    text
}

/// Requests may wait for long. Their responses must respect the rights at that time.
#[tokio::test]
async fn a_waiting_request_returns_no_values_after_the_right_to_read_is_lost() {
    let all = "[roles.r]\nread = [\"\"]\nwrite = [\"\"]\n[users.client]\nroles = [\"r\"]";
    let (server, users) = with_users(all, ClientAuth::Required).await;
    let map = server.map().await;
    soon(map.put(put("k", "old"))).await.unwrap();
    let previous = v1::PutRequest { return_previous: true, ..put("k", "new") };
    let read = v1::Operation { operation: Some(v1::operation::Operation::Get(bytes("k"))) };
    let txn = v1::TxnRequest { then: vec![read], ..Default::default() };
    let mut stream = map.pipeline().await.unwrap();
    server.node.hold();
    let requests = [
        v1::tagged_request::Request::Get(get(&["k"])),
        v1::tagged_request::Request::Put(previous.clone()),
        v1::tagged_request::Request::Put(put("other", "v")),
    ];
    let tagged = (1..).zip(requests).map(|(tag, request)| v1::TaggedRequest {
        tag,
        request: Some(request),
        ..Default::default()
    });
    stream.send(v1::PipelineRequest { requests: tagged.collect() }).await.unwrap();

    let requests_done = async {
        let scanned = async {
            let mut pages = map.scan(v1::ScanRequest::default()).await?;
            pages.message().await.map(|_| ())
        };
        tokio::join!(
            async { map.get(get(&["k"])).await.map(|_| ()) },
            async { map.scan_page(v1::ScanRequest::default()).await.map(|_| ()) },
            scanned,
            async { map.put(previous.clone()).await.map(|_| ()) },
            async { map.txn(txn.clone()).await.map(|_| ()) },
        )
    };
    let revoked = async {
        until(|| server.node.waiting() == 8).await;
        users.send_replace(Arc::new(Users::parse("[users.client]\nroles = []").unwrap()));
        server.node.release();
    };
    let ((got, page, pages, put, txn), ()) = soon(async { tokio::join!(requests_done, revoked) }).await;
    for read in [got, page, pages] {
        assert_eq!(code(&read.unwrap_err()), Code::DENIED);
    }
    for write in [put, txn] {
        let failure = failure(&write.unwrap_err());
        assert_eq!(failure.code.as_known(), Some(Code::DENIED));
        assert_eq!(
            failure.outcome.as_known(),
            Some(Outcome::UNKNOWN),
            "the write was applied before the denial"
        );
    }
    let mut done = BTreeMap::new();
    while done.len() < 3 {
        let message = soon(stream.message()).await.unwrap().unwrap().to_owned_message();
        done.extend(message.responses.into_iter().map(|response| (response.tag, response.response.unwrap())));
    }
    for tag in [1, 2] {
        let v1::tagged_response::Response::Failure(failure) = &done[&tag] else { panic!("{tag} succeeded") };
        assert_eq!(failure.code.as_known(), Some(Code::DENIED));
    }
    // The write was allowed when it arrived, and its response contains no values.
    assert!(matches!(done[&3], v1::tagged_response::Response::Put(_)));
}

#[tokio::test]
async fn a_running_backup_ends_when_its_user_loses_admin_rights() {
    let folder = tempfile::tempdir().unwrap();
    let log = folder.path().join("audit");
    let config = ClientPortConfig { audit: Audit::to_file(&log).unwrap(), ..ClientPortConfig::default() };
    let admin = "[roles.r]\nwrite = [\"\"]\nadmin = true\n[users.client]\nroles = [\"r\"]";
    let (server, users) = with_users_and(config, admin, ClientAuth::Required).await;
    let clients = server.clients("client", Protocol::Grpc).await;
    // More data than a connection buffers.
    for number in 0..30 {
        soon(clients.map.put(put(&format!("k{number}"), &"v".repeat(1 << 20)))).await.unwrap();
    }
    let mut parts = soon(clients.cluster.backup(v1::BackupRequest::default())).await.unwrap();
    assert!(soon(parts.message()).await.unwrap().is_some());
    users.send_replace(Arc::new(Users::parse("[users.client]\nroles = []").unwrap()));
    let error = loop {
        match soon(parts.message()).await {
            Ok(part) => assert!(part.is_some(), "the stream ended without an error"),
            Err(error) => break error,
        }
    };
    assert_eq!(code(&error), Code::DENIED);
    let audited = refusals(&log, "Backup").await;
    assert!(audited.contains("\"done\":true") && audited.contains("\"done\":false"), "{audited}");
}

#[tokio::test]
async fn a_running_scan_ends_when_its_user_loses_the_right_to_read() {
    let all = "[roles.r]\nread = [\"\"]\nwrite = [\"\"]\n[users.client]\nroles = [\"r\"]";
    let folder = tempfile::tempdir().unwrap();
    let log = folder.path().join("audit");
    let audit = Audit::to_file(&log).unwrap();
    let config = ClientPortConfig { scan_page_bytes: 1 << 10, audit, ..ClientPortConfig::default() };
    let (server, users) = with_users_and(config, all, ClientAuth::Required).await;
    let map = server.map().await;
    for number in 0..50 {
        soon(map.put(put(&format!("k{number}"), &"v".repeat(1 << 10)))).await.unwrap();
    }
    let mut pages = soon(map.scan(v1::ScanRequest::default())).await.unwrap();
    assert!(soon(pages.message()).await.unwrap().is_some());
    users.send_replace(Arc::new(Users::parse("[users.client]\nroles = []").unwrap()));
    let error = loop {
        match soon(pages.message()).await {
            Ok(page) => assert!(page.is_some(), "the stream ended without an error"),
            Err(error) => break error,
        }
    };
    assert_eq!(code(&error), Code::DENIED);
    refusals(&log, "Scan").await;
}

#[tokio::test]
async fn a_running_watch_ends_when_its_user_loses_the_right_to_read() {
    let all = "[roles.r]\nread = [\"\"]\n[users.client]\nroles = [\"r\"]";
    let folder = tempfile::tempdir().unwrap();
    let log = folder.path().join("audit");
    let config = ClientPortConfig { audit: Audit::to_file(&log).unwrap(), ..ClientPortConfig::default() };
    let (server, users) = with_users_and(config, all, ClientAuth::Required).await;
    let mut messages = soon(server.map().await.watch(v1::WatchRequest::default())).await.unwrap();
    assert!(soon(messages.message()).await.unwrap().is_some());
    users.send_replace(Arc::new(Users::parse("[users.client]\nroles = []").unwrap()));
    let mut received = 0;
    let error = loop {
        match soon(messages.message()).await {
            Ok(message) => assert!(message.is_some(), "the stream ended without an error"),
            Err(error) => break error,
        }
        received += 1;
        // More than were in flight.
        assert!(received < 3, "the watch continues without the right to read");
    };
    assert_eq!(code(&error), Code::DENIED);
    refusals(&log, "Watch").await;
}

#[tokio::test]
async fn a_user_without_write_permission_cannot_open_a_session() {
    let text = "[roles.r]\nread = [\"\"]\n[users.client]\nroles = [\"r\"]";
    let (server, _users) = with_users(text, ClientAuth::Required).await;
    for holder in ["client", "node-1"] {
        let map = server.clients(holder, Protocol::Grpc).await.map;
        let error = soon(map.open_session(v1::OpenSessionRequest::default())).await.unwrap_err();
        assert_eq!(code(&error), Code::DENIED, "{holder}");
    }
    soon(server.map().await.get(get(&["a"]))).await.unwrap();
}

/// If sessions were shared, repeating another user's write with a guessed value would reveal whether the guess is
/// right.
#[tokio::test]
async fn the_session_of_another_user_reveals_nothing() {
    let eve = Token::generate("eve").unwrap();
    let text = format!(
        "[roles.own]\nread = [\"\"]\nwrite = [\"\"]\n[roles.drop]\nwrite = [\"\"]\n[users.client]\nroles = [\"own\"]\n\
         [users.eve]\nroles = [\"drop\"]\ntokens = [\"{}\"]",
        eve.hash()
    );
    let (server, _users) = with_users(&text, ClientAuth::Optional).await;
    let map = server.map().await;
    let opened = soon(map.open_session(v1::OpenSessionRequest::default())).await.unwrap().into_owned();
    let session_id = opened.session_id;
    let tagged = |value: &str| {
        let tag = v1::SessionTag { session_id, sequence: 1, ..Default::default() };
        v1::PutRequest { session: tag.into(), ..put("pin", value) }
    };
    let first = soon(map.put(tagged("4711"))).await.unwrap().into_owned();
    for guess in ["4710", "4711"] {
        let request = Request::post("/raftmap.v1.Map/Put")
            .header("host", "localhost")
            .header("content-type", "application/json")
            .header("authorization", format!("Bearer {}", eve.secret_text()))
            .body(Full::new(bytes(&serde_json::to_string(&tagged(guess)).unwrap())))
            .unwrap();
        let (_, response) = server.http1(request).await;
        let failure = json_failure(&serde_json::from_slice(&response).unwrap());
        assert_eq!(failure.code.as_known(), Some(Code::SESSION_UNKNOWN), "{guess}");
    }
    let again = soon(map.put(tagged("4711"))).await.unwrap().into_owned();
    assert_eq!(again, first, "its own user gets the first response again");
}

/// Sessions that were opened right after a cluster was formed, or before an upgrade, have no owner.
#[tokio::test]
async fn users_have_no_sessions_without_an_owner() {
    let text = "[roles.r]\nread = [\"\"]\nwrite = [\"\"]\n[users.client]\nroles = [\"r\"]";
    let (server, _users) = with_users(text, ClientAuth::Required).await;
    let map = server.map().await;
    let open = async || {
        let opened = soon(map.open_session(v1::OpenSessionRequest::default())).await.unwrap();
        SessionId(opened.into_owned().session_id)
    };
    let write = async |session_id: SessionId| {
        let tag = v1::SessionTag { session_id: session_id.0, sequence: 1, ..Default::default() };
        soon(map.put(v1::PutRequest { session: tag.into(), ..put("a", "1") })).await.map(drop)
    };

    let opened = open().await;
    assert!(opened.is_random());
    write(opened).await.unwrap();

    let old = server.node.open_session_of_first_level();
    assert_eq!(code(&write(old).await.unwrap_err()), Code::SESSION_UNKNOWN);
}

/// As behind a proxy, which uses one connection for many clients.
#[tokio::test]
async fn a_wrong_token_does_not_affect_others_on_its_connection() {
    let token = Token::generate("ann").unwrap();
    let text =
        format!("[roles.r]\nread = [\"a/\"]\n[users.ann]\nroles = [\"r\"]\ntokens = [\"{}\"]", token.hash());
    let (server, _users) = with_users(&text, ClientAuth::Optional).await;
    let stream = server.dial_with(server.certificates.without_certificate(), &[ALPN_H2]).await.unwrap();
    let (sender, connection) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await.unwrap();
    tokio::spawn(connection);
    let request_with = async |call: &str, body: &str, token: &Token| {
        let request = Request::post(format!("https://{}/{call}", server.address()))
            .header("content-type", "application/json")
            .header("authorization", format!("Bearer {}", token.secret_text()))
            .body(Full::new(bytes(body)))
            .unwrap();
        soon(sender.clone().send_request(request)).await.unwrap().status()
    };
    let body = serde_json::to_string(&get(&["a/1"])).unwrap();
    let read = async |token: &Token| request_with("raftmap.v1.Map/Get", &body, token).await;
    let revoked = Token::generate("ann").unwrap();
    server.node.hold();
    let others = async {
        until(|| server.node.waiting() == 1).await;
        for _ in 0..20 {
            assert_eq!(read(&revoked).await, StatusCode::UNAUTHORIZED);
        }
        assert_eq!(request_with("grpc.health.v1.Health/Check", "{}", &revoked).await, StatusCode::OK);
        server.node.release();
    };
    let (waited, ()) = tokio::join!(read(&token), others);
    assert_eq!(waited, StatusCode::OK);
    assert_eq!(read(&token).await, StatusCode::OK);
}

#[tokio::test]
async fn connections_from_one_address_are_limited() {
    let config = ClientPortConfig { connections_per_address_max: 2, ..ClientPortConfig::default() };
    let server = TestServer::with(config, RequestLimits::default()).await;
    let (first, _second) = (server.map().await, server.map().await);
    soon(first.get(get(&["a"]))).await.unwrap();
    let refused = soon(server.map().await.get(get(&["a"]))).await.unwrap_err();
    assert_eq!(code(&refused), Code::OVERLOADED);
    soon(first.get(get(&["a"]))).await.unwrap();
    drop(first);
    let deadline = Instant::now() + Duration::from_secs(60);
    while soon(server.map().await.get(get(&["a"]))).await.is_err() {
        assert!(Instant::now() < deadline, "no connection is accepted after one was closed");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}
