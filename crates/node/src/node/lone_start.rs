//! The first start of a server that is the only initial member.
//!
//! It cannot tell whether it is new, or has lost its disk after the cluster has grown, and it knows nobody to ask. But
//! the other members of such a cluster keep dialing its address. So it listens for them before it forms a cluster.

use std::path::Path;

use raftmap_raft::NodeId;
use tokio::time::timeout;

use super::{NodeConfig, Shared, StartFailure};
use crate::runtime::{NodeError, fence_lost};

/// Fails, and fences the data directory, if a running cluster expects a member at this server's address.
///
/// The replica must not run yet. The log then stays empty, and a start that is interrupted listens again.
pub(super) async fn listen_for_peers(config: &NodeConfig, shared: &Shared) -> Result<(), StartFailure> {
    if config.lone_start_wait.is_zero() {
        return Ok(());
    }
    tracing::info!("this server is new and the only member: listening for the servers of an earlier cluster");
    let presence = shared.addresses.presence();
    let Ok(peer) = timeout(config.lone_start_wait, presence.expected_by()).await else { return Ok(()) };
    let reason = advice(peer, &config.data_dir, shared.identity.has_etcd_trust());
    fence_lost(&config.data_dir, &reason);
    shared.peers.cut();
    Err(NodeError::Expelled(reason).into())
}

fn advice(peer: NodeId, data_dir: &Path, is_etcd: bool) -> String {
    let (peer, remedy) = match is_etcd {
        true => (
            format!("member {:x}", peer.0),
            "run `etcdctl member remove` and `etcdctl member add` for this member, and start it with an empty data \
             directory and --initial-cluster-state existing"
                .to_owned(),
        ),
        false => (
            format!("server {peer}"),
            format!(
                "empty {}, list all servers of the cluster as members, and start again: it then logs the next step",
                data_dir.display()
            ),
        ),
    };
    format!(
        "it has no data, but {peer} of a running cluster expects a member at this address. If the disk is not mounted, \
         mount it and restart. If the disk is lost, {remedy} (docs/recover.md, \"A lost disk\")"
    )
}
