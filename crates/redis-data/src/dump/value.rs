//! The values of Redis, as an import reads them.

use bytes::Bytes;

use crate::collection::{Pending, StreamId};

/// The whole value of a key.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    /// A string.
    String(Bytes),
    /// Fields with their values, and their expiry times in milliseconds since the Unix epoch.
    Hash(Vec<(Bytes, Bytes, Option<u64>)>),
    /// Members.
    Set(Vec<Bytes>),
    /// Members with their scores.
    SortedSet(Vec<(Bytes, f64)>),
    /// Items, from the left.
    List(Vec<Bytes>),
    /// A stream.
    Stream(StreamValue),
}

/// A stream with its consumer groups.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StreamValue {
    /// In ascending order, each with alternating fields and values.
    pub entries: Vec<(StreamId, Vec<Bytes>)>,
    /// The highest ID that it has had.
    pub last_id: StreamId,
    /// The highest ID that `XDEL` has deleted.
    pub max_deleted_id: StreamId,
    /// The number of entries that were ever added.
    pub added: u64,
    /// Its consumer groups.
    pub groups: Vec<GroupValue>,
}

/// A consumer group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupValue {
    /// Its name.
    pub name: Bytes,
    /// The last entry that it has delivered.
    pub last_id: StreamId,
    /// The number of entries up to that one, if it is known.
    pub read: Option<u64>,
    /// Its consumers.
    pub consumers: Vec<ConsumerValue>,
    /// The entries that were delivered and not acknowledged.
    pub pending: Vec<Pending>,
}

/// A consumer. Times are in milliseconds since the Unix epoch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConsumerValue {
    /// Its name.
    pub name: Bytes,
    /// When it last asked for entries.
    pub seen_ms: u64,
    /// When it last got some.
    pub active_ms: Option<u64>,
}

impl GroupValue {
    /// Its own name, and those of its consumers and of the owners of its pending entries.
    pub(super) fn names(&self) -> impl Iterator<Item = &Bytes> {
        let owners = self.pending.iter().map(|pending| &pending.consumer);
        self.consumers.iter().map(|it| &it.name).chain(owners).chain([&self.name])
    }
}
