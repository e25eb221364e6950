//! One key in a draft: its state when it was read, its current content, and the operations that write the changes.

use std::num::NonZeroU64;

use bytes::{BufMut, Bytes};
use raftmap_raft::LogIndex;
use raftmap_state::{
    Condition, ElementChanges, ElementsEntry, ElementsId, Expected, ExpireAtEntry, ExtendEntry, KeyHead,
    Operation, PutEntry, Record, UnreadValue,
};

use crate::codec::take_u64;
use crate::collection::{Encoded, Structure, Type, due_ms};
use crate::limits::CHANGED_KEY_BYTES;
use crate::memory::memory_of_rows;
use crate::refusal::{Refusal, WRONG_TYPE};

/// About the memory for a decoded structure, besides its elements.
pub(super) const STRUCTURE_BYTES: usize = 1 << 10;

/// The memory for a key that is only read, besides its name.
const READ_KEY_BYTES: usize = 128;

/// The memory for a new value. Small ones are freed as fast as they are encoded, and the engine does not copy many rows.
pub(super) fn memory_of_value(value: &[u8]) -> usize {
    const SMALL_BYTES_MAX: usize = 1 << 10;
    value.len() * if value.len() <= SMALL_BYTES_MAX { 1 } else { 2 }
}

/// A table's index has a key for each block of 4 KiB, and is in memory several times while the table is written. So its
/// share for a key grows with the square of the key's length.
fn memory_of_index(key: &[u8]) -> usize {
    const SHORT_BYTES_MAX: usize = 256;
    (key.len().saturating_sub(SHORT_BYTES_MAX).pow(2) >> 8).min(12 * key.len())
}

/// When a key expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Expires {
    Never,
    /// This many milliseconds after the transaction is applied.
    In(u64),
    /// At this cluster time, in milliseconds since the Unix epoch.
    At(u64),
}

/// The revision and the expiry time of a key. Each change to the key changes one of them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KeyState {
    /// 0 if the key is absent.
    pub(super) revision: LogIndex,
    expires_at_ms: Option<NonZeroU64>,
}

impl KeyState {
    pub(crate) fn of(record: Option<&Record>) -> Self {
        record.map_or_else(Self::default, |record| Self {
            revision: record.revision,
            expires_at_ms: record.expires_at_ms,
        })
    }

    pub fn is_absent(self) -> bool {
        self.revision == LogIndex(0)
    }

    pub fn put(self, out: &mut Vec<u8>) {
        out.put_u64_le(self.revision.0);
        out.put_u64_le(self.expires_at_ms.map_or(0, NonZeroU64::get));
    }

    pub fn take(rest: &mut Bytes) -> Option<Self> {
        Some(Self { revision: LogIndex(take_u64(rest)?), expires_at_ms: NonZeroU64::new(take_u64(rest)?) })
    }
}

/// A key that exists.
pub(super) struct Current {
    pub(super) content: Content,
    pub(super) expires: Expires,
}

pub(super) enum Content {
    /// The start of a stored value that no command has needed yet.
    Unread(Bytes, Option<ElementsId>, UnreadValue),
    /// A string, or a structure that is not decoded.
    Value(Bytes, Option<ElementsId>),
    Structure(Box<Structure>),
    /// The value of a structure that is no longer decoded, and the changes to the stored rows of its key.
    Changes(Bytes, ElementChanges),
}

impl Content {
    pub(super) fn kind(&self) -> Type {
        match self {
            Self::Unread(value, ..) | Self::Value(value, _) | Self::Changes(value, _) => Type::of(value),
            Self::Structure(structure) => structure.kind(),
        }
    }

    /// Whether some of it is only in the state machine.
    pub(super) fn has_stored_rows(&self) -> bool {
        match self {
            Self::Value(_, elements) => elements.is_some(),
            Self::Unread(..) | Self::Changes(..) => true,
            Self::Structure(structure) => structure.has_stored_rows(),
        }
    }

    /// About its size. `None` if it has rows.
    pub(super) fn bytes_without_rows(&self) -> Option<usize> {
        match self {
            Self::Unread(_, None, unread) => Some(unread.bytes()),
            Self::Value(value, None) => Some(value.len()),
            Self::Structure(structure) => (!structure.has_rows()).then(|| structure.held_bytes()),
            Self::Unread(..) | Self::Value(..) | Self::Changes(..) => None,
        }
    }

    fn due_ms(&self) -> Option<u64> {
        match self {
            Self::Unread(value, ..) | Self::Value(value, _) | Self::Changes(value, _) => due_ms(value),
            Self::Structure(structure) => structure.due_ms(),
        }
    }
}

/// What commands have read of a key. Each level includes the one before.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Read {
    #[default]
    Nothing,
    /// The value, or whether the key exists.
    Value,
    ValueAndExpiry,
}

#[derive(Default)]
pub(super) struct Slot {
    pub(super) before: KeyState,
    /// What the results of the commands depend on.
    pub(super) read: Read,
    /// Boxed, since most keys of a large draft are absent, deleted or unloaded.
    pub(super) now: Option<Box<Current>>,
    /// Whether the key is unchanged, and `now` must be read again.
    pub(super) is_unloaded: bool,
    /// Whether a command has needed its value from a value file.
    pub(super) has_read_file: bool,
    /// The size of what commands have added to the key since they last replaced it.
    pub(super) written_bytes: usize,
    /// Whether a command has replaced the key, so that later ones do not depend on `before`.
    pub(super) is_replaced: bool,
    /// Whether a command has changed the key in any way.
    pub(super) is_changed: bool,
    /// What has changed since the last [`Self::flush`].
    pub(super) is_content_changed: bool,
    pub(super) is_expiry_changed: bool,
    /// The time of its stored [timer](crate::timers).
    pub(super) timer_ms: Option<u64>,
}

impl Slot {
    pub(super) fn of(found: Option<KeyHead>) -> Self {
        let before = KeyState::of(found.as_ref().map(|head| &head.record));
        let timer_ms = found.as_ref().and_then(|head| due_ms(&head.record.value));
        let now = found.map(|KeyHead { record, elements, unread }| Current {
            content: match unread {
                Some(unread) => Content::Unread(record.value, elements, unread),
                None => Content::Value(record.value, elements),
            },
            expires: record.expires_at_ms.map_or(Expires::Never, |time_ms| Expires::At(time_ms.get())),
        });
        Self { before, now: now.map(Box::new), timer_ms, ..Self::default() }
    }

    pub(super) fn due_ms(&self) -> Option<u64> {
        self.now.as_ref()?.content.due_ms()
    }

    /// The size of the value, which must be a string.
    pub(super) fn string_bytes(&self) -> Result<Option<usize>, Refusal> {
        match self.now.as_ref().map(|current| (&current.content, current.content.kind())) {
            None => Ok(None),
            Some((Content::Unread(_, _, unread), Type::String)) => Ok(Some(unread.bytes())),
            Some((Content::Value(value, _), Type::String)) => Ok(Some(value.len())),
            Some(_) => Err(WRONG_TYPE),
        }
    }

    /// The decoded value, if a command has used it.
    pub(super) fn structure(&mut self) -> Option<&mut Structure> {
        if let Content::Structure(structure) = &mut self.now.as_mut()?.content {
            Some(structure)
        } else {
            None
        }
    }

    /// Notes a change of the structure, and deletes the key if nothing is left of that.
    pub(super) fn changed(&mut self) {
        (self.is_changed, self.is_content_changed) = (true, true);
        if self.structure().is_some_and(|structure| structure.is_gone()) {
            self.now = None;
        }
    }

    pub(super) fn existed(&self) -> bool {
        self.before.revision > LogIndex(0)
    }

    /// About the memory for its changes.
    pub(super) fn held_bytes(&self) -> usize {
        self.now.as_ref().filter(|_| self.is_changed).map_or(0, |current| match &current.content {
            Content::Unread(value, ..) | Content::Value(value, _) => value.len(),
            Content::Structure(structure) => STRUCTURE_BYTES + structure.held_bytes(),
            Content::Changes(value, changes) => value.len() + changes.bytes().len(),
        })
    }

    /// The most memory that the key takes, in the draft or while its changes are applied.
    pub(super) fn memory_bytes(&self, key: &[u8]) -> usize {
        if !self.is_changed {
            return READ_KEY_BYTES + 2 * key.len();
        }
        let of_content = self.now.as_deref().map_or(0, |Current { content, expires }| {
            let moves_expiry = self.before.expires_at_ms.is_some() && *expires != Expires::Never;
            let of_expiry = if moves_expiry { READ_KEY_BYTES + key.len() } else { 0 };
            of_expiry
                + match content {
                    Content::Unread(value, ..) | Content::Value(value, _) => memory_of_value(value),
                    Content::Structure(structure) => 2 * STRUCTURE_BYTES + structure.memory_bytes(),
                    Content::Changes(value, changes) => {
                        memory_of_rows(changes.iter().count(), value.len() + changes.bytes().len())
                    }
                }
        });
        CHANGED_KEY_BYTES + 2 * key.len() + memory_of_index(key) + of_content
    }

    /// Frees memory: drops a content that can be read again, or encodes a structure that has changed.
    pub(super) fn shrink(&mut self) {
        if !self.is_changed && self.now.is_some() && self.timer_ms == self.due_ms() {
            (self.now, self.is_unloaded) = (None, true);
        }
        let Some(Current { content, .. }) = self.now.as_deref_mut() else { return };
        let Content::Structure(structure) = content else { return };
        // The next command on the key decodes all its changes again.
        let has_few_changes =
            || !self.is_replaced && structure.has_stored_rows() && structure.held_bytes() <= STRUCTURE_BYTES;
        if !structure.has_rows() || has_few_changes() {
            *content = match structure.encode() {
                Encoded::Value(value) => Content::Value(value, None),
                Encoded::Rows { value, changes, .. } => Content::Changes(value, changes),
            };
        }
    }

    /// Sets or deletes the key.
    pub(super) fn replace(&mut self, now: Option<Current>) {
        let now = now.map(Box::new);
        (self.now, self.is_replaced, self.is_changed, self.is_content_changed) = (now, true, true, true);
    }

    /// Adds the operations for the changes since the last call.
    pub(super) fn flush(&mut self, key: &Bytes, operations: &mut Vec<Operation>) {
        let (is_content_changed, mut sets_expiry) =
            (std::mem::take(&mut self.is_content_changed), std::mem::take(&mut self.is_expiry_changed));
        let Some(Current { content, expires }) = self.now.as_deref_mut() else {
            return operations.extend(is_content_changed.then(|| Operation::Delete(key.clone())));
        };
        let ttl_ms = if let Expires::In(ms) = *expires { NonZeroU64::new(ms) } else { None };
        let encoded = is_content_changed.then(|| match content {
            Content::Unread(..) => unreachable!("a value is read before it is changed or copied"),
            Content::Value(value, _) => Encoded::Value(value.clone()),
            Content::Structure(structure) => structure.encode(),
            Content::Changes(value, changes) => {
                Encoded::Rows { value: value.clone(), changes: changes.clone(), is_new: false }
            }
        });
        // These forms set the expiry anew. Unless a command has chosen it, it is the one that was read.
        if matches!(encoded, Some(Encoded::Value(_) | Encoded::Rows { is_new: true, .. }))
            && !sets_expiry
            && !self.is_replaced
        {
            self.read = Read::ValueAndExpiry;
        }
        match encoded {
            None => {}
            Some(Encoded::Value(value)) => {
                operations.push(Operation::Put(PutEntry { key: key.clone(), value, ttl_ms }));
                sets_expiry = matches!(expires, Expires::At(_));
            }
            Some(Encoded::Rows { value, changes, is_new }) => {
                if is_new {
                    operations.push(Operation::Delete(key.clone()));
                    sets_expiry = *expires != Expires::Never;
                }
                operations.push(Operation::Elements(ElementsEntry { key: key.clone(), value, changes }));
            }
        }
        operations.extend(sets_expiry.then(|| match *expires {
            Expires::At(time_ms) => {
                let time_ms = NonZeroU64::new(time_ms).unwrap_or(NonZeroU64::MIN);
                Operation::ExpireAt(ExpireAtEntry { key: key.clone(), time_ms })
            }
            Expires::Never | Expires::In(_) => Operation::Extend(ExtendEntry { key: key.clone(), ttl_ms }),
        }));
    }

    /// The conditions that what was read is unchanged.
    pub(super) fn conditions(&self, key: &Bytes) -> impl Iterator<Item = Condition> {
        let revision = (self.read >= Read::Value).then_some(Expected::Revision(self.before.revision));
        let expiry = (self.read == Read::ValueAndExpiry && self.existed())
            .then_some(Expected::ExpiresAt(self.before.expires_at_ms));
        revision.into_iter().chain(expiry).map(|expected| Condition { key: key.clone(), expected })
    }
}
