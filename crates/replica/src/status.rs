use raftmap_raft::{LogIndex, Membership, NodeId};
use raftmap_state::{DiskSpace, MemberAddress};

use crate::clock::ClockStatus;
use crate::cluster::formation::FormationWait;
use crate::disks::fitness::GaveWay;
use crate::health::StateHealth;
use crate::unready::Unready;

/// The status of a replica, for operators, metrics and tests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaStatus {
    pub raft: raftmap_raft::Status,
    /// What a new server is waiting for before it may vote.
    pub formation_wait: Option<FormationWait>,
    /// Why this server cannot serve requests. `None` if it can.
    pub unready: Option<Unready>,
    pub state: StateHealth,
    /// The number of pending requests.
    pub requests: usize,
    /// The number of transactions of this server's clients that wait for their conditions, here or at the leader. At
    /// a leader, includes those that other servers forwarded.
    pub waits: usize,
    /// Whether this server is the leader, and slows writes because a server lags in applying them.
    pub slows_writes: bool,
    /// Why this server has recently left leadership to the current leader.
    pub gave_way: Option<GaveWay>,
    /// Log time, in milliseconds.
    pub log_time_ms: u64,
    /// How this server's clock and cluster time differ from the members' clocks.
    pub clock: ClockStatus,
    /// The running digest at the applied index.
    pub digest: u128,
    /// The cluster's feature level, as far as this server has applied it.
    pub level: u8,
    /// The other servers that are connected.
    pub connected: Vec<NodeId>,
    /// The last entry that each of them has reported as applied.
    pub applied_by: Vec<(NodeId, LogIndex)>,
    /// At a leader: the last round trip to each follower.
    pub round_trips_ms: Vec<(NodeId, u64)>,
    /// The size of the log on disk.
    pub log_bytes: u64,
    /// The members for which the log keeps more entries than usual.
    pub log_kept_for: Vec<NodeId>,
    /// The disk space, once measured.
    pub space: Option<DiskSpace>,
    /// Whether puts are refused for lack of space, as far as this server knows.
    pub refuses_puts: bool,
    /// The current membership, committed or not.
    pub membership: Membership,
    /// See [`crate::StateView::member_addresses`].
    pub member_addresses: Vec<MemberAddress>,
    /// See [`crate::StateView::members_index`].
    pub members_index: LogIndex,
}
