use raftmap_state::{ClusterIdentity, LEVEL, LEVEL_MIN, Member, SessionLimits};

use crate::cluster::formation::JoinState;
use crate::log::compaction::CompactionConfig;

/// Replica settings.
#[derive(Clone, Debug)]
pub struct ReplicaConfig {
    pub raft: raftmap_raft::Config,
    /// This server's identity from its data directory.
    pub member: Member,
    /// The identity that this server proposes if it leads a cluster without one. It is drawn at each start.
    pub proposed_identity: Option<ClusterIdentity>,
    /// Whether this server belongs to a cluster yet.
    pub join_state: JoinState,
    /// The entry of the last [`crate::Effect::RecordApplied`] before the start, if known.
    pub applied_before: Option<raftmap_raft::LogPosition>,
    /// The highest feature level that this version supports; see [`raftmap_state::LEVEL`].
    pub level: u8,
    /// The lowest one that it works with; see [`raftmap_state::LEVEL_MIN`].
    pub level_min: u8,
    /// The limits for sessions that this server opens.
    pub session_limits: SessionLimits,
    /// When there are too many sessions, a new one may close an old one that was not used for this long, in
    /// milliseconds. If there is none, the new session is refused.
    pub session_in_use_ms: u64,
    /// The maximum number of pending client requests. Beyond it, requests fail as overloaded.
    pub requests_max: usize,
    /// The maximum size of keys and values of queued writes. Beyond it, writes fail as overloaded.
    pub queued_bytes_max: usize,
    /// The maximum number of uncommitted batches, without those that only wait for a distant server. Further commands
    /// wait for the next batch, so batches grow with the load. With two large batches, one is on the network while the
    /// followers sync the other. One, or more than two, were slower in `raftmap bench`.
    pub batches_max: usize,
    /// With at least this many concurrent requests, each waits up to 2 ms for others to share a batch. With 64
    /// clients of the Redis protocol, this gave about a quarter more `SET` per second. On a slow disk, fewer writes wait, too.
    pub concurrent_requests_min: usize,
    /// The maximum size of keys and values in a batch.
    pub batch_bytes_max: usize,
    /// The retry of a write of at least this size waits for the entry of its earlier attempt.
    pub joined_retry_bytes_min: usize,
    /// The leader slows writes if it, or a follower with watchers, applies entries later than this, in milliseconds.
    pub apply_lag_ms: u64,
    /// Writes are never slowed below this rate. Each counts as its keys and values, plus 1 KiB.
    pub paced_bytes_per_second_min: u64,
    /// How long requests wait for a leader before they fail, in milliseconds. An election takes less than a second.
    /// Waiting is safe, since the request has not been applied, and faster than a client's retry, which would come too
    /// early or too late.
    pub leaderless_wait_ms: u64,
    /// The maximum difference between a server's clock and the median of all members' clocks, in milliseconds. Beyond
    /// it, the clock is reported. Cluster time that differs more is corrected.
    pub clock_skew_max_ms: u64,
    /// How often all servers hash and compare their rows, in milliseconds. `None`: never.
    pub scan_every_ms: Option<u64>,
    /// When the log is compacted.
    pub compaction: CompactionConfig,
    /// The most that the log takes for other members, unless [`CompactionConfig::max_bytes`] is set. Its index is in
    /// memory, and has up to a hundredth of its size.
    pub log_share_bytes_max: u64,
    /// The log keeps entries for members that were heard from within this many ticks.
    pub retention_ticks: u32,
}

impl ReplicaConfig {
    pub fn new(raft: raftmap_raft::Config, member: Member) -> Self {
        Self {
            raft,
            member,
            proposed_identity: None,
            join_state: JoinState::Joined(None),
            applied_before: None,
            level: LEVEL,
            level_min: LEVEL_MIN,
            session_limits: SessionLimits::default(),
            session_in_use_ms: 60_000,
            requests_max: 65_536,
            queued_bytes_max: 64 << 20,
            batches_max: 2,
            concurrent_requests_min: 16,
            batch_bytes_max: 4 << 20,
            joined_retry_bytes_min: 64 << 10,
            apply_lag_ms: 100,
            paced_bytes_per_second_min: 2 << 20,
            leaderless_wait_ms: 2_000,
            clock_skew_max_ms: 5_000,
            scan_every_ms: Some(24 * 60 * 60 * 1_000),
            compaction: CompactionConfig::default(),
            log_share_bytes_max: u64::MAX,
            retention_ticks: 6_000,
        }
    }
}
