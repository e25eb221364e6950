//! How far a state machine has applied the log.

use raftmap_raft::LogPosition;

use super::digest::Digest;
use crate::format::Applied;
use crate::model::expiry_time::ExpiryTime;
use crate::model::map_name::MapId;
use crate::model::time_offset::TimeOffset;

/// The progress of a state machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AppliedState {
    /// The last applied entry.
    pub position: LogPosition,
    /// Log time at that entry, in milliseconds.
    pub log_time_ms: u64,
    /// The running digest at that entry.
    pub running_digest: Digest,
    /// The cluster's feature level at that entry; see [`crate::LEVEL`].
    pub level: u8,
    /// The time up to which keys have expired at that entry.
    pub expiry: ExpiryTime,
    /// The offset between log time and the times that clients see, at that entry.
    pub offset: TimeOffset,
    /// The ID of the default map at that entry.
    pub default_map: MapId,
}

impl From<Applied> for AppliedState {
    fn from(applied: Applied) -> Self {
        let Applied { level, group: _, position, log_time_ms, running_digest, expiry, offset, default_map } =
            applied;
        let running_digest = Digest(running_digest);
        Self { position, log_time_ms, running_digest, level, expiry, offset, default_map }
    }
}
