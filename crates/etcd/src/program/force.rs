//! `--force-new-cluster`: makes a cluster of one from the data of a survivor.
//!
//! As after a restore, the new cluster has another ID, so that it and the old members reject each other.

use std::io;
use std::path::Path;

use raftmap_node::backup::init_with_state;
use raftmap_node::stopped::Survivor;
use raftmap_raft::LogIndex;

use super::found;

/// Builds the state machine in `state`, and then the data directory `target` with it. Returns the index at which the
/// new cluster starts, or `None` if the survivor is a cluster of one at this address already, and no copy.
pub(super) fn run(
    mut survivor: Survivor,
    is_copy: bool,
    peer_address: &str,
    state: &Path,
    target: &Path,
) -> io::Result<Option<LogIndex>> {
    tracing::warn!("remove --force-new-cluster now: each start with it removes all other members");
    let id = survivor.node();
    let has_moved = survivor.addresses().is_some_and(|known| known.peer_address != peer_address);
    if survivor.members.all() == [id].into()
        && !has_moved
        && !is_copy
        && survivor.wrong.is_empty()
        && survivor.fenced().is_none()
    {
        return Ok(None);
    }
    tracing::warn!("forcing a new cluster: writes that only the other members have are lost");
    survivor.wrong.iter().for_each(|problem| tracing::warn!("{problem}"));
    let (restored, lost) = survivor.write_state(state).map_err(io::Error::other)?;
    lost.iter().for_each(|sentence| tracing::warn!("{sentence}"));
    let cluster = found::hash(&restored.digest.to_be_bytes());
    let identity = found::identity(cluster, id.0, vec![found::addresses(id.0, peer_address)]);
    init_with_state(target, &identity.map_err(io::Error::other)?.restored(restored), state)?;
    Ok(Some(restored.position.index))
}
