//! Versions of keys, and the changes that create them.

use bytes::Bytes;

/// Every this many versions of a key, one becomes the target of the shortcuts of those after it. A constant of the
/// format.
const SHORTCUT_VERSIONS: i64 = 128;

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

/// The stored state of a key after a put.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Version {
    pub(crate) created: Position,
    pub(crate) written: Position,
    pub(crate) number: i64,
    pub(crate) lease: i64,
    /// The version that this one replaced.
    pub(crate) previous: Option<Position>,
    /// An earlier version, so that a read far in the past need not visit all versions since.
    pub(crate) shortcut: Option<Position>,
    pub(crate) value: Bytes,
}

impl Version {
    /// The version that a put at `written` creates, after `old` if the key exists.
    pub(super) fn next(old: Option<&Self>, written: Position, value: Bytes, lease: i64) -> Self {
        let Some(old) = old else {
            return Self {
                created: written,
                written,
                number: 1,
                lease,
                previous: None,
                shortcut: None,
                value,
            };
        };
        let previous = Some(old.written);
        let shortcut = if old.number % SHORTCUT_VERSIONS == 0 { previous } else { old.shortcut };
        let number = old.number.saturating_add(1);
        Self { created: old.created, written, number, lease, previous, shortcut, value }
    }

    /// The next version to visit in a search for the one that a read at `at` sees. A shortcut must not skip that one.
    pub(super) fn earlier(&self, at: Position) -> Option<Position> {
        self.shortcut.filter(|shortcut| *shortcut >= at).or(self.previous)
    }

    pub(crate) fn into_key_value(self, key: Bytes) -> KeyValue {
        KeyValue {
            key,
            value: self.value,
            create_revision: self.created.revision,
            mod_revision: self.written.revision,
            version: self.number,
            lease: self.lease,
        }
    }
}

/// A row of the table of changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Change {
    pub(crate) log_time_ms: u64,
    pub(crate) key: Bytes,
    /// The version that the change replaced or deleted.
    pub(crate) previous: Option<Position>,
    /// `None`: the key was deleted.
    pub(crate) version: Option<Version>,
}

/// A row of the table of deletions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Deletion {
    pub(crate) created: Position,
    /// The deleted version.
    pub(crate) written: Position,
    pub(crate) key: Bytes,
}
