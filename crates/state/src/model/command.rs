//! Commands: what log entries make the state machine do.
//!
//! A command carries everything that its outcome depends on: servers may run with different flags, but the outcome must
//! be the same on all of them. Each limit has one source:
//!
//! | limit | where it is |
//! |---|---|
//! | response size | each write: [`Write::answer_bytes_max`] |
//! | idle expiry, kept responses and bytes | the command that opened the session: [`SessionLimits`] |
//! | number of sessions | the command that opens the next session: [`SessionLimits`] |
//! | how long a session must be idle before a new one may replace it | the command that opens the new one: [`NewSession`] |
//! | expired rows that one entry removes | constants of the format: [`crate::limits`] |
//! | how the size of a response is counted | constants of the format: [`crate::limits`] |
//! | sizes and numbers of keys, values and operations | checked before the proposal ([`crate::validate`]); apply accepts whatever decodes |

use bytes::Bytes;
use raftmap_raft::NodeId;

use super::level::{
    LEVEL_OF_CLAIMS, LEVEL_OF_HEADS, LEVEL_OF_LARGE_WRITES, LEVEL_OF_MAP_TXNS, LEVEL_OF_MAPS,
    LEVEL_OF_PREDECESSORS, LEVEL_OF_RANGE_TXNS, LEVEL_OF_RECORDS, LEVEL_OF_TURNS,
};
use super::map_name::MapName;
use super::request::{Operation, SessionId, SessionTag, WriteRequest};
use super::time_offset::TimeOffset;
use super::trace::TraceContext;
use super::turn::{Turn, Unwritten};

/// A command of the state machine. [`raftmap_raft::Payload::Command`] holds it in encoded form.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Command {
    /// Log time when the leader proposed the command, in milliseconds. `None` leaves log time unchanged.
    pub stamped_time_ms: Option<u64>,
    /// The trace that the command belongs to, if the client sent one. Needs [`crate::LEVEL_OF_TRACES`].
    pub trace: Option<TraceContext>,
    /// The change to apply.
    pub body: Body,
}

/// What a [`Command`] does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Body {
    /// Changes the map.
    Write(Write),
    /// Opens a session whose ID is the index of this entry.
    OpenSession(SessionLimits),
    /// Opens a session whose ID was drawn at random by the server that received the request.
    /// Needs [`crate::LEVEL_OF_RANDOM_SESSIONS`].
    OpenDrawnSession(NewSession),
    /// Advances log time, so that keys and sessions expire without other traffic.
    Time,
    /// Records a member's identity when it first connects.
    RecordMember(Member),
    /// Sets the addresses of a member, or of a server that is about to become one.
    IntroduceMember(MemberAddress),
    /// Raises the cluster's feature level; see [`crate::LEVEL`]. A lower level changes nothing.
    RaiseLevel(u8),
    /// Starts an integrity scan: all servers hash their rows at this entry, to find corrupted ones.
    Scan,
    /// Corrects the times that clients see. Needs [`crate::LEVEL_OF_TIME_OFFSETS`].
    SetTimeOffset(TimeOffset),
    /// Says that the wall clocks have set log time after an outage, so that it may have jumped ahead. Needs
    /// [`crate::LEVEL_OF_OUTAGES`].
    Outage,
    /// Lets keys of each of these maps expire only up to its log time, until the next such command, or until
    /// expiry resumes in the next term.
    /// Needs [`crate::LEVEL_OF_CLAIMS`].
    HoldExpiry(Vec<(MapName, u64)>),
    /// Stores a piece of a large write. Needs [`crate::LEVEL_OF_LARGE_WRITES`].
    Part(Box<Part>),
    /// Applies a write that is encoded as blocks. Needs [`crate::LEVEL_OF_LARGE_WRITES`].
    Commit(Box<Commit>),
}

/// A change of the map.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Write {
    /// The map to change. Any map but the default one needs [`crate::LEVEL_OF_MAPS`].
    pub map: MapName,
    /// The requested change.
    pub request: WriteRequest,
    /// Makes the write exactly-once. Without a tag, each copy of the write in the log is applied.
    pub session: Option<SessionTag>,
    /// The largest response that the proposing server accepts, in bytes. If the response is larger, nothing is applied
    /// and the result is [`crate::Refusal::AnswerTooLarge`].
    pub answer_bytes_max: u32,
}

// A write is moved many times, and above 128 bytes each move becomes a call of `memcpy`.
const _: () = assert!(size_of::<Write>() <= 128);

impl Write {
    /// Whether a nearly full disk refuses it.
    pub fn may_grow_the_map(&self) -> bool {
        match &self.request {
            // They are small, and an alarm for the full disk is one of them.
            _ if self.map.is_records() => false,
            WriteRequest::Put(_) => true,
            WriteRequest::Delete(_) | WriteRequest::DropMap => false,
            WriteRequest::Versioned(write) => write.request.may_grow_the_map(),
            WriteRequest::Txn(txn) | WriteRequest::AwaitedTxn(txn) => {
                txn.then.iter().chain(&txn.otherwise).any(Operation::may_grow_the_map)
            }
        }
    }

    /// The feature level that the cluster needs for this write; see [`crate::LEVEL`].
    pub fn level(&self) -> u8 {
        let level = self.request.level();
        match &self.map {
            map if map.is_default() => level,
            map if map.is_records() => LEVEL_OF_RECORDS,
            _ => level.max(LEVEL_OF_MAPS),
        }
    }
}

/// Limits of a session. The server that proposes its opening sets them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionLimits {
    /// The session expires after this idle time, in milliseconds of log time.
    pub idle_expiry_ms: u64,
    /// How many responses the session keeps until its client acknowledges them; at least 1.
    pub in_flight_max: u32,
    /// Total size of these responses. One response is kept even if it alone is larger.
    pub kept_bytes_max: u64,
    /// How many sessions can be open at once; at least 1. Opening one more closes an expired one or else the least
    /// recently used one, unless that is still in use.
    pub sessions_max: u32,
}

/// A session to be opened with a random ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NewSession {
    /// The new ID, see [`SessionId::random`]. If another session has it, no session is opened.
    pub session_id: SessionId,
    /// Limits of the session.
    pub limits: SessionLimits,
    /// A session that was used within this time, in milliseconds of log time, is not closed to make room for this one.
    pub in_use_ms: u64,
}

impl Default for SessionLimits {
    /// One hour, 1,024 responses, 8 MiB, 32,768 sessions. A session that keeps one small response takes about 1.5 KiB
    /// of memory on each server, so all of them take 50 MiB.
    fn default() -> Self {
        Self { idle_expiry_ms: 3_600_000, in_flight_max: 1024, kept_bytes_max: 8 << 20, sessions_max: 32_768 }
    }
}

/// The identity of a server, which `init` wrote to its data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Member {
    /// The server's ID in the cluster.
    pub node_id: NodeId,
    /// A random number that `init` draws for each data directory. It reveals a wiped disk: the new directory has
    /// another one.
    pub incarnation: u128,
    /// A hash of the initial members; the same on every server of a cluster.
    pub founding_hash: u128,
}

/// The addresses of a new server, or of a member that moved.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberAddress {
    /// The server's ID in the cluster.
    pub node_id: NodeId,
    /// The address for other servers, as `host:port`.
    pub peer_address: String,
    /// The address for clients, as `host:port`.
    pub client_address: String,
    /// The member to remove in the same membership change that makes this server a voter.
    pub replaces: Option<NodeId>,
}

/// The random number that the parts of a large write share.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct StageId(pub u128);

/// A piece of a large write. Parts can arrive in any order, and more than once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Part {
    /// The write that it belongs to.
    pub stage: StageId,
    /// Its position among the parts, from 0.
    pub nth: u32,
    /// All parts are removed after this time without a further one or a commit.
    pub keep_ms: u64,
    /// The map that the write will change.
    pub map: MapName,
    /// Whether a nearly full disk refuses the write.
    pub grows: bool,
    /// Whether `bytes` include the start of a block.
    pub starts_block: bool,
    /// Whether they include its end.
    pub ends_block: bool,
    /// A block, or a piece of one.
    pub bytes: Bytes,
}

/// Applies the blocks of a write, all or none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Commit {
    /// The map to change.
    pub map: MapName,
    /// See [`Write::session`].
    pub session: Option<SessionTag>,
    /// Whether a nearly full disk refuses the write.
    pub grows: bool,
    /// Whether it only extends the life of one key, which a busy leader does first.
    pub is_renewal: bool,
    /// With a limit as in [`Write::answer_bytes_max`], operations have results. Only those of gets and additions have
    /// values, and hashes are not joined. Needs [`crate::LEVEL_OF_HEADS`].
    pub answer_bytes_max: Option<u32>,
    /// Whether its only block has [parts for several maps](crate::MapTxn). It then has `answer_bytes_max`, names the
    /// default map, and needs [`crate::LEVEL_OF_MAP_TXNS`].
    pub is_of_maps: bool,
    /// Further conditions. A commit with them has no `answer_bytes_max`, and needs [`crate::LEVEL_OF_PREDECESSORS`].
    pub predecessors: Vec<Predecessor>,
    /// Needs [`crate::LEVEL_OF_TURNS`].
    pub turn: Option<Turn>,
    /// A further condition. Needs [`crate::LEVEL_OF_TURNS`].
    pub unwritten: Option<Unwritten>,
    /// The maps that its staged blocks change, for the leader's turns, if they are known. Needs
    /// [`crate::LEVEL_OF_CLAIMS`].
    pub staged_maps: Option<Vec<MapName>>,
    /// Set if a transaction over several maps [depends on ranges](crate::RangeCondition): the keys that must still
    /// exist. Needs [`crate::LEVEL_OF_RANGE_TXNS`].
    pub unexpired: Option<Vec<(MapName, Bytes)>>,
    /// What to apply.
    pub blocks: Blocks,
}

/// Names a write before it has a revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WriteId {
    /// See [`SessionTag::session_id`].
    pub session_id: SessionId,
    /// See [`SessionTag::sequence`].
    pub sequence: u64,
}

/// The condition that an earlier transaction has succeeded, and was the last to set some keys. Its session must still
/// keep its result.
///
/// A predicted revision would not do: another leader may put another entry at that index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Predecessor {
    /// The transaction.
    pub write: WriteId,
    /// The keys that must have its revision.
    pub keys: Vec<Bytes>,
}

impl Commit {
    /// A commit without a session, results or further conditions.
    pub(crate) fn new(map: MapName, blocks: Blocks, grows: bool) -> Self {
        Self {
            map,
            session: None,
            grows,
            is_renewal: false,
            answer_bytes_max: None,
            is_of_maps: false,
            predecessors: Vec::new(),
            turn: None,
            unwritten: None,
            staged_maps: None,
            unexpired: None,
            blocks,
        }
    }

    /// The feature level that the cluster needs for this write; see [`crate::LEVEL`].
    pub fn level(&self) -> u8 {
        match self.answer_bytes_max {
            _ if self.unexpired.is_some() => LEVEL_OF_RANGE_TXNS,
            _ if self.staged_maps.is_some() => LEVEL_OF_CLAIMS,
            _ if self.is_of_maps => LEVEL_OF_MAP_TXNS,
            _ if self.turn.is_some() || self.unwritten.is_some() => LEVEL_OF_TURNS,
            _ if !self.predecessors.is_empty() => LEVEL_OF_PREDECESSORS,
            Some(_) => LEVEL_OF_HEADS,
            None => LEVEL_OF_LARGE_WRITES,
        }
    }
}

/// Where the blocks of a [`Commit`] are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Blocks {
    /// In the command itself.
    Inline(Vec<Bytes>),
    /// In earlier entries. If a part is missing, the result is [`crate::Refusal::ConditionsFail`].
    Staged {
        /// See [`Part::stage`].
        stage: StageId,
        /// The number of parts.
        parts: u32,
        /// Identifies the write in its session. A retry may have another stage, but has the same hash.
        request_hash: u128,
    },
}
