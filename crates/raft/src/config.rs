//! Settings, and the stored data that a node starts from.

use crate::entry::{HardState, LogPosition};
use crate::ids::{LogIndex, NodeId, StateId};
use crate::membership::Membership;
use crate::terms::TermRun;

/// Core settings. Times are in ticks.
#[derive(Clone, Debug)]
pub struct Config {
    pub id: NodeId,
    /// A follower starts an election if it hears from no leader for one to two of these intervals, depending on its
    /// rank. A leader steps down if it hears from no quorum for one interval.
    pub election_ticks: u32,
    /// The interval between heartbeats; a fraction of `election_ticks`.
    pub heartbeat_ticks: u32,
    /// A leader steps down if entries are pending and its disk completes no write for this long.
    pub disk_stall_ticks: u32,
    /// The maximum size of the entries in one append message. A larger single entry is sent alone.
    pub max_append_bytes: usize,
    /// The maximum number of unacknowledged appends per follower.
    pub max_inflight_messages: usize,
    /// The maximum size of unacknowledged entries per follower.
    pub max_inflight_bytes: usize,
    /// The maximum size of uncommitted entries. Beyond it, proposals fail as overloaded.
    pub max_uncommitted_bytes: usize,
    pub max_command_bytes: usize,
    /// The maximum size of the entries that are passed to the state machine at once. Their clients all wait for the last
    /// one. With large batches, the threads that answer and those that apply would alternate, not run in parallel.
    pub max_apply_bytes: usize,
    /// Batches commits on followers to save messages and wake-ups. Under load, a follower may leave this many
    /// committed entries unapplied for up to two ticks. It receives the commit index with the next append, or after a
    /// tick without appends, instead of in a message for each commit. Commits without load, and those that a
    /// linearizable read or a watcher needs, are sent and applied at once. 0 disables batching.
    pub max_follower_lag: u64,
    /// The size of recent entries to keep in memory; older ones are read from disk. Entries that wait to be applied
    /// may take `max_inflight_bytes` more. Those that are not yet durable and committed stay in memory regardless.
    pub cache_bytes: usize,
    /// The maximum number of unconfirmed reads. Beyond it, reads fail as overloaded.
    pub max_reads: usize,
    /// The maximum number of missing entries with which a learner can become a voter.
    pub max_promotion_lag: u64,
    /// Random seed; must differ for each start of each node, since it also determines the IDs of read requests and of
    /// disk damage.
    pub seed: u64,
}

impl Config {
    /// Defaults. With ticks of 10 ms, the election timeout is 0.5 s and the heartbeat interval is 100 ms; the
    /// server sets its own times.
    pub fn new(id: NodeId, seed: u64) -> Self {
        const MIB: usize = 1024 * 1024;
        Self {
            id,
            election_ticks: 50,
            heartbeat_ticks: 10,
            disk_stall_ticks: 500,
            max_append_bytes: MIB,
            max_inflight_messages: 64,
            max_inflight_bytes: 16 * MIB,
            max_uncommitted_bytes: 64 * MIB,
            max_command_bytes: 5 * MIB,
            max_apply_bytes: MIB / 4,
            max_follower_lag: 32,
            cache_bytes: 8 * MIB,
            max_reads: 65_536,
            max_promotion_lag: 10_000,
            seed,
        }
    }
}

/// The stored data that a node starts from: its log, and the progress of its state machine.
#[derive(Clone, Debug, Default)]
pub struct Restored {
    pub hard_state: HardState,
    /// The last compacted entry; all zero if the log starts with its first entry.
    pub base: LogPosition,
    /// The terms of the log's entries, in ascending order.
    pub terms: Vec<TermRun>,
    pub last: LogIndex,
    /// The state machine's ID, as stored in the log's base record.
    pub state: StateId,
    /// The last entry that the state machine has applied. After `last` only if the log is damaged; before `base` only
    /// if the state machine is lost and needs a snapshot from another node.
    pub applied: LogIndex,
    /// Whether the log marks the state machine as wrong. It then needs a snapshot from another node, whatever it has
    /// applied.
    pub state_invalid: bool,
    /// The membership at `base`, followed by those in the log, in ascending order. Never empty.
    pub memberships: Vec<(LogIndex, Membership)>,
}
