//! Failure codes. All parts of a server use the same ones, from the state machine to the client port.

/// The codes of `Failure` in `map.proto`, with the same numbers. That file describes each.
///
/// | code | gRPC status | what the caller can do |
/// |---|---|---|
/// | `Invalid` | INVALID_ARGUMENT | change the request |
/// | `TooLarge` | OUT_OF_RANGE | reduce the request or the requested data |
/// | `Overloaded` | RESOURCE_EXHAUSTED | retry later |
/// | `NoLeader`, `NoQuorum`, `NodeUnfit` | UNAVAILABLE if not applied, else ABORTED | retry, possibly on another server |
/// | `ShuttingDown`, `LeadershipLost` | UNAVAILABLE if not applied, else ABORTED | retry, possibly on another server |
/// | `Deadline` | DEADLINE_EXCEEDED | retry, or set a longer deadline |
/// | `DiskFull` | RESOURCE_EXHAUSTED | free disk space |
/// | `Unauthenticated` | UNAUTHENTICATED | check the credentials |
/// | `Denied` | PERMISSION_DENIED | request the permission |
/// | `SessionUnknown`, `SequenceForgotten`, `SequenceReused` | FAILED_PRECONDITION | open a new session |
/// | `Behind` | UNAVAILABLE | retry later, or on another server |
/// | `ScanLost` | ABORTED | resume the scan after the last key |
/// | `Unsupported` | UNIMPLEMENTED | finish the upgrade |
/// | `NotANumber`, `OutOfRange` | FAILED_PRECONDITION | check the stored value |
/// | `Unspecified` | INTERNAL | report a bug in the server |
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
#[allow(missing_docs, reason = "map.proto says what each means")]
pub enum Code {
    Unspecified = 0,
    Invalid = 1,
    TooLarge = 2,
    Overloaded = 3,
    NoLeader = 4,
    NoQuorum = 5,
    Deadline = 6,
    LeadershipLost = 7,
    DiskFull = 8,
    NodeUnfit = 9,
    ShuttingDown = 10,
    Unauthenticated = 11,
    Denied = 12,
    SessionUnknown = 13,
    SequenceForgotten = 14,
    SequenceReused = 15,
    Behind = 16,
    ScanLost = 17,
    Unsupported = 18,
    NotANumber = 19,
    OutOfRange = 20,
}

impl Code {
    /// Its name in `map.proto`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Unspecified => "CODE_UNSPECIFIED",
            Self::Invalid => "INVALID",
            Self::TooLarge => "TOO_LARGE",
            Self::Overloaded => "OVERLOADED",
            Self::NoLeader => "NO_LEADER",
            Self::NoQuorum => "NO_QUORUM",
            Self::Deadline => "DEADLINE",
            Self::LeadershipLost => "LEADERSHIP_LOST",
            Self::DiskFull => "DISK_FULL",
            Self::NodeUnfit => "NODE_UNFIT",
            Self::ShuttingDown => "SHUTTING_DOWN",
            Self::Unauthenticated => "UNAUTHENTICATED",
            Self::Denied => "DENIED",
            Self::SessionUnknown => "SESSION_UNKNOWN",
            Self::SequenceForgotten => "SEQUENCE_FORGOTTEN",
            Self::SequenceReused => "SEQUENCE_REUSED",
            Self::Behind => "BEHIND",
            Self::ScanLost => "SCAN_LOST",
            Self::Unsupported => "UNSUPPORTED",
            Self::NotANumber => "NOT_A_NUMBER",
            Self::OutOfRange => "OUT_OF_RANGE",
        }
    }
}
