//! Results of log entries and reads.

use raftmap_raft::{LogIndex, NodeId};

use super::code::Code;
use super::record::Record;
use super::request::SessionId;

/// The result of one log entry; the same on every server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outcome {
    /// The index of the entry.
    pub index: LogIndex,
    /// The response, or why the entry was refused. A refused entry changes no key.
    pub result: Result<Answer, Refusal>,
}

/// The response to a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// Success without data: of a no-op, a membership change, a time entry, or the record of a member.
    Done,
    /// Response to [`crate::Put`].
    Put(PutAnswer),
    /// Response to [`crate::Delete`].
    Delete(DeleteAnswer),
    /// Response to [`crate::Txn`].
    Txn(TxnAnswer),
    /// Response to [`crate::Body::OpenSession`] and [`crate::Body::OpenDrawnSession`].
    SessionOpened(SessionOpened),
    /// Response to [`crate::WriteRequest::DropMap`].
    MapDropped(DropMapAnswer),
    /// Response to [`crate::WriteRequest::Versioned`].
    Versioned(Box<super::versioned::answer::Answer>),
}

impl Answer {
    /// The response to a put.
    ///
    /// # Panics
    /// If this is another kind of response.
    pub fn into_put(self) -> PutAnswer {
        match self {
            Self::Put(answer) => answer,
            other => unreachable!("a put is answered by {other:?}"),
        }
    }

    /// The response to a delete.
    ///
    /// # Panics
    /// If this is another kind of response.
    pub fn into_delete(self) -> DeleteAnswer {
        match self {
            Self::Delete(answer) => answer,
            other => unreachable!("a delete is answered by {other:?}"),
        }
    }

    /// The response to a transaction.
    ///
    /// # Panics
    /// If this is another kind of response.
    pub fn into_txn(self) -> TxnAnswer {
        match self {
            Self::Txn(answer) => answer,
            other => unreachable!("a transaction is answered by {other:?}"),
        }
    }

    /// The response to the drop of a map.
    ///
    /// # Panics
    /// If this is another kind of response.
    pub fn into_map_dropped(self) -> DropMapAnswer {
        match self {
            Self::MapDropped(answer) => answer,
            other => unreachable!("the drop of a map is answered by {other:?}"),
        }
    }
}

/// The response to [`crate::Put`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PutAnswer {
    /// The new revision of all keys that it set: the index of its entry. A retry returns that of the first attempt.
    pub revision: LogIndex,
    /// The previous records with `return_previous`: one for each entry, in order. Otherwise empty.
    pub previous: Vec<Option<Record>>,
}

/// The response to [`crate::Delete`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeleteAnswer {
    /// The index of its entry. A retry returns that of the first attempt.
    pub revision: LogIndex,
    /// How many of the keys existed.
    pub deleted: u64,
    /// The previous records with `return_previous`: one for each key, in order. Otherwise empty.
    pub previous: Vec<Option<Record>>,
}

/// The response to [`crate::Txn`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TxnAnswer {
    /// The index of its entry. A retry returns that of the first attempt.
    pub revision: LogIndex,
    /// Whether `then` ran; `false`: `otherwise` ran.
    pub succeeded: bool,
    /// One result for each operation that ran, in order.
    pub results: Vec<OperationResult>,
}

/// The result of one operation of a [`crate::Txn`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OperationResult {
    /// Result of a get: the record, if the key exists.
    Got(Option<Record>),
    /// Result of a put.
    Put {
        /// The record before the put, if the key existed.
        previous: Option<Record>,
    },
    /// Result of a delete.
    Deleted {
        /// The deleted record. `None`: the key did not exist.
        previous: Option<Record>,
    },
    /// Result of an extension: the updated record, if the key exists.
    Extended(Option<Record>),
    /// Result of an addition: the updated record.
    Added(Record),
    /// A message was published.
    Published,
    /// Result of a change of elements, or of a rename.
    Done,
}

/// The response to [`crate::WriteRequest::DropMap`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DropMapAnswer {
    /// The log index of the entry.
    pub revision: LogIndex,
    /// Whether the map had keys.
    pub dropped: bool,
}

/// The response to [`crate::Body::OpenSession`] and [`crate::Body::OpenDrawnSession`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionOpened {
    /// The ID of the session.
    pub session_id: SessionId,
    /// The session expires after this idle time, in milliseconds of log time.
    pub idle_expiry_ms: u64,
    /// How many unacknowledged responses the session keeps. Further writes are refused.
    pub in_flight_max: u32,
}

/// The response to [`crate::Get`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GetAnswer {
    /// The applied log index at which all keys were read.
    pub revision: LogIndex,
    /// One for each key, in order. `None`: the key does not exist.
    pub records: Vec<Option<Record>>,
}

/// One page of a [`crate::Scan`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScanAnswer {
    /// The applied log index at which the page was read.
    pub revision: LogIndex,
    /// The records, in the order of the scan.
    pub records: Vec<Record>,
    /// Whether the range has more records after this page.
    pub more: bool,
}

/// Why a log entry was refused. All servers refuse the same entries, since this is decided when an entry is applied.
/// The entry counts as applied but changes no key.
///
/// `Failure.outcome` is NOT_APPLIED for each refusal: this attempt was not applied and never will be. With
/// AnswerTooLarge, NotANumber and OutOfRange this also holds for all other attempts with the same tag, earlier or
/// later: they get the same refusal. The other refusals say nothing about other attempts of the same write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// Failure code SESSION_UNKNOWN. Whether an earlier attempt was applied is unknown.
    #[error(
        "the session does not exist: it expired, was closed because too many were open, or belongs to another \
         user; open a new one"
    )]
    SessionUnknown {
        /// The session in the request. Error texts omit it, since it may belong to another user.
        session_id: SessionId,
    },
    /// Failure code SEQUENCE_FORGOTTEN.
    #[error(
        "sequence {sequence} is below acknowledged_below ({acknowledged_below}): its response is deleted, and it is not applied again"
    )]
    SequenceForgotten {
        /// The sequence of the write.
        sequence: u64,
        /// The client acknowledged all responses below this sequence.
        acknowledged_below: u64,
    },
    /// Failure code SEQUENCE_REUSED.
    #[error("sequence {sequence} was used for a different write; use a new sequence for each write")]
    SequenceReused {
        /// The sequence of the write.
        sequence: u64,
    },
    /// Failure code OVERLOADED, with the limit.
    #[error(
        "the session has reached its limit of {limit} unacknowledged responses; raise acknowledged_below"
    )]
    TooManyInFlight {
        /// The maximum number of unacknowledged responses in a session.
        limit: u32,
    },
    /// Failure code OVERLOADED, with the limit.
    #[error("the session's unacknowledged responses would exceed {limit} bytes; raise acknowledged_below")]
    KeptAnswersFull {
        /// The maximum size of unacknowledged responses in a session, in bytes.
        limit: u64,
    },
    /// Failure code OVERLOADED, with the limit.
    #[error("the limit of {limit} open sessions is reached, and all of them are in use; retry later")]
    TooManySessions {
        /// The maximum number of open sessions.
        limit: u32,
    },
    /// Failure code OVERLOADED. The next attempt draws another ID.
    #[error("the random ID of the new session is taken; retry")]
    SessionIdTaken,
    /// Failure code TOO_LARGE, with the limit.
    #[error(
        "the response would exceed the limit of {limit} bytes (--answer-bytes-max); nothing was applied. Use fewer keys, or a plain put or \
         delete, which returns no value"
    )]
    AnswerTooLarge {
        /// The maximum size of a response, counted as in [`crate::limits`].
        limit: u64,
    },
    /// Failure code NOT_A_NUMBER.
    #[error(
        "operation {operation} adds to a value that is not a whole number in decimal digits; nothing was applied"
    )]
    NotANumber {
        /// The index of the operation in its branch, from 0.
        operation: u32,
    },
    /// Failure code OUT_OF_RANGE.
    #[error("the sum of operation {operation} is not within 64 bits; nothing was applied")]
    OutOfRange {
        /// The index of the operation in its branch, from 0.
        operation: u32,
    },
    /// Failure code OVERLOADED, with the limit.
    #[error("there are {limit} maps, which is the limit; nothing was applied")]
    TooManyMaps {
        /// The maximum number of maps.
        limit: u32,
    },
    /// Not returned to clients: the server on which the transaction waits proposes it again later.
    #[error("the conditions do not hold")]
    ConditionsFail,
    /// Not returned to clients: the identity of a member differs from the recorded one. The member is refused.
    #[error(
        "server {node_id} has another data directory or other initial members than recorded: its disk was \
         wiped, or it belongs to another cluster"
    )]
    MemberMismatch {
        /// The member.
        node_id: NodeId,
    },
}

impl Refusal {
    /// The corresponding code in `map.proto`.
    pub fn code(&self) -> Code {
        match self {
            Self::SessionUnknown { .. } => Code::SessionUnknown,
            Self::SequenceForgotten { .. } => Code::SequenceForgotten,
            Self::SequenceReused { .. } => Code::SequenceReused,
            Self::TooManyInFlight { .. }
            | Self::KeptAnswersFull { .. }
            | Self::TooManySessions { .. }
            | Self::TooManyMaps { .. }
            | Self::SessionIdTaken => Code::Overloaded,
            Self::AnswerTooLarge { .. } => Code::TooLarge,
            Self::NotANumber { .. } => Code::NotANumber,
            Self::OutOfRange { .. } => Code::OutOfRange,
            Self::ConditionsFail => Code::Unspecified,
            Self::MemberMismatch { .. } => Code::NodeUnfit,
        }
    }

    /// The exceeded limit, for `Failure.limit`.
    pub fn limit(&self) -> Option<u64> {
        match self {
            Self::TooManyInFlight { limit }
            | Self::TooManySessions { limit }
            | Self::TooManyMaps { limit } => Some(u64::from(*limit)),
            Self::KeptAnswersFull { limit } | Self::AnswerTooLarge { limit } => Some(*limit),
            _ => None,
        }
    }
}
