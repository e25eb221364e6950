//! Versions of keys, and the changes that create them.

use bytes::Bytes;

use crate::model::address::Address;
use crate::model::key_range::KeyRange;

/// Values go to value files from this size on. A constant of the format: snapshots hold each of them only once.
pub(crate) const FILED_BYTES_MIN: usize = 256;

/// Each shortcut of a version leads back about 2 to the power of this times as far as the one before. A constant of
/// the format.
const SHORTCUT_BITS: u32 = 4;
pub(crate) const SHORTCUTS_MAX: usize = (i64::BITS / SHORTCUT_BITS) as usize;

/// Marks the steps of imported versions. Several of them can have the same revision, and so can earlier changes of
/// this map.
pub(crate) const IMPORTED: u64 = 1 << 63;

/// The place of a change in the history.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    /// The revision.
    pub revision: i64,
    /// The number of earlier changes in the revision.
    pub step: u64,
}

impl Position {
    /// The position of the first change of a revision.
    pub fn start_of(revision: i64) -> Self {
        Self { revision, step: 0 }
    }

    /// The position at which a read sees exactly this revision.
    pub fn after(revision: i64) -> Self {
        Self::start_of(revision.saturating_add(1))
    }
}

/// A key with its value and metadata.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyValue {
    /// The key.
    pub key: Bytes,
    /// Its value.
    pub value: Bytes,
    /// The revision that last created the key.
    pub create_revision: i64,
    /// The revision that last set the key.
    pub mod_revision: i64,
    /// How often the key was set since it was created, from 1.
    pub version: i64,
    /// The lease with which the key is deleted; 0: none.
    pub lease: i64,
}

/// A value in a row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    Inline(Bytes),
    Filed(Address),
    /// The new value of a change that came with a snapshot: the row that holds its version has it. Also a value that a
    /// query only measures.
    Omitted {
        bytes: u32,
    },
}

impl Value {
    pub(crate) fn len(&self) -> usize {
        match self {
            Self::Inline(value) => value.len(),
            Self::Filed(Address { bytes, .. }) | Self::Omitted { bytes } => *bytes as usize,
        }
    }

    pub fn address(&self) -> Option<Address> {
        if let Self::Filed(address) = self { Some(*address) } else { None }
    }

    /// Replaces a large inline value by the address that `file` returns, if any.
    pub(crate) fn file_if_large(&mut self, file: impl FnOnce(&[u8]) -> Option<Address>) {
        if let Self::Inline(value) = self
            && value.len() >= FILED_BYTES_MIN
            && let Some(address) = file(value)
        {
            *self = Self::Filed(address);
        }
    }
}

/// The stored state of a key after a put.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Version {
    pub(crate) created: Position,
    pub(crate) written: Position,
    pub(crate) number: i64,
    pub(crate) lease: i64,
    /// The last earlier versions whose numbers are multiples of 16, 256 and so on, so that a read far in the past need
    /// not visit all versions since.
    pub(crate) shortcuts: Vec<Position>,
    pub(crate) value: Value,
    /// Whether its row has the form of feature level 9, which holds the value however large it is.
    pub(crate) is_of_level_9: bool,
}

impl Version {
    /// The version that a put at `written` creates, after `old` if the key exists.
    pub(crate) fn next(old: Option<&Self>, written: Position, value: Value, lease: i64) -> Self {
        let first = Self {
            created: written,
            written,
            number: 1,
            lease,
            shortcuts: Vec::new(),
            value,
            is_of_level_9: false,
        };
        let Some(old) = old else { return first };
        let renewed = (old.number.trailing_zeros() / SHORTCUT_BITS) as usize;
        let shortcuts =
            std::iter::repeat_n(old.written, renewed).chain(old.shortcuts.iter().skip(renewed).copied());
        Self {
            created: old.created,
            number: old.number.saturating_add(1),
            shortcuts: shortcuts.collect(),
            ..first
        }
    }

    /// The next change to visit in a search for the version that a read at `at` sees: the earliest known one that this
    /// read does not see.
    pub(crate) fn earliest_unseen(&self, at: Position) -> Position {
        self.shortcuts.iter().copied().rfind(|shortcut| *shortcut >= at).unwrap_or(self.written)
    }

    /// The value is empty unless it is inline.
    pub(crate) fn into_key_value(self, key: Bytes) -> KeyValue {
        KeyValue {
            key,
            value: if let Value::Inline(value) = self.value { value } else { Bytes::new() },
            create_revision: self.created.revision,
            mod_revision: self.written.revision,
            version: self.number,
            lease: self.lease,
        }
    }
}

/// A row of the history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    pub(crate) log_time_ms: u64,
    pub effect: Effect,
}

/// What a change did. It needs no earlier change, so history can be dropped from its start without reading it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// The rest of the new version follows from the previous one.
    Put {
        key: Bytes,
        lease: i64,
        value: Value,
        previous: Option<Version>,
    },
    /// The table of deleted versions has the version.
    Delete(Bytes),
    Bulk(Bulk),
}

/// The deletion of many keys, as one change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bulk {
    pub(crate) range: KeyRange,
    /// Only the keys of this lease.
    pub(crate) lease: Option<i64>,
}

impl Bulk {
    pub(crate) fn has_lease_of(&self, version: &Version) -> bool {
        self.lease.is_none_or(|lease| lease == version.lease)
    }
}

/// A bulk deletion whose keys still have rows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Sweep {
    pub(crate) at: Position,
    /// The keys whose rows are not removed yet.
    pub(crate) rest: Bulk,
    /// The number of keys that were imported before it.
    pub(crate) imported: u64,
}

impl Sweep {
    /// Whether this has deleted the version in the row of a current key.
    pub(crate) fn has_deleted(&self, key: &[u8], version: &Version) -> bool {
        let is_earlier = match version.written.step.checked_sub(IMPORTED) {
            Some(imported_before) => imported_before < self.imported,
            None => version.written < self.at,
        };
        is_earlier && self.rest.has_lease_of(version) && self.rest.range.contains(key)
    }
}
