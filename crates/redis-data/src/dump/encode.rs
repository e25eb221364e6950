//! Encodes imported and restored values as the Redis port stores them.

use bytes::Bytes;
use raftmap_state::ElementChanges;

use super::value::{GroupValue, StreamValue, Value};
use crate::codec::LENGTH_BYTES;
use crate::collection::{
    Collection, Encoded, Kind, List, STREAM_NAME_BYTES_MAX, Stream, Structure, Type, encode_score,
};
use crate::memory::meter;

impl Value {
    /// The name that `TYPE` returns for it.
    pub fn type_name(&self) -> &'static str {
        let kind = match self {
            Self::String(_) => Type::String,
            Self::Hash(_) => Type::Collection(Kind::Hash),
            Self::Set(_) => Type::Collection(Kind::Set),
            Self::SortedSet(_) => Type::Collection(Kind::SortedSet),
            Self::List(_) => Type::List,
            Self::Stream(_) => Type::Stream,
        };
        kind.name()
    }

    /// The sizes of its elements. Of a stream, these are its entries and all names in its groups.
    fn sizes(&self) -> Box<dyn Iterator<Item = usize> + '_> {
        match self {
            Self::String(value) => Box::new(std::iter::once(value.len())),
            Self::Hash(fields) => Box::new(fields.iter().map(|(field, value, _)| field.len() + value.len())),
            Self::Set(all) | Self::List(all) => Box::new(all.iter().map(Bytes::len)),
            Self::SortedSet(members) => Box::new(members.iter().map(|(member, _)| member.len())),
            Self::Stream(StreamValue { entries, groups, .. }) => {
                let of_entries = entries.iter().map(|(_, words)| words.iter().map(Bytes::len).sum());
                let of_groups = groups.iter().flat_map(GroupValue::names);
                Box::new(of_entries.chain(of_groups.map(Bytes::len)))
            }
        }
    }

    /// The number of its elements, and their bytes.
    pub(crate) fn size(&self) -> (usize, usize) {
        self.sizes().fold((0, 0), |(elements, bytes), size| (elements + 1, size.saturating_add(bytes)))
    }

    /// The size of its largest part that is stored as one value.
    pub fn largest_bytes(&self) -> usize {
        let entry_bytes = |fields: &[Bytes]| fields.iter().map(|word| LENGTH_BYTES + word.len()).sum();
        let largest = match self {
            Self::String(value) => return value.len(),
            Self::Stream(stream) => stream.entries.iter().map(|(_, fields)| entry_bytes(fields)).max(),
            _ => self.sizes().max(),
        };
        largest.map_or(0, |bytes| LENGTH_BYTES + bytes)
    }

    /// The value of its key and, if it has rows, the changes that set all of them.
    ///
    /// # Errors
    /// With the reason why it cannot be stored, which continues the words "a key".
    pub fn encode(self) -> Result<(Bytes, Option<ElementChanges>), &'static str> {
        Ok(match self {
            Self::String(value) => (value, None),
            value => match value.into_structure()?.encode() {
                Encoded::Value(value) => (value, None),
                Encoded::Rows { value, changes, .. } => (value, Some(changes)),
            },
        })
    }

    /// Builds any value but a string. It is incomplete if the working memory is short.
    pub(crate) fn into_structure(self) -> Result<Structure, &'static str> {
        Ok(match self {
            Self::String(_) => return Err("that is a string"),
            Self::Hash(fields) => {
                let mut hash = Collection::new(Kind::Hash);
                for (field, value, time_ms) in fields {
                    hash.set(field.clone(), value);
                    if let Some(time_ms) = time_ms {
                        hash.set_expiry(&field, Some(time_ms.max(1)));
                    }
                }
                Structure::Collection(hash)
            }
            Self::Set(members) => {
                let mut set = Collection::new(Kind::Set);
                members.into_iter().for_each(|member| _ = set.set(member, Bytes::new()));
                Structure::Collection(set)
            }
            Self::SortedSet(members) => {
                let mut set = Collection::new(Kind::SortedSet);
                for (member, score) in members {
                    if score.is_nan() {
                        return Err("with a score that is not a number");
                    }
                    set.set(member, encode_score(score));
                }
                Structure::Collection(set)
            }
            Self::List(items) => {
                let mut list = List::new();
                items.into_iter().for_each(|item| list.push(false, item));
                Structure::List(list)
            }
            Self::Stream(stream) => Structure::Stream(stream_of(stream)?),
        })
    }
}

/// Unlike the other types, a stream does not stop growing by itself.
fn while_memory_lasts<T>(all: impl IntoIterator<Item = T>) -> impl Iterator<Item = T> {
    all.into_iter().take_while(|_| !meter::is_short())
}

fn stream_of(value: StreamValue) -> Result<Stream, &'static str> {
    const DAMAGED: &str = "whose stream is damaged";
    let mut stream = Stream::default();
    for (id, fields) in while_memory_lasts(&value.entries) {
        (*id > stream.head().last_id).then(|| stream.add(*id, fields)).ok_or(DAMAGED)?;
    }
    let (last_id, added) = (value.last_id.max(stream.head().last_id), value.added.max(stream.head().added));
    stream.set_ids(last_id, value.max_deleted_id, added).map_err(|_| DAMAGED)?;
    for given in while_memory_lasts(value.groups) {
        if given.names().any(|name| name.len() > STREAM_NAME_BYTES_MAX) {
            return Err("with a group or consumer whose name is too long");
        }
        let mut group = stream.create_group(given.name, given.last_id, given.read);
        while_memory_lasts(&given.consumers)
            .for_each(|it| stream.see_consumer(&mut group, &it.name, it.seen_ms, it.active_ms));
        for it in while_memory_lasts(given.pending) {
            if stream.consumer(&group, &it.consumer).is_none() {
                stream.see_consumer(&mut group, &it.consumer, it.delivered_ms, None);
            }
            stream.deliver(&mut group, &it);
        }
        stream.save_group(&group);
    }
    Ok(stream)
}
