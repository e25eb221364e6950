//! The reasons why a server is not ready.

use raftmap_raft::NodeId;

use crate::cluster::formation::FormationWait;
use crate::disks::stalls::Stall;
use crate::failure::Reason;
use crate::state::history::HistoryConflict;

/// Why a server cannot serve requests.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unready {
    /// The server does not belong to a cluster yet.
    #[error("{0}")]
    New(FormationWait),
    /// Requests would fail for this reason.
    #[error("{0}")]
    Fails(Reason),
    /// The cluster has just formed, or has data of an old version. An old leader waits for absent members.
    #[error("the cluster has not reached feature level {0} yet; if its leader is older, upgrade that, too")]
    Forming(u8),
    /// The server has not reached the state that it had before its start.
    #[error("this server has restarted, and is applying its log again")]
    Recovering,
    #[error("{}", Reason::Stalled(*.0))]
    Stalled(Stall),
    /// The server is a follower that lags by seconds, or has not caught up since it found its leader.
    #[error("{}", Reason::Lags)]
    Behind,
    /// No server serves until the new leader has applied the entries of earlier terms.
    #[error("a new leader was elected, and this server is still applying older entries")]
    Backlog,
    /// The server has no leader, but a connected server has one.
    #[error("this server cannot reach the leader, but server {peer} can: use another server")]
    CutOff { peer: NodeId },
    #[error("{0}")]
    Conflict(HistoryConflict),
}
