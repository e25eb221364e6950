//! The plan of a local cluster.

use std::ffi::OsString;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use raftmap_log::ServerAddresses;
use raftmap_raft::NodeId;

use raftmap_node::free_loopback_addresses;
use raftmap_node::tls::identity::ClusterName;

/// The settings of a cluster that is not created yet. All of them can be changed.
#[derive(Clone, Debug)]
pub struct LocalPlan {
    /// The `raftmap` binary.
    pub program: PathBuf,
    /// The folder for all files. It is created if necessary.
    pub folder: PathBuf,
    /// The cluster's name.
    pub cluster: ClusterName,
    /// The servers.
    pub members: Vec<LocalMember>,
    /// Further arguments of every `serve`.
    pub serve_arguments: Vec<OsString>,
}

/// One server of a plan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalMember {
    /// Its ID.
    pub id: NodeId,
    /// The address on which it listens for other servers.
    pub peer_listen: SocketAddr,
    /// The address on which it listens for clients.
    pub client_listen: SocketAddr,
    /// The address for metrics and health checks.
    pub metrics_listen: SocketAddr,
    /// The address that other servers use (`host:port`): the one it listens on, unless a test inserts a proxy.
    pub peer_address: String,
    /// The address that clients use (`host:port`): the one it listens on, unless a test inserts a proxy.
    pub client_address: String,
}

impl LocalMember {
    /// A server with three addresses: for other servers, for clients, and for metrics.
    pub(crate) fn at(id: NodeId, addresses: &[SocketAddr]) -> Self {
        let [peer_listen, client_listen, metrics_listen] = addresses[..] else {
            unreachable!("each server gets three addresses")
        };
        Self {
            id,
            peer_listen,
            client_listen,
            metrics_listen,
            peer_address: peer_listen.to_string(),
            client_address: client_listen.to_string(),
        }
    }
}

impl LocalPlan {
    /// Plans servers 1 to `servers` on free ports of 127.0.0.1.
    ///
    /// # Errors
    /// Fails if there are not enough free ports.
    pub fn new(program: impl Into<PathBuf>, folder: impl Into<PathBuf>, servers: u8) -> io::Result<Self> {
        let addresses = free_loopback_addresses(3 * usize::from(servers))?;
        let members = (1..).zip(addresses.as_chunks::<3>().0).map(|(id, at)| LocalMember::at(NodeId(id), at));
        Ok(Self {
            program: program.into(),
            folder: folder.into(),
            cluster: "local".parse().expect("the name is valid"),
            members: members.collect(),
            serve_arguments: Vec::new(),
        })
    }

    /// The initial members for all data directories.
    pub fn founding_members(&self) -> Vec<ServerAddresses> {
        let member = |member: &LocalMember| ServerAddresses {
            node: member.id,
            peer_address: member.peer_address.clone(),
            client_address: member.client_address.clone(),
        };
        self.members.iter().map(member).collect()
    }
}

/// The host names and IP addresses for the certificates of these servers.
pub(crate) fn names_of<'a>(members: impl IntoIterator<Item = &'a LocalMember>) -> Vec<String> {
    let mut names = ["127.0.0.1", "localhost"].map(str::to_owned).to_vec();
    names.extend(members.into_iter().map(|member| member.client_listen.ip().to_string()));
    names.sort();
    names.dedup();
    names
}

/// The folder for the files of a server.
pub(crate) fn server_folder(folder: &Path, id: NodeId) -> PathBuf {
    folder.join(format!("server-{id}"))
}
