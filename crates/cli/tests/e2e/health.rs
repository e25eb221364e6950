//! Health checks on the client port, while servers lose their majority or shut down.

use connectrpc::client::{ServerStream, SharedHttp2Connection};
use raftmap_local_cluster::Network;
use raftmap_proto::health::health_check_response::ServingStatus;
use raftmap_proto::health::{HealthCheckRequest, HealthCheckResponse, HealthClient};
use raftmap_raft::NodeId;

use crate::support::load::must_put;
use crate::support::{World, soon};

type Body = <SharedHttp2Connection as connectrpc::client::ClientTransport>::ResponseBody;

/// A stream with the health of a server.
struct Watch {
    server: NodeId,
    stream: ServerStream<Body, <HealthCheckResponse as connectrpc::HasMessageView>::View<'static>>,
}

impl Watch {
    async fn open(world: &World, server: NodeId) -> Self {
        let (connection, config) = world.grpc(server).await;
        let client = HealthClient::new(connection, config);
        let stream = client.watch(HealthCheckRequest::default()).await.unwrap();
        Self { server, stream }
    }

    /// The next status. `None` if the stream has ended.
    async fn next(&mut self) -> Option<ServingStatus> {
        let what = format!("server {} to report its health", self.server);
        let message = soon(&what, self.stream.message()).await.unwrap();
        message.map(|message| message.to_owned_message().status.as_known().unwrap())
    }
}

/// Isolates the leader first, and then another server.
#[tokio::test(flavor = "multi_thread")]
async fn a_server_reports_the_loss_and_the_return_of_its_majority() {
    let (world, network) = World::start_with_network().await;
    let leader = world.agree(&world.ids()).await;
    for alone in [leader, world.others(&[leader])[0]] {
        lose_the_majority(&world, &network, alone).await;
    }
}

async fn lose_the_majority(world: &World, network: &Network, alone: NodeId) {
    let mut watch = Watch::open(world, alone).await;
    assert_eq!(watch.next().await, Some(ServingStatus::SERVING));

    network.isolate(alone);
    assert_eq!(watch.next().await, Some(ServingStatus::NOT_SERVING));
    let others = world.client_among(&world.others(&[alone])).await;
    must_put(&others, "k", "the others continue").await;
    network.heal();
    assert_eq!(watch.next().await, Some(ServingStatus::SERVING));
    must_put(&world.client_among(&[alone]).await, "k", "and so does it").await;
}

/// A health watch receives the change before the connection closes, and does not delay the shutdown.
#[tokio::test(flavor = "multi_thread")]
async fn a_server_reports_its_shutdown_to_health_watches() {
    let mut world = World::start().await;
    let server = world.agree(&world.ids()).await;
    let mut watch = Watch::open(&world, server).await;
    assert_eq!(watch.next().await, Some(ServingStatus::SERVING));
    let status = world.stop(server).await.unwrap();
    assert!(status.success(), "{status}");
    assert_eq!(watch.next().await, Some(ServingStatus::NOT_SERVING));
    assert_eq!(watch.next().await, None);
}
