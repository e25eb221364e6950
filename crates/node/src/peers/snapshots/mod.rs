//! Copies snapshots between servers. The server that needs one fetches it, over a separate connection.
//!
//! ```text
//!  the server that has the state                              the server that needs it
//!  SnapshotSource ─► cache ─► reading ─► pacer ─► HTTP/2 ════► fetch ──► install ─► DiskEngine::fresh
//!                    one view  a thread   bytes    back         a task    a thread    ingestion, syncs
//!                    per peer  that may   per sec. pressure     redials   that may
//!                              block                            resumes   block
//! ```
//!
//! Each end has one chunk in memory, in addition to the HTTP/2 flow-control window. When the connection is lost, the
//! receiver keeps the chunks that it has installed and reconnects. The sender keeps the view for a while, and resumes
//! after the last installed chunk. If a chunk is corrupted, the copy starts from the beginning.
//!
//! Snapshots are only copied between members with an open long-lived stream. If the replica has refused a peer, for
//! example because of a wiped disk, that therefore applies here too.
//!
//! Only the receiver knows that it needs a snapshot, and which chunks it has, so a transfer can outlast a leader.
//! Without a leader, a server that has lost its state can fetch from any other: every applied entry is committed.

mod fetch;
mod install;
mod pieces;
pub(super) mod rows;
mod serve;

use std::path::PathBuf;
use std::time::Duration;

use raftmap_raft::{LogIndex, NodeId};
use raftmap_state::{EngineError, SnapshotError, StateError};

pub(super) use self::fetch::Fetch;
pub(super) use self::install::Plan;
pub(super) use self::serve::serve;

/// Why fetching a snapshot failed. Its directory is removed.
#[derive(Debug, thiserror::Error)]
pub enum FetchError {
    /// The server is not a known member.
    #[error("server {0} is not a member of this cluster")]
    Unknown(NodeId),
    /// One of the two servers refused the other.
    #[error("refused: {0}")]
    Refused(String),
    /// The other server has no valid state.
    #[error("server {0} has no valid data to send")]
    NoState(NodeId),
    /// The other server's state is too old.
    #[error("server {from} has applied only index {applied}, but index {at_least} is needed")]
    Behind {
        /// The other server.
        from: NodeId,
        /// The index that it has applied.
        applied: LogIndex,
        /// The required index.
        at_least: LogIndex,
    },
    /// No new data arrived for too long, despite reconnects.
    #[error("server {from} sent nothing of the snapshot for {within:?}; last error: {last}")]
    Silent {
        /// The other server.
        from: NodeId,
        /// For how long; see [`super::PeerLimits::snapshot_silence_max`].
        within: Duration,
        /// The error of the last attempt.
        last: String,
    },
    /// The copy was started too often without being completed.
    #[error("fetching a snapshot from server {from} failed {times} times; last error: {last}")]
    Restarted {
        /// The other server.
        from: NodeId,
        /// The number of attempts.
        times: u32,
        /// The error of the last attempt.
        last: String,
    },
    /// The directory exists already. It is left unchanged.
    #[error("{0} exists already")]
    Exists(PathBuf),
    /// This server's own disk failed. The node stops, unless the disk is only full, or file descriptors are lacking.
    #[error(transparent)]
    Engine(#[from] EngineError),
    /// An invariant is violated. The node stops.
    #[error("internal error during the installation of a snapshot, please report it: {0}")]
    Panicked(String),
    /// This server stops.
    #[error("this server stops")]
    Stopped,
    /// The snapshot is not needed any more.
    #[error("the copy was cancelled")]
    Cancelled,
}

impl FetchError {
    /// Whether this server itself has failed and must stop.
    pub fn ends_node(&self) -> bool {
        matches!(self, Self::Engine(error) if !error.is_out_of_space() && !error.lacks_descriptors())
            || matches!(self, Self::Panicked(_))
    }
}

/// Separates errors of the sender's store, which stop the node, from other snapshot errors.
fn store_failure(error: SnapshotError) -> Result<StateError, SnapshotError> {
    match error {
        SnapshotError::Engine(error) => Ok(StateError::Engine(error)),
        error => Err(error),
    }
}
