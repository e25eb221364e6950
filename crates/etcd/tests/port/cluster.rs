//! Embedded nodes with etcd ports.

use std::sync::Arc;

use raftmap_etcd::EtcdPort;
use raftmap_node::front::{Admission, ClientPortConfig, Security};
use raftmap_node::users::{Token, Users};
use raftmap_node::{Node, NodeConfig, ReadAndWrite};
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::sync::watch;

use crate::client::Etcd;
use crate::start::start_nodes;
use crate::support::{TEST_TIMEOUT, until};

/// Opens a further port, at which the user of the returned token is an admin.
pub(crate) async fn open_port_for_admin(node: &Node, config: ClientPortConfig) -> (EtcdPort, Token) {
    let token = Token::generate("ann").unwrap();
    let users = format!("[roles.r]\nadmin = true\n[users.ann]\nroles = ['r']\ntokens = ['{}']", token.hash());
    let users = watch::channel(Arc::new(Users::parse(&users).unwrap())).1;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let admission = Admission::Users { cluster: None, users };
    (EtcdPort::open(listener, Security::Plaintext, admission, config, node).unwrap(), token)
}

/// Nodes that are ready, and a client of each. The leader comes first.
pub(crate) struct Cluster {
    pub(crate) clients: Vec<Etcd>,
    _ports: Vec<EtcdPort>,
    pub(crate) nodes: Vec<Node>,
    _folder: TempDir,
}

impl Cluster {
    pub(crate) async fn of_three() -> Self {
        Self::start(3, |_| {}, port_config()).await
    }

    async fn start(count: usize, change: impl Fn(&mut NodeConfig), config: ClientPortConfig) -> Self {
        let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        let mut nodes = start_nodes(folder.path(), count, change).await;
        let is_ready = |node: &Node| *node.readiness().borrow();
        until("all nodes to be ready", async || nodes.iter().all(is_ready).then_some(())).await;
        nodes.sort_by_cached_key(|node| *node.leader().borrow() != Some(node.identity().node()));
        let (mut ports, mut clients) = (Vec::new(), Vec::new());
        for node in &nodes {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let port =
                EtcdPort::open(listener, Security::Plaintext, Admission::Everyone, config.clone(), node)
                    .unwrap();
            clients.push(Etcd::connect_to(port.address().to_string()).await);
            ports.push(port);
        }
        Self { clients, _ports: ports, nodes, _folder: folder }
    }
}

/// No request times out on a busy machine.
pub(crate) fn port_config() -> ClientPortConfig {
    ClientPortConfig { request_timeout: TEST_TIMEOUT, ..ClientPortConfig::default() }
}

pub(crate) async fn one_server() -> (Cluster, Etcd) {
    one_server_with(|_| {}, port_config()).await
}

pub(crate) async fn one_server_with(
    change: impl Fn(&mut NodeConfig),
    config: ClientPortConfig,
) -> (Cluster, Etcd) {
    let cluster = Cluster::start(1, change, config).await;
    let etcd = cluster.clients[0].clone();
    (cluster, etcd)
}
