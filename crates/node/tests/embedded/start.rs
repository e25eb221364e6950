//! Starts a cluster in this process. The tests of other crates include this file.

use std::path::Path;
use std::time::Duration;

use raftmap_node::node::{self, NodeId, ServerAddresses};
use raftmap_node::{Node, NodeConfig, free_loopback_addresses};

/// The nodes of a new cluster, which may not have a leader yet.
pub(crate) async fn start_nodes(folder: &Path, count: usize, change: impl Fn(&mut NodeConfig)) -> Vec<Node> {
    let ports = free_loopback_addresses(count).unwrap();
    let member = |at: usize| ServerAddresses {
        node: NodeId(at as u64 + 1),
        peer_address: ports[at].to_string(),
        client_address: ports[at].to_string(),
    };
    let members: Vec<_> = (0..count).map(member).collect();
    let mut nodes = Vec::new();
    for (member, port) in members.iter().zip(&ports) {
        let data_dir = folder.join(member.node.to_string());
        node::init(&data_dir, &"embedded".parse().unwrap(), member.node, members.clone()).unwrap();
        let mut config = NodeConfig::new(data_dir, *port, None);
        // A busy machine must not change the leader. The first election does not wait for this.
        config.election_timeout = Duration::from_secs(10);
        change(&mut config);
        nodes.push(Node::start(config).await.unwrap());
    }
    nodes
}
