//! Creates the data directories of new servers.

use std::io;
use std::path::Path;

use raftmap_log::{
    Identity, IdentityError, InitError, Log, LogOptions, RealDisk, RestoredFrom, ServerAddresses,
};
use raftmap_raft::NodeId;

use crate::access::tls::identity::{ClusterName, cluster_id};
use crate::random::random_u64;

/// Why a data directory cannot be created.
#[derive(Debug, thiserror::Error)]
pub enum InitFailure {
    /// The identity or the members are invalid.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The directory cannot be created.
    #[error(transparent)]
    Init(#[from] InitError),
    /// The server is not among the initial members.
    #[error("server {0} is not among the initial members: list it with its addresses, too")]
    NotAMember(u64),
    /// The operating system provides no random numbers.
    #[error("cannot read random numbers: {0}")]
    Random(io::Error),
}

/// Creates the data directory of a server that joins an existing cluster. `initial_members` are those of that
/// cluster, `restored_from` is the backup it was created from, if any, and `contacts` are some of its current servers.
/// The server takes part once it is added as a member: [`crate::api::MembersChange::Add`].
///
/// # Errors
/// Fails if the directory is not empty, or if the arguments are invalid.
pub fn init_joining(
    data_dir: &Path,
    cluster: &ClusterName,
    own: ServerAddresses,
    initial_members: Vec<ServerAddresses>,
    restored_from: Option<RestoredFrom>,
    contacts: Vec<ServerAddresses>,
) -> Result<Identity, InitFailure> {
    let incarnation = random_u64().map_err(InitFailure::Random)?;
    let joining = Identity::joining(cluster_id(cluster), incarnation, own, initial_members, contacts)?;
    let identity = restored_from.into_iter().fold(joining, Identity::restored);
    Log::init(&RealDisk, data_dir, &identity, &LogOptions::default())?;
    Ok(identity)
}

/// Creates the data directory of server `node` for a new cluster with the initial members `members`. All servers must
/// get the same list.
///
/// # Errors
/// Fails if the directory is not empty, or if the arguments are invalid.
pub fn init(
    data_dir: &Path,
    cluster: &ClusterName,
    node: NodeId,
    members: Vec<ServerAddresses>,
) -> Result<Identity, InitFailure> {
    let identity = initial_identity(cluster, node, members)?;
    Log::init(&RealDisk, data_dir, &identity, &LogOptions::default())?;
    Ok(identity)
}

/// Creates the identity of server `node` of a new cluster with the initial members `members`.
///
/// # Errors
/// Fails if the arguments are invalid, or if the operating system provides no random numbers.
pub(crate) fn initial_identity(
    cluster: &ClusterName,
    node: NodeId,
    members: Vec<ServerAddresses>,
) -> Result<Identity, InitFailure> {
    if !members.iter().any(|member| member.node == node) {
        return Err(InitFailure::NotAMember(node.0));
    }
    let incarnation = random_u64().map_err(InitFailure::Random)?;
    Ok(Identity::new(cluster_id(cluster), node, incarnation, members)?)
}
