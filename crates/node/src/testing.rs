//! Nodes for a test, within its own process.
//!
//! ```
//! # #[tokio::main] async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let cluster = raftmap::testing::TestCluster::start(3).await?;
//! let stock: raftmap_client::Map<String, u32> = cluster.client().typed("stock");
//! stock.insert("apples", &3).await?;
//! # Ok(()) }
//! ```

use std::fmt;
use std::io;
use std::time::Duration;

use futures::future::{join_all, try_join_all};
use raftmap_client::Client;
use raftmap_client::testing::Isolation;
use tempfile::TempDir;

use crate::api::ReadAndWrite;
use crate::free_ports::free_loopback_addresses;
use crate::node::{CompactionConfig, Node, NodeConfig};
use crate::startup::OpenFailure;

const NODES_MAX: usize = 9;
const READY_TIMEOUT: Duration = Duration::from_secs(60);

/// An empty cluster without TLS, on free ports of the loopback interface. Dropping it stops its nodes, and deletes their
/// data.
///
/// While it exists, network clients on the test's runtime cannot reach other clusters.
pub struct TestCluster {
    nodes: Vec<Node>,
    endpoints: Vec<String>,
    _isolations: Vec<Isolation>,
    /// Dropped after the nodes have closed.
    _folder: TempDir,
}

impl TestCluster {
    /// Starts 1 to 9 nodes, and waits until all are ready.
    ///
    /// # Errors
    /// If there is no temporary folder or no free port, or a node cannot start.
    pub async fn start(nodes: usize) -> Result<Self, OpenFailure> {
        if !(1..=NODES_MAX).contains(&nodes) {
            return Err(OpenFailure::Setting(format!(
                "a test cluster has 1 to {NODES_MAX} nodes, not {nodes}"
            )));
        }
        let unusable =
            |error: io::Error| OpenFailure::Unusable(format!("cannot start a test cluster: {error}"));
        let folder = tempfile::Builder::new().prefix("raftmap-nodes-").tempdir().map_err(unusable)?;
        let addresses = free_loopback_addresses(2 * nodes).map_err(unusable)?;
        let (peers, clients) = addresses.split_at(nodes);
        let listed =
            (1..).zip(peers.iter().zip(clients)).map(|(id, (peer, client))| format!("{id}={peer},{client}"));
        let members = listed.collect::<Vec<_>>().join(" ");
        let open = |id: u64| {
            Node::open(folder.path().join(id.to_string()), id, &members)
                .insecure()
                .configure(for_test)
                .into_future()
        };
        let cluster = Self {
            nodes: try_join_all((1..).take(nodes).map(open)).await?,
            endpoints: clients.iter().map(ToString::to_string).collect(),
            _isolations: clients.iter().map(|address| Isolation::begin(address.port())).collect(),
            _folder: folder,
        };
        let ready = async |node: &Node| drop(node.readiness().wait_for(|is_ready| *is_ready).await);
        let _late = tokio::time::timeout(READY_TIMEOUT, join_all(cluster.nodes.iter().map(ready))).await;
        match join_all(cluster.nodes.iter().map(Node::unready_reason)).await.into_iter().flatten().next() {
            Some(reason) => Err(unusable(io::Error::other(reason))),
            None => Ok(cluster),
        }
    }

    /// The client of the first node.
    pub fn client(&self) -> Client {
        self.nodes[0].client()
    }

    /// The nodes, with the IDs from 1 on.
    pub fn nodes(&self) -> &[Node] {
        &self.nodes
    }

    /// The `HOST:PORT` of each node's client port.
    pub fn endpoints(&self) -> &[String] {
        &self.endpoints
    }
}

/// Parallel tests share a `TMPDIR`, which can be small. A segment must hold the largest entry.
pub fn for_test(config: &mut NodeConfig) {
    (config.log.segment_bytes, config.space_reserve_bytes) = (5 << 20, 16 << 20);
    config.compaction = CompactionConfig { start_bytes: 8 << 20, tail_bytes: 1 << 20, max_bytes: 0 };
    config.lone_start_wait = Duration::ZERO;
}

impl Drop for TestCluster {
    fn drop(&mut self) {
        Node::close_now(&self.nodes);
    }
}

impl fmt::Debug for TestCluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TestCluster").field("endpoints", &self.endpoints).finish_non_exhaustive()
    }
}
