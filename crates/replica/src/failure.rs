//! The reasons for failed requests.

use std::fmt;

use raftmap_raft::{ChangeRefusal, LogIndex, NodeId, Outcome};
use raftmap_state::{Code, Refusal};

use crate::disks::stalls::Stall;
use crate::state::history::HistoryConflict;

/// A failed request. The text is for the client.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct Failure {
    pub reason: Reason,
    /// Whether the request may still take effect.
    pub outcome: Outcome,
    /// The current leader, if known.
    pub leader: Option<NodeId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Reason {
    /// There is no leader, but enough servers are connected to elect one.
    #[error("there is no leader; an election is probably in progress")]
    NoLeader,
    /// There is no leader, and too few servers are connected to elect one.
    #[error("{}: {connected} of {voters} servers are connected, {needed} are needed", lacking(*needed, *voters))]
    NoQuorum {
        /// The number of connected voters, including this server.
        connected: usize,
        /// The number of voters.
        voters: usize,
        /// The size of a majority; in a new cluster, the number of initial members.
        needed: usize,
    },
    /// The leader changed during the request.
    #[error("the leader changed during the request")]
    LeadershipLost,
    /// Too many requests are pending.
    #[error(
        "too many requests are waiting: the limit of {limit} requests (--requests-max) or bytes is reached; retry later"
    )]
    Overloaded { limit: u64 },
    /// The turn of another transaction has held the request until its time was nearly over.
    #[error("a long Redis script or transaction is using the same keys; retry later")]
    Held,
    /// The command exceeds the maximum size of an entry.
    #[error("the request is larger than {limit} bytes")]
    TooLarge {
        /// The maximum size, in bytes.
        limit: u64,
    },
    #[error("the request timed out")]
    Deadline,
    /// The request timed out before this server had applied the requested revision.
    #[error("this server has applied revision {applied}, which is before the requested one")]
    Behind {
        /// The last revision that it has applied.
        applied: LogIndex,
    },
    /// This server is new and does not belong to a cluster yet, so its state is meaningless.
    #[error("this server is new, and answers no reads until it belongs to a cluster")]
    New,
    /// This server lost its state and is fetching a snapshot.
    #[error("this server lost its data or lags, and is catching up with another server")]
    StateLost,
    #[error("this server is stuck: {0}")]
    Stalled(Stall),
    /// This server is a follower that lags by seconds.
    #[error("this server lags behind the leader, and is catching up: use another server")]
    Lags,
    #[error("{0}")]
    Conflict(HistoryConflict),
    /// This server's state is wrong, and it is fetching a snapshot.
    #[error("this server's data differs from the majority's; it is fetching a snapshot")]
    Quarantined,
    /// The servers' states differ, and no majority agrees on one.
    #[error(
        "the servers' data differs, and no majority agrees: reads and writes are refused until one does \
         (docs/troubleshooting.md, \"Data differs\")"
    )]
    StatesDiffer,
    /// The disk of the leader, or of a server that the majority needs, is nearly full, and the request would make the map larger.
    #[error(
        "the disk is nearly full: {free_bytes} bytes are free, {reserve_bytes} are required (`raftmap status` shows \
         where); free some space, delete keys, or lower --space-reserve-mib"
    )]
    DiskFull {
        free_bytes: u64,
        /// The required free space: [`raftmap_state::DiskSpace::required_bytes`].
        reserve_bytes: u64,
    },
    #[error(
        "the index of the stored keys has reached its share of the memory: delete long keys, or give the servers \
         more memory"
    )]
    IndexFull,
    /// The server was removed before, which is permanent.
    #[error(
        "server {id} was removed from the cluster, and its ID cannot be reused: create a server with a new ID"
    )]
    MemberRemoved { id: NodeId },
    /// The server that would replace another one is already a voter.
    #[error(
        "server {id} is a voter already, so it cannot replace another server: remove the other server instead"
    )]
    VotesAlready { id: NodeId },
    /// The server to remove or replace is not a member.
    #[error("server {id} is not a member of the cluster")]
    NotAMember { id: NodeId },
    /// The membership change was refused.
    #[error(transparent)]
    Members(ChangeRefusal),
    #[error("this server is shutting down")]
    ShuttingDown,
    /// The leader's version does not support the command, or the cluster's feature level is too low for it.
    #[error("not all servers are known to support this request: start all members, with the current version")]
    Unsupported,
    /// The state machine refused the command.
    #[error(transparent)]
    Refused(Refusal),
}

/// The rule by which `needed` of the `voters` must be connected.
fn lacking(needed: usize, voters: usize) -> &'static str {
    if needed > voters / 2 + 1 { "a new cluster needs all its initial members once" } else { "no majority" }
}

impl Reason {
    /// The failure code in `map.proto`.
    pub fn code(&self) -> Code {
        match self {
            Self::NoLeader => Code::NoLeader,
            Self::NoQuorum { .. } => Code::NoQuorum,
            Self::LeadershipLost => Code::LeadershipLost,
            // Only one membership change is allowed at a time, and the pending one ends soon.
            Self::Overloaded { .. } | Self::Held | Self::Members(ChangeRefusal::Busy) => Code::Overloaded,
            Self::TooLarge { .. } => Code::TooLarge,
            Self::Deadline => Code::Deadline,
            Self::Behind { .. } => Code::Behind,
            Self::New
            | Self::StateLost
            | Self::Stalled(_)
            | Self::Lags
            | Self::Conflict(_)
            | Self::Quarantined
            | Self::StatesDiffer => Code::NodeUnfit,
            Self::DiskFull { .. } | Self::IndexFull => Code::DiskFull,
            Self::Members(_)
            | Self::MemberRemoved { .. }
            | Self::VotesAlready { .. }
            | Self::NotAMember { .. } => Code::Invalid,
            Self::ShuttingDown => Code::ShuttingDown,
            Self::Unsupported => Code::Unsupported,
            Self::Refused(refusal) => refusal.code(),
        }
    }

    /// The exceeded limit, for `Failure.limit`.
    pub fn limit(&self) -> Option<u64> {
        match self {
            Self::Overloaded { limit } | Self::TooLarge { limit } => Some(*limit),
            Self::DiskFull { reserve_bytes, .. } => Some(*reserve_bytes),
            Self::Refused(refusal) => refusal.limit(),
            _ => None,
        }
    }
}

impl Failure {
    /// The request was not applied and never will be.
    pub(crate) fn not_applied(reason: Reason, leader: Option<NodeId>) -> Self {
        Self { reason, outcome: Outcome::NotApplied, leader }
    }

    /// The request may have been applied, or may be later.
    pub(crate) fn unknown(reason: Reason, leader: Option<NodeId>) -> Self {
        Self { reason, outcome: Outcome::Unknown, leader }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.reason.fmt(f)?;
        match (self.outcome, self.reason) {
            (Outcome::Unknown, Reason::Deadline | Reason::LeadershipLost) => {
                f.write_str("; it may have been applied")
            }
            _ => Ok(()),
        }
    }
}
