//! Connections: limits, timeouts and shutdown.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use connectrpc::Protocol;
use http::Request;
use http_body_util::{BodyExt, Full};
use hyper_util::rt::TokioIo;
use raftmap_node::front::ClientPortConfig;
use raftmap_node::tls::config::{ALPN_H2, ALPN_HTTP1};
use raftmap_proto::v1::failure::Code;
use raftmap_state::validate::RequestLimits;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::support::{TEST_TIMEOUT, TestServer, bytes, code, failure, get, put, soon, until};

/// Waits until the other end closes the connection, and ignores what it sends before.
async fn closed(stream: &mut (impl tokio::io::AsyncRead + Unpin)) {
    let mut rest = Vec::new();
    let _reset = soon(stream.read_to_end(&mut rest)).await;
}

async fn server(config: ClientPortConfig) -> TestServer {
    TestServer::with(config, RequestLimits::default()).await
}

/// Settings with long timeouts, which a test only reaches if it shortens them.
fn with_long_timeouts() -> ClientPortConfig {
    ClientPortConfig {
        handshake_timeout: 10 * TEST_TIMEOUT,
        head_timeout: 10 * TEST_TIMEOUT,
        idle_timeout: 10 * TEST_TIMEOUT,
        drain_timeout: 10 * TEST_TIMEOUT,
        ..Default::default()
    }
}

const SHORT: Duration = Duration::from_millis(100);

#[tokio::test]
async fn a_silent_connection_is_closed_after_the_handshake_timeout() {
    let server = server(ClientPortConfig { handshake_timeout: SHORT, ..with_long_timeouts() }).await;
    closed(&mut TcpStream::connect(server.address()).await.unwrap()).await;
}

/// The timer of a connection from `from` to `to` in the kernel (proc(5), /proc/net/tcp). 2 is the keepalive timer.
fn timer(from: SocketAddr, to: SocketAddr) -> Option<String> {
    let hex = |address: SocketAddr| format!("0100007F:{:04X}", address.port());
    let table = std::fs::read_to_string("/proc/self/net/tcp").unwrap();
    let mut lines = table.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    let line = lines.find(|words| words[1] == hex(from) && words[2] == hex(to))?;
    line[5].split(':').next().map(str::to_owned)
}

/// This applies to all protocols. On a watch over HTTP/1.1, nothing else would detect a lost client.
#[tokio::test]
async fn connections_use_keepalive_probes() {
    let server = server(with_long_timeouts()).await;
    let client = server.dial("client", &[ALPN_HTTP1]).await;
    let address = client.get_ref().0.local_addr().unwrap();
    until(|| timer(server.address(), address).as_deref() == Some("02")).await;
}

#[tokio::test]
async fn a_connection_without_a_request_is_closed() {
    let server = server(ClientPortConfig { head_timeout: SHORT, ..with_long_timeouts() }).await;
    for alpn in [ALPN_H2, ALPN_HTTP1] {
        closed(&mut server.dial("client", &[alpn]).await).await;
        let mut halfway = server.dial("client", &[alpn]).await;
        let head: &[u8] = if alpn == ALPN_H2 { b"PRI * HTTP/2.0\r\n" } else { b"POST / HTTP/1.1\r\nho" };
        halfway.write_all(head).await.unwrap();
        closed(&mut halfway).await;
    }
}

#[tokio::test]
async fn an_idle_connection_is_closed_and_a_used_one_is_not() {
    let server =
        server(ClientPortConfig { head_timeout: 5 * SHORT, idle_timeout: SHORT, ..with_long_timeouts() })
            .await;
    let request = "POST /raftmap.v1.Map/Get HTTP/1.1\r\nhost: x\r\ncontent-length: 2\r\n";
    for further in ["", "POST / HTTP/1.1\r\nho"] {
        let mut idle = server.dial("client", &[ALPN_HTTP1]).await;
        let sent = format!("{request}content-type: application/json\r\n\r\n{{}}{further}");
        idle.write_all(sent.as_bytes()).await.unwrap();
        closed(&mut idle).await;
    }

    server.node.hold();
    let stream = server.dial("client", &[ALPN_HTTP1]).await;
    let (mut http1, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.unwrap();
    tokio::spawn(connection);
    let waiting = http1.send_request(read());
    let others = async {
        until(|| server.node.waiting() == 1).await;
        // Waiting for idle connections to be closed shows that the timeouts have passed for the busy one, too.
        for _ in 0..4 {
            closed(&mut server.dial("client", &[ALPN_H2]).await).await;
        }
        server.node.release();
    };
    let (response, ()) = soon(async { tokio::join!(waiting, others) }).await;
    let response = response.unwrap();
    assert_eq!((response.status().as_u16(), response.headers().get("connection")), (200, None));
}

/// Load balancers keep connections open for later requests.
#[tokio::test]
async fn a_connection_waits_for_its_next_request_longer_than_for_its_first() {
    let server =
        server(ClientPortConfig { head_timeout: Duration::from_secs(1), ..with_long_timeouts() }).await;
    let stream = server.dial("client", &[ALPN_HTTP1]).await;
    let (mut http1, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.unwrap();
    tokio::spawn(connection);
    let first = soon(http1.send_request(read())).await.unwrap();
    assert_eq!(first.status(), 200);
    soon(first.into_body().collect()).await.unwrap();
    // A later connection is closed because its first request did not arrive in time.
    closed(&mut server.dial("client", &[ALPN_HTTP1]).await).await;
    soon(http1.ready()).await.unwrap();
    assert_eq!(soon(http1.send_request(read())).await.unwrap().status(), 200);
}

fn read() -> Request<Full<Bytes>> {
    Request::post("/raftmap.v1.Map/Get")
        .header("host", "localhost")
        .header("content-type", "application/json")
        .body(Full::new(bytes(r#"{"keys":["YQ=="]}"#)))
        .unwrap()
}

#[tokio::test]
async fn connections_beyond_the_limit_are_refused_and_others_continue() {
    let server = server(ClientPortConfig { connections_max: 2, ..with_long_timeouts() }).await;
    let map = server.map().await;
    soon(map.put(put("a", "1"))).await.unwrap();
    let second = server.dial("client", &[ALPN_H2]).await;
    closed(&mut TcpStream::connect(server.address()).await.unwrap()).await;
    soon(map.put(put("a", "2"))).await.unwrap();
    let refused = soon(server.map().await.put(put("a", "3"))).await.unwrap_err();
    assert_eq!(code(&refused), Code::OVERLOADED);
    let reason = failure(&refused);
    assert!(reason.reason.contains("too many connections") && reason.limit == 2, "{reason:?}");

    drop(second);
    let tls = server.certificates.credentials("client").dialler().unwrap();
    soon(async {
        loop {
            let clients = server.clients_with(tls.clone(), Protocol::Grpc).await;
            if let Ok(clients) = clients
                && clients.map.put(put("a", "3")).await.is_ok()
            {
                break;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
    .await;
}

#[tokio::test]
#[ignore = "needs time: a real timeout"]
async fn unfinished_handshakes_do_not_block_clients() {
    let server = server(ClientPortConfig { handshakes_max: 1, ..with_long_timeouts() }).await;
    let map = server.map().await;
    let first = TcpStream::connect(server.address()).await.unwrap();
    closed(&mut TcpStream::connect(server.address()).await.unwrap()).await;
    soon(map.put(put("a", "1"))).await.unwrap();
    drop(first);
    soon(async {
        let tls = server.certificates.credentials("client").dialler().unwrap();
        while server.clients_with(tls.clone(), Protocol::Grpc).await.is_err() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
    .await;
}

#[tokio::test]
async fn a_request_head_that_is_too_long_is_refused() {
    let server = server(ClientPortConfig { head_bytes_max: 8 << 10, ..with_long_timeouts() }).await;
    let request = |length| {
        let mut request = read();
        request.headers_mut().insert("x-long", "x".repeat(length).parse().unwrap());
        request
    };
    assert_eq!(server.http1(request(1000)).await.0, 200);
    assert_eq!(server.http1(request(20_000)).await.0, 431);

    let stream = server.dial("client", &[ALPN_H2]).await;
    let executor = hyper_util::rt::TokioExecutor::new();
    let (mut sender, connection) =
        hyper::client::conn::http2::handshake(executor, TokioIo::new(stream)).await.unwrap();
    tokio::spawn(connection);
    let mut long = request(20_000);
    *long.uri_mut() = format!("https://{}/raftmap.v1.Map/Get", server.address()).parse().unwrap();
    let refused = soon(sender.send_request(long)).await;
    assert!(refused.map_or(true, |response| response.status() == 431));
    soon(server.map().await.get(get(&["a"]))).await.unwrap();
}

/// Graceful shutdown: running requests finish, and no new ones start.
#[tokio::test]
async fn running_requests_finish_during_shutdown() {
    let server = server(with_long_timeouts()).await;
    let map = server.map().await;
    soon(map.put(put("a", "1"))).await.unwrap();
    let stream = server.dial("client", &[ALPN_HTTP1]).await;
    let (mut http1, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.unwrap();
    tokio::spawn(connection);
    let idle = server.map().await;
    soon(idle.get(get(&["a"]))).await.unwrap();

    server.node.hold();
    let first = tokio::spawn({
        let map = map.clone();
        async move { map.get(get(&["a"])).await.map(|response| response.into_owned()) }
    });
    let second = tokio::spawn(async move {
        let response = http1.send_request(read()).await.unwrap();
        response.into_body().collect().await.unwrap().to_bytes()
    });
    let node = std::sync::Arc::clone(&server.node);
    until(|| node.waiting() == 2).await;

    let address = server.address();
    let closing = tokio::spawn(server.port.close());
    soon(async {
        while TcpStream::connect(address).await.is_ok() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
    .await;
    assert!(!closing.is_finished());
    node.release();
    assert_eq!(soon(first).await.unwrap().unwrap().results.len(), 1);
    assert!(String::from_utf8_lossy(&soon(second).await.unwrap()).contains("MQ=="));
    soon(closing).await.unwrap();
}

#[tokio::test]
async fn shutdown_does_not_wait_beyond_its_timeout() {
    let server = server(ClientPortConfig { drain_timeout: SHORT, ..with_long_timeouts() }).await;
    let map = server.map().await;
    server.node.hold();
    let stuck = tokio::spawn(async move { map.get(get(&["a"])).await.map(|_| ()) });
    let node = std::sync::Arc::clone(&server.node);
    until(|| node.waiting() == 1).await;
    soon(server.port.close()).await;
    soon(stuck).await.unwrap().unwrap_err();
    until(|| node.waiting() == 0).await;
}

#[tokio::test]
async fn requests_fail_at_their_deadline() {
    let server = server(ClientPortConfig { request_timeout: SHORT, ..with_long_timeouts() }).await;
    server.node.hold();
    let late = soon(server.map().await.put(put("a", "1"))).await.unwrap_err();
    assert_eq!(code(&late), Code::DEADLINE);
}
