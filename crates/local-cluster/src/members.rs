//! Adds servers to a local cluster, and removes them.

use std::fs;
use std::io;
use std::process::Command;

use raftmap_client::{Client, MemberAddresses};
use raftmap_raft::NodeId;

use super::plan::{LocalMember, names_of, server_folder};
use super::process::without_settings;
use super::{LocalCluster, LocalClusterError, OPERATOR};
use raftmap_node::free_loopback_addresses;
use raftmap_node::tls::certs::{Authority, LIFETIME};
use raftmap_node::tls::identity::Role;

impl LocalCluster {
    /// Creates the certificates and the data directory of a new server with `raftmap init --join`. The caller must then
    /// start it, and add it as a member: [`LocalCluster::operator`], [`LocalCluster::addresses`].
    ///
    /// # Errors
    /// Fails if no server of the cluster responds, or if a file cannot be created.
    pub fn join(&mut self) -> Result<NodeId, LocalClusterError> {
        let (id, mut init) = self.prepare_join(|_| Ok(()))?;
        let output = init.output().map_err(LocalClusterError::io("run", &self.plan.program))?;
        if !output.status.success() {
            self.leave(id)?;
            let said = String::from_utf8_lossy(&output.stderr).into_owned();
            return Err(LocalClusterError::Join { id, said });
        }
        Ok(id)
    }

    /// The ID of the next new server.
    pub fn next_id(&self) -> NodeId {
        NodeId(self.last_id.0 + 1)
    }

    /// Assigns an unused ID, ports and certificates to a new server. Returns the command that creates its data
    /// directory: `raftmap init --join`. `change` can modify the server's addresses, for example to insert a proxy. If
    /// the directory is never created, call [`LocalCluster::leave`].
    ///
    /// # Errors
    /// Fails if `change` fails, or if a file cannot be created.
    pub fn prepare_join(
        &mut self,
        change: impl FnOnce(&mut LocalMember) -> io::Result<()>,
    ) -> Result<(NodeId, Command), LocalClusterError> {
        let id = self.next_id();
        self.last_id = id;
        let folder = server_folder(&self.plan.folder, id);
        let addresses =
            free_loopback_addresses(3).map_err(LocalClusterError::io("find ports for", &folder))?;
        let mut member = LocalMember::at(id, &addresses);
        change(&mut member).map_err(LocalClusterError::io("find a place for", &folder))?;
        let certs = self.certs_dir();
        let authority = Authority::open_or_create(&certs, self.plan.cluster.clone())?;
        authority.issue_to(&certs, &Role::Node(id), &names_of([&member]), LIFETIME)?;
        fs::create_dir_all(&folder).map_err(LocalClusterError::io("create", &folder))?;
        let own = format!("{id}={},{}", member.peer_address, member.client_address);
        let mut init = without_settings(&self.plan.program);
        init.args(["init", "--cluster", self.plan.cluster.as_str(), "--id", &id.to_string()]);
        init.args(["--member", &own]).arg("--data").arg(self.data_dir(id));
        init.args(["--join", &self.endpoints().join(",")]).arg("--certs").arg(certs);
        self.plan.members.push(member);
        Ok((id, init))
    }

    /// The addresses of a server, for adding it as a member.
    ///
    /// # Errors
    /// Fails if there is no such server.
    pub fn addresses(&self, id: NodeId) -> Result<MemberAddresses, LocalClusterError> {
        let member = self.member(id)?;
        Ok(MemberAddresses {
            id: id.0,
            peer_address: member.peer_address.clone(),
            client_address: member.client_address.clone(),
        })
    }

    /// Connects as an operator.
    ///
    /// # Errors
    /// Fails if no server responds.
    pub async fn operator(&self) -> Result<Client, LocalClusterError> {
        Ok(Client::connect(self.endpoints(), self.tls(OPERATOR)?).await?)
    }

    /// Forgets a stopped server that was removed from the cluster.
    ///
    /// # Errors
    /// Fails if the server is running.
    pub fn leave(&mut self, id: NodeId) -> Result<(), LocalClusterError> {
        if self.is_running(id) {
            return Err(LocalClusterError::Running(id));
        }
        self.member(id)?;
        self.plan.members.retain(|member| member.id != id);
        self.processes.remove(&id);
        Ok(())
    }
}
