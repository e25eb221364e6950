//! Feature levels: which commands a program understands, and which ones a cluster may use.
//!
//! A server stops when it meets an unknown command, so a leader may propose only what all members understand. The state
//! holds the cluster's *level*. [`Body::RaiseLevel`](crate::Body::RaiseLevel) raises it once all members are known to
//! support the new one; nothing lowers it. The level is the version byte of the row that is read first, so an older
//! program refuses to open the state.
//!
//! | level | features that it adds |
//! |---|---|
//! | 1 | everything that programs without levels understand |
//! | 2 | raising the level, integrity scans |
//! | 3 | commands that carry a trace context |
//! | 4 | sessions with random IDs |
//! | 5 | transactions that extend or set an expiry, add to a number, publish a message, or compare an expiry; nothing expires in the first second of a term |
//! | 6 | transactions that wait at the leader; an offset between log time and the times that clients see |
//! | 7 | maps with names |
//! | 8 | keys with elements; renaming a key |
//! | 9 | the versioned map |
//! | 10 | value files; history in tables of its own; deletions of many keys in steps |
//! | 11 | after an election, each lease has its whole time to live |
//! | 12 | records; guarded writes; forwarded changes of members |
//! | 13 | nothing in the log; the Redis port has lists, streams and fields that expire, and forwards commands |
//! | 14 | nothing in the log; peer messages for subscriptions, disk space and changes of members |
//! | 15 | writes that are staged in parts; transactions without results; large values on the Redis port |
//! | 16 | tables have the start of each row that is in a value file; transactions whose results omit values; copies of single rows; full purges; outages |
//! | 17 | transactions that depend on earlier writes whose results are not known yet |
//! | 18 | a random identity of the cluster |
//! | 19 | turns; conditions on absent keys and on ranges; messages of the default map in any transaction |
//! | 20 | transactions over several maps |
//! | 21 | puts that log only their difference to the previous value |
//! | 22 | the history of terms; peer messages about it, and for calls back |

/// The level of a cluster whose level was never raised.
pub const LEVEL_FIRST: u8 = 1;

/// The lowest level with integrity scans; see [`Body::Scan`](crate::Body::Scan).
pub const LEVEL_OF_SCANS: u8 = 2;

/// The lowest level at which a command may carry a trace context; see [`Command::trace`](crate::Command::trace).
pub const LEVEL_OF_TRACES: u8 = 3;

/// The lowest level with random session IDs; see [`Body::OpenDrawnSession`](crate::Body::OpenDrawnSession).
pub const LEVEL_OF_RANDOM_SESSIONS: u8 = 4;

/// The lowest level at which a transaction may contain [`Operation::Extend`](crate::Operation::Extend),
/// [`Operation::Add`](crate::Operation::Add), [`Operation::Publish`](crate::Operation::Publish) or
/// [`Expected::ExpiresAt`](crate::Expected::ExpiresAt), and at which expiry pauses after an election.
pub const LEVEL_OF_RENEWALS: u8 = 5;

/// The lowest level at which a leader may correct the times that clients see; see [`TimeOffset`](crate::TimeOffset).
pub const LEVEL_OF_TIME_OFFSETS: u8 = 6;

/// The lowest level with maps besides the default one; see [`MapName`](crate::MapName).
pub const LEVEL_OF_MAPS: u8 = 7;

/// The lowest level with [`Operation::Elements`](crate::Operation::Elements) and
/// [`Operation::Rename`](crate::Operation::Rename).
pub const LEVEL_OF_ELEMENTS: u8 = 8;

/// The lowest level with the [versioned map](crate::versioned).
pub const LEVEL_OF_VERSIONS: u8 = 9;

/// The lowest level at which large values are stored once, in files of their own.
pub const LEVEL_OF_VALUE_FILES: u8 = 10;

/// The lowest level at which an election extends a lease by its whole time to live.
pub const LEVEL_OF_WHOLE_LEASES: u8 = 11;

/// The lowest level with replicated attributes of members, and with replicated users.
pub const LEVEL_OF_RECORDS: u8 = 12;

/// The lowest level with writes that are larger than a log entry.
pub const LEVEL_OF_LARGE_WRITES: u8 = 15;

/// The lowest level at which calls about keys need not read or write their values.
pub const LEVEL_OF_HEADS: u8 = 16;

/// The lowest level at which a purge can drop the changes of the compacted revision without adding a revision.
pub(crate) const LEVEL_OF_FULL_PURGES: u8 = 16;

/// The lowest level at which each outage extends the leases, not only the first after a renewal.
pub const LEVEL_OF_OUTAGES: u8 = 16;

/// The lowest level at which a commit can have [predecessors](crate::Predecessor).
pub const LEVEL_OF_PREDECESSORS: u8 = 17;

/// The lowest level at which a commit can have a [turn](crate::Turn), or a condition that keys are
/// [unwritten](crate::Unwritten).
pub const LEVEL_OF_TURNS: u8 = 19;

/// The lowest level with [transactions over several maps](crate::MapTxn).
pub const LEVEL_OF_MAP_TXNS: u8 = 20;

/// The lowest level with a [history of terms](crate::TermHistory).
pub const LEVEL_OF_TERM_HISTORY: u8 = 22;

/// The lowest level at which turns share keys and [hold expiry](crate::Body::HoldExpiry) in single maps, and at
/// which staged commits name their maps.
pub const LEVEL_OF_CLAIMS: u8 = 22;

/// The lowest level at which transactions over several maps can [depend on ranges](crate::RangeCondition).
pub const LEVEL_OF_RANGE_TXNS: u8 = 22;

/// The level of the previous release. This program refuses servers below it, and raises older data to it before the first
/// write. So only the state machine needs to know what lower levels mean.
pub const LEVEL_MIN: u8 = 22;

/// The highest level that this program understands.
pub const LEVEL: u8 = 22;
