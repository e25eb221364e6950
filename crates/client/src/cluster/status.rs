//! The status of a cluster's members.

use std::time::Duration;

use buffa::EnumValue;
use bytes::Bytes;
use raftmap_proto::v1;
use raftmap_proto::v1::member_status::State;

use super::role::Role;

/// The status of the members, as one server sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Status {
    /// The ID of the server that responded. Some fields are known only for that one.
    pub responded_by: u64,
    /// The members, by ID.
    pub members: Vec<MemberStatus>,
}

/// The status of a member. A field is `None` if its value is not known to the server that responded.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemberStatus {
    /// Its ID.
    pub id: u64,
    /// The `host:port` for clients; empty if unknown.
    pub client_address: String,
    /// Its role in the cluster.
    pub role: Role,
    /// Its Raft state in its current term.
    pub state: MemberState,
    /// Whether the leader reaches it. Always true for the server that responded.
    pub reachable: bool,
    /// Its term.
    pub term: u64,
    /// The last entry of its log that is on disk.
    pub last_log_index: u64,
    /// The last entry that it knows to be committed.
    pub commit_index: u64,
    /// The last entry that its map contains.
    pub applied_index: u64,
    /// How many entries of the leader's log it lacks.
    pub lag: u64,
    /// Whether its disk may have lost acknowledged entries. It does not vote until they are recovered.
    pub damaged: bool,
    /// Whether it lost its copy of the map. It serves nothing until it has copied another one.
    pub state_lost: bool,
    /// Whether its copy of the map was wrong. It serves nothing until it has copied another one.
    pub quarantined: bool,
    /// Whether the servers' copies of the map differ, and no majority agrees on one. Requests are rejected.
    pub states_differ: bool,
    /// Whether it must copy the map, because the leader's log no longer has the entries that it lacks.
    pub needs_snapshot: bool,
    /// The server from which it currently copies the map.
    pub copies_from: Option<u64>,
    /// How many bytes of that copy it has received.
    pub copied_bytes: u64,
    /// Approximately how much there is to copy.
    pub copy_bytes: Option<u64>,
    /// The last entry that was removed from its log by compaction.
    pub log_base_index: u64,
    /// The size of its log on disk.
    pub log_bytes: Option<u64>,
    /// The servers for which its log keeps more entries than usual.
    pub log_kept_for: Vec<u64>,
    /// The version of its program; empty if unknown.
    pub version: String,
    /// The feature level that the cluster uses.
    pub feature_level: Option<u32>,
    /// The highest feature level that its program supports.
    pub feature_level_max: Option<u32>,
    /// The time since it started.
    pub uptime: Duration,
    /// For how long the server that responded has had no connection to it.
    pub disconnected_for: Option<Duration>,
    /// Whether one of these two servers rejects the other.
    pub is_rejected: bool,
    /// Why it does not serve requests, or why there is no connection to it; empty if it works and is connected.
    pub problem: String,
    /// The limits at which it refuses clients, or did in the last minute, each with its remedy.
    pub limits_reached: Vec<String>,
    /// Whether it does not belong to a cluster yet.
    pub is_new: bool,
    /// The servers whose votes made it the leader; empty if it does not lead.
    pub elected_by: Vec<u64>,
    /// The memory that its process uses.
    pub memory_bytes: Option<u64>,
    /// The 99th percentile of the time that it took to write to its log recently.
    pub log_write_p99: Option<Duration>,
    /// How many writes it has responded to since it started.
    pub writes_answered: u64,
    /// How many reads it has responded to since it started.
    pub reads_answered: u64,
    /// The time until its certificate, or a CA certificate that it trusts, expires.
    pub certificate_valid_for: Option<Duration>,
    /// Whether its disk has less free space than writes require.
    pub disk_nearly_full: bool,
    /// The free space on its disk.
    pub disk_free_bytes: u64,
    /// The free space that writes require.
    pub disk_required_bytes: Option<u64>,
    /// How far its clock is ahead of the others, in milliseconds; 0 if the difference is normal.
    pub clock_ahead_ms: i64,
    /// How far cluster time is ahead of the clocks of most members, in milliseconds; 0 if the difference is normal.
    pub cluster_time_ahead_ms: i64,
    /// A digest of all changes up to `applied_index`. It is the same on all members with the same index.
    pub running_digest: Bytes,
}

/// The Raft state of a member in its current term.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum MemberState {
    /// It follows a leader, or waits for one.
    Follower,
    /// It asks the others whether they would vote for it.
    PreCandidate,
    /// It asks the others for their votes.
    Candidate,
    /// It is the leader.
    Leader,
    /// Not known to the server that responded.
    Unknown,
}

impl MemberState {
    fn of(state: EnumValue<State>) -> Self {
        match state.as_known() {
            Some(State::FOLLOWER) => Self::Follower,
            Some(State::PRE_CANDIDATE) => Self::PreCandidate,
            Some(State::CANDIDATE) => Self::Candidate,
            Some(State::LEADER) => Self::Leader,
            Some(State::STATE_UNSPECIFIED) | None => Self::Unknown,
        }
    }
}

impl Status {
    pub(super) fn of(response: v1::StatusResponse) -> Self {
        let members = response.members.into_iter().map(MemberStatus::of).collect();
        Self { responded_by: response.answered_by, members }
    }
}

/// In a message, 0 stands for an unknown value.
fn known<T: Default + PartialEq>(value: T) -> Option<T> {
    (value != T::default()).then_some(value)
}

impl MemberStatus {
    fn of(status: v1::MemberStatus) -> Self {
        Self {
            id: status.id,
            client_address: status.client_address,
            role: Role::of(status.role),
            state: MemberState::of(status.state),
            reachable: status.reachable,
            term: status.term,
            last_log_index: status.last_log_index,
            commit_index: status.commit_index,
            applied_index: status.applied_index,
            lag: status.lag,
            damaged: status.damaged,
            state_lost: status.state_lost,
            quarantined: status.quarantined,
            states_differ: status.states_differ,
            needs_snapshot: status.needs_snapshot,
            copies_from: known(status.copies_from),
            copied_bytes: status.copied_bytes,
            copy_bytes: known(status.copy_bytes),
            log_base_index: status.log_base_index,
            log_bytes: known(status.log_bytes),
            log_kept_for: status.log_kept_for,
            version: status.version,
            feature_level: known(status.feature_level),
            feature_level_max: known(status.feature_level_understood),
            uptime: Duration::from_millis(status.uptime_ms),
            disconnected_for: known(status.away_ms).map(Duration::from_millis),
            is_rejected: status.refused,
            problem: status.problem,
            limits_reached: status.limits_reached,
            is_new: status.is_new,
            elected_by: status.elected_by,
            memory_bytes: known(status.memory_bytes),
            log_write_p99: known(status.log_write_p99_us).map(Duration::from_micros),
            writes_answered: status.writes_answered,
            reads_answered: status.reads_answered,
            certificate_valid_for: known(status.certificate_left_ms).map(Duration::from_millis),
            disk_nearly_full: status.disk_nearly_full,
            disk_free_bytes: status.disk_free_bytes,
            disk_required_bytes: known(status.disk_required_bytes),
            clock_ahead_ms: status.clock_ahead_ms,
            cluster_time_ahead_ms: status.cluster_time_ahead_ms,
            running_digest: status.running_digest,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_value_is_none() {
        let message = v1::MemberStatus {
            id: 2,
            role: v1::member::Role::LEARNER.into(),
            state: State::FOLLOWER.into(),
            away_ms: 1500,
            ..v1::MemberStatus::default()
        };
        let members = vec![message, v1::MemberStatus::default()];
        let response = v1::StatusResponse { answered_by: 3, members, ..v1::StatusResponse::default() };
        let Status { responded_by, members } = Status::of(response);
        assert_eq!((responded_by, members[0].id), (3, 2));
        assert_eq!((members[0].role, members[0].state), (Role::Learner, MemberState::Follower));
        assert_eq!(members[0].disconnected_for, Some(Duration::from_millis(1500)));
        assert_eq!((members[1].role, members[1].state), (Role::Unknown, MemberState::Unknown));
        assert_eq!((members[1].disconnected_for, members[1].memory_bytes), (None, None));
    }
}
