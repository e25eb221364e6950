//! The state that commands read: all databases at one revision.

use std::ops::Deref;
use std::sync::{Mutex, OnceLock};

use bytes::Bytes;
use raftmap_raft::LogIndex;
use raftmap_state::redis::DATABASE_PREFIX;
use raftmap_state::{
    Answer, ElementView, ElementsId, Engine, KeyHead, KeyRange, ListedKey, MapId, MapName, StateError,
    UnreadValue, WriteId, locked,
};

use crate::refusal::{NOT_AN_INTEGER, Refusal};
use crate::request::integer;

/// The number of databases, which is the default of Redis.
pub const DATABASES: usize = 16;

const OUT_OF_RANGE: Refusal = Refusal::new("ERR DB index is out of range");

/// The name of the map for a database: the default map for database 0.
pub fn map_of_database(database: usize) -> String {
    if database == 0 { String::new() } else { format!("{DATABASE_PREFIX}{database}") }
}

/// [`map_of_database`] as a name.
pub fn map_name(database: usize) -> MapName {
    MapName::new(&map_of_database(database)).expect("the names of databases are valid")
}

/// Parses the number of a database.
pub fn database_of(word: &[u8]) -> Result<usize, Refusal> {
    let number = integer(word).ok_or(NOT_AN_INTEGER)?;
    usize::try_from(number).ok().filter(|number| *number < DATABASES).ok_or(OUT_OF_RANGE)
}

/// The refusal of commands after a `SELECT` that failed.
pub fn none_selected() -> Refusal {
    let last = DATABASES - 1;
    Refusal(format!("ERR the last SELECT failed: select a database from 0 to {last} first").into())
}

/// Names and values.
pub type Pairs<'a> = Box<dyn Iterator<Item = (Bytes, Bytes)> + 'a>;

pub type ListedKeys<'a> = Box<dyn Iterator<Item = ListedKey> + 'a>;

/// Reads that cannot fail, so that commands need not handle a broken disk. A failed read finds nothing; the caller of
/// the commands then discards their results.
pub trait Source: Send + Sync {
    /// The index of the last entry that it includes.
    fn revision(&self) -> LogIndex;

    /// The stored keys of a range, in order or in `reverse` order.
    fn keys(&self, database: usize, range: &KeyRange, reverse: bool) -> ListedKeys<'_>;

    /// The revision of a draft's transaction, if it has succeeded and this state includes it.
    fn revision_of(&self, write: WriteId) -> Option<LogIndex>;

    fn head(&self, database: usize, key: &Bytes) -> Option<KeyHead>;

    fn read(&self, value: &UnreadValue) -> Bytes;

    fn element(&self, id: ElementsId, name: &[u8]) -> Option<Bytes>;

    /// The elements from the first name (inclusive) to the second (exclusive).
    fn elements(&self, id: ElementsId, range: (&[u8], &[u8]), reverse: bool) -> Pairs<'_>;

    /// Like [`Self::elements`], with empty values. The cost does not depend on the sizes of the stored ones.
    fn element_names(&self, id: ElementsId, range: (&[u8], &[u8]), reverse: bool) -> Pairs<'_>;
}

/// A view of the state machine as a [`Source`].
pub struct ViewSource<V> {
    pub view: V,
    maps: [OnceLock<Option<MapId>>; DATABASES],
    error: Mutex<Option<StateError>>,
}

impl<V> ViewSource<V> {
    pub fn new(view: V) -> Self {
        Self { view, maps: Default::default(), error: Mutex::default() }
    }

    /// The error of a read that has failed, if any.
    pub fn take_error(&self) -> Option<StateError> {
        locked(&self.error).take()
    }

    fn ok<T>(&self, read: Result<T, StateError>) -> Option<T> {
        read.map_err(|error| *locked(&self.error) = Some(error)).ok()
    }
}

impl<E: Engine, V: Deref<Target = ElementView<E>>> ViewSource<V> {
    fn map(&self, database: usize) -> Option<MapId> {
        *self.maps[database].get_or_init(|| self.ok(self.view.map(&map_name(database))))
    }
}

impl<E: Engine, V: Deref<Target = ElementView<E>> + Send + Sync> Source for ViewSource<V> {
    fn revision(&self) -> LogIndex {
        self.view.revision()
    }

    fn keys(&self, database: usize, range: &KeyRange, reverse: bool) -> ListedKeys<'_> {
        let keys = self.map(database).and_then(|map| self.ok(self.view.keys_in_order(map, range, reverse)));
        Box::new(keys.into_iter().flatten().map_while(|key| self.ok(key)))
    }

    fn revision_of(&self, write: WriteId) -> Option<LogIndex> {
        let Ok(Answer::Txn(txn)) = self.ok(self.view.result_of(write))?? else { return None };
        txn.succeeded.then_some(txn.revision)
    }

    fn head(&self, database: usize, key: &Bytes) -> Option<KeyHead> {
        self.ok(self.view.head(self.map(database)?, key))?
    }

    fn read(&self, value: &UnreadValue) -> Bytes {
        self.ok(self.view.read(value)).unwrap_or_default()
    }

    fn element(&self, id: ElementsId, name: &[u8]) -> Option<Bytes> {
        self.ok(self.view.element(id, name))?
    }

    fn elements(&self, id: ElementsId, range: (&[u8], &[u8]), reverse: bool) -> Pairs<'_> {
        let elements = self.ok(self.view.elements(id, range, reverse));
        Box::new(elements.into_iter().flatten().map_while(|element| self.ok(element)))
    }

    fn element_names(&self, id: ElementsId, range: (&[u8], &[u8]), reverse: bool) -> Pairs<'_> {
        let names = self.ok(self.view.element_names(id, range, reverse));
        Box::new(names.into_iter().flatten().map_while(|name| self.ok(name)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn databases_are_numbered_from_0_to_15() {
        assert_eq!([database_of(b"0"), database_of(b"15")], [Ok(0), Ok(15)]);
        assert_eq!([database_of(b"16"), database_of(b"-1")], [Err(OUT_OF_RANGE), Err(OUT_OF_RANGE)]);
        assert_eq!([database_of(b"a"), database_of(b"")], [Err(NOT_AN_INTEGER), Err(NOT_AN_INTEGER)]);
        assert_eq!([map_of_database(0), map_of_database(15)], ["", "redis-15"]);
    }
}
