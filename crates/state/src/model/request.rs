//! Client requests as plain values. The client port makes them from the messages of `map.proto`; commands carry them.
//!
//! Keys and values are [`Bytes`]: slices of the request or of the log entry, never copies. These types check nothing;
//! [`crate::validate`] does.

use std::num::NonZeroU64;

use bytes::Bytes;
use raftmap_raft::LogIndex;

use super::key_range::KeyRange;
use super::level::{LEVEL_FIRST, LEVEL_OF_ELEMENTS, LEVEL_OF_MAPS, LEVEL_OF_RENEWALS, LEVEL_OF_VERSIONS};
use super::record::Record;

/// A change of the map. Each request is one log entry and applied atomically.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WriteRequest {
    /// Sets keys.
    Put(Put),
    /// Removes keys.
    Delete(Delete),
    /// Runs one of two lists of operations, depending on conditions.
    Txn(Txn),
    /// A transaction that waits at a server until its conditions hold. If they do not hold when it is applied, it has
    /// no effect and can be proposed again with the same [`SessionTag`]. Needs [`crate::LEVEL_OF_RENEWALS`].
    AwaitedTxn(Txn),
    /// Removes all keys of the map at once, however many there are. Needs [`crate::LEVEL_OF_MAPS`].
    DropMap,
    /// Changes the versioned map. The map of the write must be the default one, which stays as it is. Needs
    /// [`crate::LEVEL_OF_VERSIONS`].
    Versioned(Box<super::versioned::request::Write>),
}

/// Sets one or more keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Put {
    /// The keys to set; no key may occur twice.
    pub entries: Vec<PutEntry>,
    /// Whether the response includes the previous records.
    pub return_previous: bool,
}

/// One key to set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PutEntry {
    /// The key.
    pub key: Bytes,
    /// The new value.
    pub value: Bytes,
    /// Time to live, in milliseconds from the log time of this write. `None`: the key does not expire; an earlier
    /// expiry is removed.
    pub ttl_ms: Option<NonZeroU64>,
}

/// Removes one or more keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Delete {
    /// The keys to remove; no key may occur twice.
    pub keys: Vec<Bytes>,
    /// Whether the response includes the previous records.
    pub return_previous: bool,
}

/// Runs `then` if all conditions hold, else `otherwise`. Operations run in order; each sees the effects of those before
/// it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Txn {
    /// The conditions. Without any, `then` runs.
    pub conditions: Vec<Condition>,
    /// Operations for the case that all conditions hold.
    pub then: Vec<Operation>,
    /// Operations for the case that a condition does not hold.
    pub otherwise: Vec<Operation>,
}

impl Txn {
    /// Whether it contains anything that needs [`crate::LEVEL_OF_RENEWALS`].
    pub(crate) fn needs_renewals(&self) -> bool {
        let of_condition = |condition: &Condition| matches!(condition.expected, Expected::ExpiresAt(_));
        let of_operation = |operation: &Operation| {
            !matches!(operation, Operation::Put(_) | Operation::Delete(_) | Operation::Get(_))
        };
        self.conditions.iter().any(of_condition) || self.then.iter().chain(&self.otherwise).any(of_operation)
    }

    /// Whether it contains anything that needs [`crate::LEVEL_OF_ELEMENTS`].
    fn needs_elements(&self) -> bool {
        let needs =
            |operation: &Operation| matches!(operation, Operation::Elements(_) | Operation::Rename(_));
        self.then.iter().chain(&self.otherwise).any(needs)
    }
}

impl WriteRequest {
    /// Whether it can give elements to a key.
    pub(crate) fn needs_elements(&self) -> bool {
        matches!(self, Self::Txn(txn) | Self::AwaitedTxn(txn) if txn.needs_elements())
    }

    /// The feature level that the cluster needs for this request; see [`crate::LEVEL`].
    pub fn level(&self) -> u8 {
        match self {
            _ if self.needs_elements() => LEVEL_OF_ELEMENTS,
            Self::Txn(txn) if txn.needs_renewals() => LEVEL_OF_RENEWALS,
            Self::AwaitedTxn(_) => LEVEL_OF_RENEWALS,
            Self::DropMap => LEVEL_OF_MAPS,
            Self::Versioned(_) => LEVEL_OF_VERSIONS,
            _ => LEVEL_FIRST,
        }
    }
}

/// A condition on one key.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Condition {
    /// The key.
    pub key: Bytes,
    /// The expected state of the key.
    pub expected: Expected,
}

/// The state of a key that a [`Condition`] expects.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Expected {
    /// The key exists (`true`) or is absent (`false`).
    Exists(bool),
    /// The write at this log index was the last to set the key. Index 0: the key is absent.
    Revision(LogIndex),
    /// The key exists and has this value.
    Value(Bytes),
    /// The key exists and expires at this cluster time, in milliseconds; `None`: it never expires. Use this to detect
    /// an [`Operation::Extend`], which does not change the revision. Needs [`crate::LEVEL_OF_RENEWALS`].
    ExpiresAt(Option<NonZeroU64>),
}

impl Expected {
    /// `record` is `None` if the key is absent.
    pub(crate) fn is_met_by(&self, record: Option<&Record>) -> bool {
        match self {
            Self::Exists(exists) => record.is_some() == *exists,
            Self::Revision(revision) => record.map_or(LogIndex(0), |record| record.revision) == *revision,
            Self::Value(value) => record.is_some_and(|record| record.value == *value),
            Self::ExpiresAt(deadline) => record.is_some_and(|record| record.expires_at_ms == *deadline),
        }
    }
}

/// One step of a [`Txn`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Sets a key.
    Put(PutEntry),
    /// Removes a key.
    Delete(Bytes),
    /// Reads a key.
    Get(Bytes),
    /// Changes when a key expires. Needs [`crate::LEVEL_OF_RENEWALS`].
    Extend(ExtendEntry),
    /// Adds to a number. Needs [`crate::LEVEL_OF_RENEWALS`].
    Add(AddEntry),
    /// Sends a message to watchers. Needs [`crate::LEVEL_OF_RENEWALS`].
    Publish(PublishEntry),
    /// Sets the time at which a key expires. Needs [`crate::LEVEL_OF_RENEWALS`].
    ExpireAt(ExpireAtEntry),
    /// Sets a key and changes its elements. Needs [`crate::LEVEL_OF_ELEMENTS`].
    Elements(ElementsEntry),
    /// Moves a key. Needs [`crate::LEVEL_OF_ELEMENTS`].
    Rename(RenameEntry),
}

impl Operation {
    /// The key that the operation reads or changes.
    pub fn key(&self) -> &Bytes {
        match self {
            Self::Put(PutEntry { key, .. })
            | Self::Extend(ExtendEntry { key, .. })
            | Self::Add(AddEntry { key, .. })
            | Self::Publish(PublishEntry { key, .. })
            | Self::ExpireAt(ExpireAtEntry { key, .. })
            | Self::Elements(ElementsEntry { key, .. })
            | Self::Rename(RenameEntry { key, .. })
            | Self::Delete(key)
            | Self::Get(key) => key,
        }
    }

    /// Changes of elements do not count if they set at most two per removed one: a removal from a sorted set also
    /// updates its index.
    pub(crate) fn may_grow_the_map(&self) -> bool {
        match self {
            Self::Put(_) | Self::Add(_) => true,
            Self::Elements(ElementsEntry { changes, .. }) => {
                let removed = changes.iter().filter(|(_, value)| value.is_none()).count();
                removed == 0 || changes.iter().count() > 3 * removed
            }
            _ => false,
        }
    }

    /// The size of its keys, values and elements.
    pub(crate) fn content_bytes(&self) -> usize {
        let value = match self {
            Self::Put(PutEntry { value, .. }) | Self::Publish(PublishEntry { value, .. }) => value.len(),
            Self::Elements(ElementsEntry { value, changes, .. }) => value.len() + changes.bytes().len(),
            Self::Rename(RenameEntry { to, .. }) => to.len(),
            _ => 0,
        };
        self.key().len() + value
    }
}

/// Changes when a key expires. Value and revision stay the same. If the key is absent, nothing happens.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExtendEntry {
    /// The key.
    pub key: Bytes,
    /// New time to live, in milliseconds from the log time of this write. `None`: the key does not expire.
    pub ttl_ms: Option<NonZeroU64>,
}

/// Like [`ExtendEntry`], but with an absolute time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExpireAtEntry {
    /// The key.
    pub key: Bytes,
    /// The cluster time, in milliseconds. If it has passed, the key expires at once.
    pub time_ms: NonZeroU64,
}

/// Adds to a number in decimal digits. An absent key counts as 0. The key's expiry stays the same.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AddEntry {
    /// The key.
    pub key: Bytes,
    /// The amount to add.
    pub amount: i64,
}

/// Sends a message to the current watchers of a key, whether it exists or not. The message is not stored, so later
/// watchers do not receive it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PublishEntry {
    /// The key.
    pub key: Bytes,
    /// The message.
    pub value: Bytes,
}

/// Sets the value of a key and changes its *elements*: an ordered map of names and values that belongs to the key. The
/// key keeps its expiry and its other elements. It loses them when it is put, deleted or expires.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ElementsEntry {
    /// The key. It is created if it is absent.
    pub key: Bytes,
    /// The new value.
    pub value: Bytes,
    /// The elements to set and to remove.
    pub changes: ElementChanges,
}

/// Moves the value, expiry and elements of a key to another key, which is replaced. If the key is absent, nothing
/// happens.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RenameEntry {
    /// The key.
    pub key: Bytes,
    /// Its new name.
    pub to: Bytes,
}

/// Reads keys at one revision.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Get {
    /// The keys. For a key that occurs twice, the response has two records.
    pub keys: Vec<Bytes>,
}

/// Reads a range of keys, in order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Scan {
    /// The first key that may be read (inclusive).
    pub start: Bytes,
    /// The end of the range (exclusive). Empty: the range goes to the last key.
    pub end: Bytes,
    /// The maximum number of records over all pages; 0: no limit.
    pub limit: u32,
    /// Reads from the end of the range to its start.
    pub reverse: bool,
    /// Omits the values: they are empty in the response.
    pub keys_only: bool,
}

/// Returns the current records of some ranges, then every change to them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Watch {
    /// The ranges, in any order; they may overlap. Empty: all keys.
    pub ranges: Vec<KeyRange>,
    /// Omits the values: they are empty.
    pub keys_only: bool,
    /// Also returns the messages of each [`Operation::Publish`] to these keys.
    pub messages: bool,
    /// Where the watch begins.
    pub from: WatchFrom,
}

/// Where a watch begins.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum WatchFrom {
    /// With the current records.
    #[default]
    Records,
    /// With the changes after this log index, which is [`crate::WatchPage::through`] of an earlier watch.
    After(LogIndex),
    /// At the position where an earlier watch stopped: [`crate::WatchPage::next`] of its last page.
    Place(Bytes),
}

/// The ID of a session: a random number or, below [`crate::LEVEL_OF_RANDOM_SESSIONS`], the log index of the entry that
/// opened it. 0 is not a session.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SessionId(pub u64);

impl SessionId {
    /// The highest bit marks random IDs. No log index has it.
    const RANDOM_BIT: u64 = 1 << 63;

    /// Makes an ID from 63 random bits.
    pub fn random(bits: u64) -> Self {
        Self(bits | Self::RANDOM_BIT)
    }

    /// Whether the ID is random, not a log index.
    pub fn is_random(self) -> bool {
        self.0 & Self::RANDOM_BIT != 0
    }
}

/// Makes a write exactly-once (Raft dissertation, section 6.3): a write with the same session and sequence is not
/// applied again and returns the first response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SessionTag {
    /// The session's ID, from [`crate::SessionOpened`].
    pub session_id: SessionId,
    /// The number of the write in its session, from 1. Each number stands for one write; the order does not matter.
    pub sequence: u64,
    /// The client has received all responses below this sequence, so the session can delete them.
    pub acknowledged_below: u64,
}

/// Changes to the elements of a key, in order: each sets or removes the element with a name.
///
/// They stay encoded from the client to the state machine, because a request can have tens of thousands.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ElementChanges(pub(crate) Bytes);
