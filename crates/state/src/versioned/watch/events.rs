//! Turns changes into the events of one watcher.

use bytes::Bytes;

use crate::engine::{Engine, Snapshot};
use crate::error::StateError;
use crate::format::versioned::OldChange;
use crate::model::versioned::request::Keys;
use crate::model::versioned::version::{Bulk, Change, Effect, KeyValue, Position, Value, Version};
use crate::versioned::change_row::{CHANGE_BYTES, ChangeRow};
use crate::versioned::read::view::View;

/// The most bytes of events that a watcher gets for one revision. They are all in memory at once. The largest
/// put fits with its previous value.
pub const REVISION_BYTES_MAX: usize = 66 << 20;

/// A change of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The key after a put. After a deletion, only `key` and `mod_revision` are set.
    pub current: KeyValue,
    /// The key before the change, if it existed and the watcher wants it.
    pub previous: Option<KeyValue>,
}

impl Event {
    /// Whether the key was deleted.
    pub fn is_deletion(&self) -> bool {
        self.current.version == 0
    }
}

/// An event whose values may still be in files.
pub(crate) struct Unread {
    revision: i64,
    key: Bytes,
    /// The version after the change, and the one before.
    versions: [Option<Version>; 2],
}

/// Why a change has no events.
pub(crate) enum Stop {
    /// It would take too long for this read.
    GaveUp,
    /// The events of its revision exceed [`REVISION_BYTES_MAX`].
    TooLarge,
    Failed(StateError),
}

impl<T: Into<StateError>> From<T> for Stop {
    fn from(error: T) -> Self {
        Self::Failed(error.into())
    }
}

/// Collects the events of one page.
pub(crate) struct Events<'a, E: Engine> {
    pub(crate) view: &'a View<E>,
    pub(crate) keys: &'a Keys,
    /// Whether puts, deletions and previous values are wanted.
    pub(crate) puts: bool,
    pub(crate) deletions: bool,
    pub(crate) previous: bool,
    pub(crate) give_up_bytes: usize,
    pub(crate) events: Vec<Unread>,
    /// What was read so far, including changes of other keys.
    pub(crate) read_bytes: usize,
    /// The size of the events of the current revision.
    pub(crate) revision_bytes: usize,
}

impl<E: Engine> Events<'_, E> {
    pub(crate) fn add_change(&mut self, change: ChangeRow) -> Result<(), Stop> {
        self.count(change.cost_bytes(), false)?;
        let ChangeRow { at, is_old, row } = change;
        if is_old {
            return self.add_old(at, OldChange::decode(row)?);
        }
        match Change::decode(row)?.effect {
            Effect::Put { key, lease, value, previous } if self.puts && self.keys.contains(&key) => {
                let version = match value {
                    Value::Omitted { .. } => self.view.version(&key, Position { step: at.step + 1, ..at })?,
                    value => Some(Version::next(previous.as_ref(), at, value, lease)),
                };
                let version =
                    version.ok_or(StateError::Inconsistent("the version of a change is missing"))?;
                self.add(at, key, Some(version), previous)
            }
            Effect::Delete(key) if self.deletions && self.keys.contains(&key) => {
                let previous = self.previous.then(|| self.view.deleted_by(&key, at)).transpose()?;
                self.add(at, key, None, previous)
            }
            Effect::Bulk(bulk) if self.deletions => self.add_bulk(at, &bulk),
            _ => Ok(()),
        }
    }

    fn add_old(
        &mut self,
        at: Position,
        OldChange { key, previous, version, .. }: OldChange,
    ) -> Result<(), Stop> {
        let is_wanted = if version.is_some() { self.puts } else { self.deletions };
        if !is_wanted || !self.keys.contains(&key) {
            return Ok(());
        }
        let previous =
            previous.filter(|_| self.previous).map(|written| self.view.old_version(written)).transpose()?;
        self.add(at, key, version, previous)
    }

    /// The deleted keys are those that a read at the position of the change sees.
    fn add_bulk(&mut self, at: Position, bulk: &Bulk) -> Result<(), Stop> {
        let keys = match self.keys {
            Keys::One(key) => bulk.range.contains(key).then(|| self.keys.clone()),
            Keys::Range(range) => range.intersection(&bulk.range).map(Keys::Range),
        };
        let Some(keys) = keys else { return Ok(()) };
        if matches!(keys, Keys::Range(_)) && self.give_up_bytes < usize::MAX {
            return Err(Stop::GaveUp);
        }
        let view = self.view;
        // Measured first, so that too many events take no memory.
        let mut bytes = self.revision_bytes;
        for found in view.versions(&keys, at, false)? {
            let (key, version) = found?;
            if !bulk.has_lease_of(&version) {
                self.read_bytes += CHANGE_BYTES + key.len();
                continue;
            }
            bytes += CHANGE_BYTES + key.len() + if self.previous { version.value.len() } else { 0 };
            if bytes > REVISION_BYTES_MAX {
                return Err(Stop::TooLarge);
            }
        }
        if bytes == self.revision_bytes {
            return Ok(());
        }
        view.versions(&keys, at, false)?.try_for_each(|found| {
            let (key, version) = found?;
            if bulk.has_lease_of(&version) { self.add(at, key, None, Some(version)) } else { Ok(()) }
        })
    }

    fn add(
        &mut self,
        at: Position,
        key: Bytes,
        version: Option<Version>,
        previous: Option<Version>,
    ) -> Result<(), Stop> {
        let previous = match previous.filter(|_| self.previous) {
            // As in etcd, it is the version before the whole transaction.
            Some(previous) if previous.written.revision == at.revision => {
                self.view.version(&key, Position::start_of(at.revision))?
            }
            previous => previous,
        };
        let values = version.iter().chain(&previous).map(|version| version.value.len());
        self.count(CHANGE_BYTES + key.len() + values.sum::<usize>(), true)?;
        self.events.push(Unread { revision: at.revision, key, versions: [version, previous] });
        Ok(())
    }

    /// Reads the values of all events together. Previous ones are often old, and each would wait for the disk.
    pub(crate) fn read_values(mut self) -> Result<Vec<Event>, StateError> {
        let versions = self.events.iter_mut().flat_map(|event| event.versions.iter_mut().flatten());
        let (addresses, values): (Vec<_>, Vec<_>) =
            versions.filter_map(|version| Some((version.value.address()?, &mut version.value))).unzip();
        if self.view.reads_values && !addresses.is_empty() {
            let read = self.view.snapshot.read_values(&addresses)?;
            values.into_iter().zip(read).for_each(|(value, read)| *value = Value::Inline(read));
        }
        let event = |Unread { revision, key, versions: [current, previous] }| Event {
            previous: previous.map(|previous| previous.into_key_value(key.clone())),
            current: match current {
                Some(current) => current.into_key_value(key),
                None => KeyValue { key, mod_revision: revision, ..KeyValue::default() },
            },
        };
        Ok(self.events.into_iter().map(event).collect())
    }

    fn count(&mut self, bytes: usize, is_event: bool) -> Result<(), Stop> {
        self.read_bytes += bytes;
        self.revision_bytes += if is_event { bytes } else { 0 };
        if self.read_bytes > self.give_up_bytes {
            Err(Stop::GaveUp)
        } else if self.revision_bytes > REVISION_BYTES_MAX {
            Err(Stop::TooLarge)
        } else {
            Ok(())
        }
    }
}
