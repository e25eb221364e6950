//! Creates the files of a planned cluster.

use std::fs;

use super::error::LocalClusterError;
use super::plan::{LocalPlan, names_of, server_folder};
use super::{CLIENT, LocalCluster, OPERATOR};
use raftmap_node::node;
use raftmap_node::tls::certs::{Authority, LIFETIME};
use raftmap_node::tls::identity::Role;

impl LocalPlan {
    /// Creates the certificates and data directories of the planned cluster. Starts no server.
    ///
    /// # Errors
    /// Fails if a file cannot be created, or exists already.
    pub fn create(self) -> Result<LocalCluster, LocalClusterError> {
        let certs = self.folder.join("certs");
        let authority = Authority::open_or_create(&certs, self.cluster.clone())?;
        let addresses = names_of(&self.members);
        for role in [Role::Client(CLIENT.to_owned()), Role::Operator(OPERATOR.to_owned())] {
            authority.issue_to(&certs, &role, &[], LIFETIME)?;
        }
        let initial_members = self.founding_members();
        for member in &self.members {
            authority.issue_to(&certs, &Role::Node(member.id), &addresses, LIFETIME)?;
            let folder = server_folder(&self.folder, member.id);
            fs::create_dir_all(&folder).map_err(LocalClusterError::io("create", &folder))?;
            node::init(&folder.join("data"), &self.cluster, member.id, initial_members.clone())?;
        }
        Ok(LocalCluster::new(self))
    }
}
