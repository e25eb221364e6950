//! The decoded value of any key but a string.

use bytes::Bytes;
use raftmap_state::ElementChanges;
use raftmap_state::redis::kind::Type;

use super::list::List;
use super::rows::{Encoded, Rows, Stored};
use super::stream::Stream;
use super::stream::id::StreamId;
use super::{Collection, Form};
use crate::refusal::{Refusal, WRONG_TYPE};

/// How many elements stand for all, when their size is estimated.
const SAMPLES: usize = 16;

pub(crate) enum Structure {
    Collection(Collection),
    List(List),
    Stream(Stream),
}

impl Structure {
    pub(crate) fn decode(value: &Bytes, stored: Stored<'_>) -> Result<Self, Refusal> {
        match Type::of(value) {
            Type::String => Err(WRONG_TYPE),
            Type::Collection(_) => Collection::decode(value, stored).map(Self::Collection),
            Type::List => List::decode(value, stored).map(Self::List),
            Type::Stream => Stream::decode(value, stored).map(Self::Stream),
        }
    }

    pub(crate) fn encode(&mut self) -> Encoded {
        match self {
            Self::Collection(collection) => collection.encode(),
            Self::List(list) => list.encode(),
            Self::Stream(stream) => stream.encode(),
        }
    }

    pub(crate) fn kind(&self) -> Type {
        match self {
            Self::Collection(collection) => Type::Collection(collection.kind),
            Self::List(_) => Type::List,
            Self::Stream(_) => Type::Stream,
        }
    }

    fn rows(&self) -> Option<&Rows> {
        match self {
            Self::Collection(Collection { form: Form::Large(large), .. }) => Some(&large.rows),
            Self::Collection(_) => None,
            Self::List(list) => list.rows(),
            Self::Stream(stream) => Some(&stream.rows),
        }
    }

    pub(crate) fn has_rows(&self) -> bool {
        self.rows().is_some()
    }

    /// Repeats the changes that [`Self::encode`] has returned with the value from which this was decoded.
    pub(crate) fn restore(&mut self, changes: &ElementChanges) {
        let rows = match self {
            Self::Collection(Collection { form: Form::Large(large), .. }) => Some(&mut large.rows),
            Self::Collection(_) => None,
            Self::List(list) => list.rows_mut(),
            Self::Stream(stream) => Some(&mut stream.rows),
        };
        let Some(rows) = rows else { return };
        for (name, value) in changes.iter() {
            match value {
                Some(value) => rows.set(name, value),
                None => rows.remove(name),
            }
        }
    }

    /// Whether its elements are rows that belong to its key.
    pub(crate) fn has_stored_rows(&self) -> bool {
        self.rows().is_some_and(Rows::is_stored)
    }

    /// About the memory for its elements; of a large one, for those that have changed.
    pub(crate) fn held_bytes(&self) -> usize {
        match self {
            Self::Collection(collection) => collection.held_bytes(),
            Self::List(list) => list.held_bytes(),
            Self::Stream(stream) => stream.rows.held_bytes(),
        }
    }

    /// Like [`Self::held_bytes`], with the memory for encoding and applying them.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.rows().map_or_else(|| 2 * self.held_bytes(), Rows::memory_bytes)
    }

    /// About the size of all its elements.
    pub(crate) fn estimated_bytes(&self) -> usize {
        let (len, sizes): (usize, Box<dyn Iterator<Item = usize>>) = match self {
            Self::Collection(all) => {
                (all.len(), Box::new(all.iter().map(|(name, value)| name.len() + value.len())))
            }
            Self::List(list) => {
                (list.len(), Box::new(list.range(0..list.len(), false).map(|item| item.len())))
            }
            Self::Stream(stream) => {
                let entries = stream.range(0..=StreamId::MAX, false);
                (stream.head().len, Box::new(entries.map(|(_, fields)| fields.iter().map(Bytes::len).sum())))
            }
        };
        sizes.take(SAMPLES).sum::<usize>().saturating_mul(len) / len.clamp(1, SAMPLES)
    }

    /// Whether its key is to be deleted.
    pub(crate) fn is_gone(&self) -> bool {
        match self {
            Self::Collection(collection) => collection.is_empty(),
            Self::List(list) => list.len() == 0,
            Self::Stream(_) => false,
        }
    }

    /// Whether it has changed since the last call.
    pub(crate) fn take_is_changed(&mut self) -> bool {
        match self {
            Self::Collection(collection) => std::mem::take(&mut collection.is_changed),
            Self::List(list) => std::mem::take(&mut list.is_changed),
            Self::Stream(stream) => std::mem::take(&mut stream.is_changed),
        }
    }

    /// When it next needs [`Self::tend`].
    pub(crate) fn due_ms(&self) -> Option<u64> {
        match self {
            Self::Collection(Collection { form: Form::Large(large), .. }) => large.due_ms(),
            Self::Collection(_) => None,
            Self::List(list) => list.due_ms(),
            Self::Stream(stream) => stream.due_ms(),
        }
    }

    /// Removes some fields that have expired, or some rows of removed elements.
    pub(crate) fn tend(&mut self, now_ms: u64) {
        match self {
            Self::Collection(Collection { form: Form::Large(large), .. }) if large.expiring > 0 => {
                large.expire(now_ms)
            }
            Self::Collection(Collection { form: Form::Large(large), .. }) => large.sweep_hidden(),
            Self::Collection(_) => {}
            Self::List(list) => list.sweep(),
            Self::Stream(stream) => stream.sweep(),
        }
    }

    /// A copy for another key. `reserve` gets the size of each element, and may refuse it.
    pub(crate) fn copy(
        &self,
        mut reserve: impl FnMut(usize) -> Result<(), Refusal>,
    ) -> Result<Self, Refusal> {
        Ok(match self {
            Self::Collection(all) => {
                let mut copy = Collection::new(all.kind);
                for (name, value) in all.iter() {
                    reserve(name.len() + value.len())?;
                    copy.set(name.clone(), value);
                    all.expiry(&name).into_iter().for_each(|time_ms| copy.set_expiry(&name, Some(time_ms)));
                }
                Self::Collection(copy)
            }
            Self::List(list) => {
                let mut copy = List::new();
                for item in list.range(0..list.len(), false) {
                    reserve(item.len())?;
                    copy.push(false, item);
                }
                Self::List(copy)
            }
            Self::Stream(stream) => Self::Stream(stream.copy(reserve)?),
        })
    }
}
