//! Errors that stop a state machine.
//!
//! `engine` has those of the storage engines.

pub mod engine;

use raftmap_raft::{GroupId, LogIndex, LogPosition};

pub use self::engine::EngineError;
use crate::format::DecodeError;
use crate::model::invalid_request::InvalidRequest;

/// Why the state machine cannot continue. No client causes these errors, and nothing is retried: the node logs the
/// error and exits.
#[derive(Debug, thiserror::Error)]
pub enum StateError {
    /// The storage engine failed.
    #[error(transparent)]
    Engine(#[from] EngineError),
    /// A row is corrupted, or a newer version wrote it.
    #[error("the state machine has a row that cannot be decoded")]
    Row(#[from] DecodeError),
    /// Rows contradict each other.
    #[error("the state machine is inconsistent: {0}")]
    Inconsistent(&'static str),
    /// The command of a log entry cannot be decoded.
    #[error("the log entry at index {index} cannot be decoded")]
    Command {
        /// The index of the entry.
        index: LogIndex,
        /// What is wrong with the command.
        source: DecodeError,
    },
    /// The command of a log entry violates limits that hold for every server.
    #[error(
        "the log entry at index {index} is invalid, and should never have been written; please report it"
    )]
    Impossible {
        /// The index of the entry.
        index: LogIndex,
        /// What is wrong with the command.
        source: InvalidRequest,
    },
    /// An entry does not follow the last applied one.
    #[error("an entry of term {} at index {} cannot follow term {} at index {}", .found.term, .found.index, .applied.term, .applied.index)]
    NotContiguous {
        /// The last applied entry.
        applied: LogPosition,
        /// The entry that was passed in.
        found: LogPosition,
    },
    /// The engine has the state of another Raft group.
    #[error("the state machine belongs to group {found}, not to group {expected}")]
    WrongGroup {
        /// The requested group.
        expected: GroupId,
        /// The group whose state it is.
        found: GroupId,
    },
    /// An earlier error stopped the state machine.
    #[error("the state machine stopped after an earlier error")]
    Stopped,
}

impl StateError {
    /// Whether a value in a file is damaged. Only the read that needs it fails.
    pub fn is_bad_value(&self) -> bool {
        matches!(self, Self::Engine(error) if error.is_bad_value())
    }

    /// See [`EngineError::lacks_descriptors`]. A read can be repeated later.
    pub fn lacks_descriptors(&self) -> bool {
        matches!(self, Self::Engine(error) if error.lacks_descriptors())
    }
}
