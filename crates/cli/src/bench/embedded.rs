//! Servers in this process that are called directly, as by a program that embeds them.

use std::time::{Duration, Instant};

use bytes::Bytes;
use raftmap_local_cluster::LocalCluster;
use raftmap_node::api::{Call, GetValueInput, ProposeValueInput, ReadOptions};
use raftmap_node::tls::config::TlsFiles;
use raftmap_node::{Node, NodeConfig, ReadAndWrite};
use raftmap_proto::v1;
use raftmap_state::{Get, Put, PutEntry};

use super::super::exit::Failure;

/// How long a request may take.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// How long electing the first leader may take.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(10);

pub(super) struct Nodes {
    nodes: Vec<Node>,
    /// The index of the leader.
    leader: usize,
}

impl Nodes {
    pub(super) fn leader(&self) -> &Node {
        &self.nodes[self.leader]
    }

    /// Shuts down the leader last, which avoids elections.
    pub(super) async fn shut_down(mut self) {
        let last = self.nodes.swap_remove(self.leader);
        for node in self.nodes.iter().chain([&last]) {
            node.shut_down(REQUEST_TIMEOUT).await;
        }
    }
}

fn failed(error: &dyn std::fmt::Display) -> Failure {
    Failure::Failed(format!("cannot start a node: {error}"))
}

/// Starts the nodes of `cluster` in this process, and waits for a leader.
pub(super) async fn start(cluster: &LocalCluster) -> Result<Nodes, Failure> {
    let mut nodes = Vec::new();
    for member in &cluster.plan().members {
        let file = |name: &str| cluster.certs_dir().join(name);
        let tls = TlsFiles {
            ca: file("ca.pem"),
            certificate: file(&format!("node-{}.pem", member.id)),
            key: file(&format!("node-{}.key", member.id)),
        };
        let config = NodeConfig::new(cluster.data_dir(member.id), member.peer_listen, Some(tls));
        nodes.push(Node::start(config).await.map_err(|error| failed(&error))?);
    }
    let deadline = Instant::now() + ELECTION_TIMEOUT;
    while Instant::now() < deadline {
        for (leader, node) in nodes.iter().enumerate() {
            let status = node.status(call()).await.map_err(|failure| failed(&failure.reason))?;
            let leads = |member: &v1::MemberStatus| member.state == v1::member_status::State::LEADER;
            if status.members.iter().any(|member| member.id == status.answered_by && leads(member)) {
                return Ok(Nodes { nodes, leader });
            }
        }
        tokio::time::sleep(POLL).await;
    }
    Err(failed(&"no leader"))
}

/// The context of a request, which is not retried.
fn call() -> Call {
    Call { request_id: String::new(), deadline: Instant::now() + REQUEST_TIMEOUT, trace: None }
}

pub(super) async fn put_many(node: &Node, entries: Vec<(Bytes, Bytes)>) -> Result<(), String> {
    let entries = entries.into_iter().map(|(key, value)| PutEntry { key, value, ttl_ms: None }).collect();
    let put = Put { entries, return_previous: false };
    let input = ProposeValueInput { put, session: None, call: call() };
    node.propose_value(input).await.map(drop).map_err(|failure| failure.reason)
}

pub(super) async fn get(node: &Node, key: Bytes) -> Result<(), String> {
    let input = GetValueInput { get: Get { keys: vec![key] }, options: ReadOptions::default(), call: call() };
    node.get_value(input).await.map(drop).map_err(|failure| failure.reason)
}
