//! Health checks, as load balancers make them.

use buffa::Message as _;
use connectrpc::client::ServerStream;
use connectrpc::{ErrorCode, Protocol};
use raftmap_node::front::ClientPortConfig;
use raftmap_proto::health::health_check_response::ServingStatus;
use raftmap_proto::health::{HealthCheckRequest, HealthCheckResponse, HealthClient};
use raftmap_proto::v1::failure::Code;
use raftmap_state::validate::RequestLimits;

use crate::support::{
    Certificates, Connection, TEST_TIMEOUT, TestServer, code, failure, get, put, soon, until,
};

type Client = HealthClient<Connection>;

fn request_for(service: &str) -> HealthCheckRequest {
    HealthCheckRequest { service: service.to_owned() }
}

async fn health(server: &TestServer, protocol: Protocol) -> Client {
    server.clients("client", protocol).await.health
}

async fn check(client: &Client, service: &str) -> Option<ServingStatus> {
    soon(client.check(request_for(service))).await.unwrap().into_owned().status.as_known()
}

/// A stream with the health of the server.
struct Watch(ServerStream<Body, <HealthCheckResponse as connectrpc::HasMessageView>::View<'static>>);

type Body = <Connection as connectrpc::client::ClientTransport>::ResponseBody;

impl Watch {
    async fn open(client: &Client, service: &str) -> Self {
        Self(soon(client.watch(request_for(service))).await.unwrap())
    }

    /// The next status; `None` if the stream has ended.
    async fn next(&mut self) -> Option<ServingStatus> {
        let message = soon(self.0.message()).await.unwrap();
        message.map(|message| message.to_owned_message().status.as_known().unwrap())
    }
}

#[tokio::test]
async fn a_check_returns_whether_the_server_accepts_requests() {
    let server = TestServer::open().await;
    for protocol in [Protocol::Grpc, Protocol::Connect] {
        let client = health(&server, protocol).await;
        for (ready, status) in [(true, ServingStatus::SERVING), (false, ServingStatus::NOT_SERVING)] {
            server.node.ready.send_replace(ready);
            for service in ["", "raftmap.v1.Map", "raftmap.v1.Cluster"] {
                assert_eq!(check(&client, service).await, Some(status), "{service:?}");
            }
            let unknown = soon(client.check(request_for("raftmap.v1.Queue"))).await.unwrap_err();
            assert_eq!(unknown.code, ErrorCode::NotFound);
            assert_eq!(failure(&unknown).reason, "unknown service \"raftmap.v1.Queue\"");
        }
    }
}

#[tokio::test]
async fn a_watch_returns_the_status_and_each_change() {
    let server = TestServer::open().await;
    for protocol in [Protocol::Grpc, Protocol::Connect] {
        server.node.ready.send_replace(true);
        let client = health(&server, protocol).await;
        let mut watches = [Watch::open(&client, "").await, Watch::open(&client, "raftmap.v1.Map").await];
        for (ready, status) in [
            (true, ServingStatus::SERVING),
            (false, ServingStatus::NOT_SERVING),
            (true, ServingStatus::SERVING),
        ] {
            server.node.ready.send_replace(ready);
            for watch in &mut watches {
                assert_eq!(watch.next().await, Some(status));
            }
        }
        server.node.ready.send_replace(false);
        assert_eq!(Watch::open(&client, "").await.next().await, Some(ServingStatus::NOT_SERVING));
    }
}

/// The health protocol requires that the stream stays open, since the service may be added later.
#[tokio::test]
async fn a_watch_of_an_unknown_service_stays_open() {
    let server = TestServer::open().await;
    let client = health(&server, Protocol::Grpc).await;
    let mut watch = Watch::open(&client, "raftmap.v1.Queue").await;
    assert_eq!(watch.next().await, Some(ServingStatus::SERVICE_UNKNOWN));
    server.node.ready.send_replace(false);
    let mut other = Watch::open(&client, "").await;
    assert_eq!(other.next().await, Some(ServingStatus::NOT_SERVING));
    let closing = tokio::spawn(server.port.close());
    assert_eq!(watch.next().await, None, "no status until the server stops");
    soon(closing).await.unwrap();
}

#[tokio::test]
async fn a_stopping_server_reports_it_before_its_streams_end() {
    let server = TestServer::open().await;
    let client = health(&server, Protocol::Grpc).await;
    let mut watch = Watch::open(&client, "").await;
    assert_eq!(watch.next().await, Some(ServingStatus::SERVING));
    let closing = tokio::spawn(server.port.close());
    assert_eq!(watch.next().await, Some(ServingStatus::NOT_SERVING));
    assert_eq!(watch.next().await, None);
    soon(closing).await.unwrap();
}

/// A client sends no requests to a server whose health watch fails.
#[tokio::test]
async fn load_balancers_can_watch_without_authentication() {
    let server = TestServer::open().await;
    let client = health(&server, Protocol::Grpc).await;
    let mut watches = Vec::new();
    for number in 0..100 {
        let mut watch = Watch::open(&client, "").await;
        assert_eq!(watch.next().await, Some(ServingStatus::SERVING), "{number}");
        watches.push(watch);
    }
}

/// Only UNIMPLEMENTED tells clients that there are no health checks, so that they continue to use the server.
#[tokio::test]
async fn a_watch_beyond_the_limit_fails_as_unimplemented() {
    let config = ClientPortConfig { watches_max: 2, ..Default::default() };
    let server = TestServer::with(config, RequestLimits::default()).await;
    let client = health(&server, Protocol::Grpc).await;
    let (mut first, mut second) = (Watch::open(&client, "").await, Watch::open(&client, "nothing").await);
    assert!(first.next().await.is_some() && second.next().await.is_some());
    let mut refused = soon(client.watch(request_for(""))).await.unwrap();
    let error = soon(refused.message()).await.map(|_| ()).unwrap_err();
    assert_eq!((error.code, code(&error)), (ErrorCode::Unimplemented, Code::UNSUPPORTED));
    assert_eq!(failure(&error).limit, 2);
    assert_eq!(check(&client, "").await, Some(ServingStatus::SERVING), "checks continue");
    drop(second);
    soon(async {
        while soon(client.watch(request_for(""))).await.unwrap().message().await.is_err() {
            tokio::time::sleep(std::time::Duration::from_millis(5)).await;
        }
    })
    .await;
}

#[tokio::test]
async fn an_overloaded_server_still_responds_to_health_checks() {
    const PREFIX_BYTES: usize = 5;
    let request = put("a", &"v".repeat(100_000));
    let held_bytes_max = request.encode_to_vec().len() + PREFIX_BYTES;
    let config = ClientPortConfig { held_bytes_max, request_timeout: TEST_TIMEOUT, ..Default::default() };
    let server = TestServer::with(config, RequestLimits::default()).await;
    server.node.hold();
    let map = server.map().await;
    let waiting = tokio::spawn(async move { map.put(request).await.map(|_| ()) });
    until(|| server.node.waiting() == 1).await;
    let refused = soon(server.map().await.get(get(&["a"]))).await.map(|_| ()).unwrap_err();
    assert_eq!(code(&refused), Code::OVERLOADED);
    let client = health(&server, Protocol::Grpc).await;
    assert_eq!(check(&client, "").await, Some(ServingStatus::SERVING));
    waiting.abort();
}

/// A load balancer may have a certificate from the same CA for another cluster, or none at all.
#[tokio::test]
async fn health_checks_only_need_a_successful_handshake() {
    let server = TestServer::open().await;
    let other_cluster = Certificates::signed_by_the_same_authority(&server.certificates, "theirs");
    let tls = other_cluster.credentials("client").dialler().unwrap();
    let clients = server.clients_with(tls, Protocol::Grpc).await.unwrap();
    assert_eq!(check(&clients.health, "").await, Some(ServingStatus::SERVING));
    let refused = soon(clients.map.get(get(&["a"]))).await.map(|_| ()).unwrap_err();
    assert_eq!(code(&refused), Code::DENIED);
    let anonymous =
        server.clients_with(server.certificates.without_certificate(), Protocol::Grpc).await.unwrap();
    assert_eq!(check(&anonymous.health, "").await, Some(ServingStatus::SERVING));
    let refused = soon(anonymous.map.get(get(&["a"]))).await.map(|_| ()).unwrap_err();
    assert_eq!(code(&refused), Code::UNAUTHENTICATED);
}

/// A request contains only a name. Larger ones are refused, so that open streams need hardly any memory.
#[tokio::test]
async fn a_request_that_is_too_large_is_refused() {
    let server = TestServer::open().await;
    let client = health(&server, Protocol::Grpc).await;
    let large = request_for(&"x".repeat(8 << 10));
    let error = soon(client.check(large.clone())).await.map(|_| ()).unwrap_err();
    assert_eq!((code(&error), failure(&error).limit), (Code::TOO_LARGE, 4 << 10));
    let mut stream = soon(client.watch(large)).await.unwrap();
    let error = soon(stream.message()).await.map(|_| ()).unwrap_err();
    assert_eq!(code(&error), Code::TOO_LARGE);
    soon(server.map().await.put(put("a", "1"))).await.unwrap();
}
