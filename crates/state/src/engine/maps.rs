//! The maps of a state machine, and those that were dropped.

use std::collections::BTreeMap;

use bytes::Bytes;
use raftmap_raft::LogIndex;

use super::Snapshot;
use crate::error::StateError;
use crate::format::{MapIdRow, table};
use crate::model::map_name::{DEFAULT_MAP, MapId, MapName};

/// The names and IDs of all maps, and the dropped maps whose rows are still being removed.
pub struct Maps {
    default: MapId,
    ids: BTreeMap<MapName, MapId>,
    names: BTreeMap<MapId, MapName>,
    /// Dropped maps and elements that still have rows. The value is the lowest key that may remain.
    dropped: BTreeMap<MapId, Bytes>,
    /// Whether any key may have elements. If not, setting a key need not look for old ones.
    pub any_elements: bool,
}

impl Maps {
    pub fn load(snapshot: &impl Snapshot, default: MapId) -> Result<Self, StateError> {
        let any_elements = snapshot.get(&table::ELEMENT_ID_COUNT_KEY)?.is_some();
        let mut maps = Self {
            default,
            ids: BTreeMap::new(),
            names: BTreeMap::new(),
            dropped: BTreeMap::new(),
            any_elements,
        };
        let (start, end) = table::MAPS_SPAN;
        for row in snapshot.range(&start, &end) {
            let (key, value) = row?;
            maps.add(table::decode_name(&key)?, MapIdRow::decode(value)?.id);
        }
        let (start, end) = table::DROPPED_MAPS_SPAN;
        for row in snapshot.range(&start, &end) {
            maps.dropped.insert(table::decode_dropped(&row?.0)?, Bytes::new());
        }
        Ok(maps)
    }

    /// The ID of a map; `None` if it has no keys. The default map always has one.
    pub fn id(&self, name: &MapName) -> Option<MapId> {
        if name.is_default() { Some(self.default) } else { self.ids.get(name).copied() }
    }

    /// The name of a map; `None` if it was dropped.
    pub fn name(&self, id: MapId) -> Option<&MapName> {
        if id == self.default { Some(&DEFAULT_MAP) } else { self.names.get(&id) }
    }

    pub fn all(&self) -> impl Iterator<Item = (MapId, &MapName)> {
        self.names.iter().map(|(id, name)| (*id, name)).chain([(self.default, &DEFAULT_MAP)])
    }

    /// The number of maps besides the default one.
    pub(crate) fn len(&self) -> usize {
        self.ids.len()
    }

    pub fn add(&mut self, name: MapName, id: MapId) {
        self.names.insert(id, name.clone());
        self.ids.insert(name, id);
    }

    pub fn remove(&mut self, name: &MapName) {
        if let Some(id) = self.ids.remove(name) {
            self.names.remove(&id);
        }
    }

    /// Removes a map that has rows. If it is the default one, `next` is its new ID.
    pub fn drop(&mut self, name: &MapName, next: MapId) {
        self.dropped.extend(self.id(name).map(|id| (id, Bytes::new())));
        if name.is_default() {
            self.default = next;
        }
        self.remove(name);
    }

    pub fn drop_elements(&mut self, ids: Vec<MapId>) {
        self.dropped.extend(ids.into_iter().map(|id| (id, Bytes::new())));
    }

    pub fn any_dropped(&self) -> bool {
        !self.dropped.is_empty()
    }

    /// The dropped map whose rows are removed next, and the first key that it may have.
    pub fn first_dropped(&self) -> Option<(MapId, Bytes)> {
        self.dropped.first_key_value().map(|(id, next)| (*id, next.clone()))
    }

    pub fn is_dropping_map(&self) -> bool {
        self.dropped.first_key_value().is_some_and(|(id, _)| !id.is_of_elements())
    }

    /// Records that the rows of a dropped map before `next` were removed; `None`: all of its rows.
    pub fn removed_to(&mut self, id: MapId, next: Option<Bytes>) {
        match next {
            Some(next) => self.dropped.insert(id, next),
            None => self.dropped.remove(&id),
        };
    }

    /// Chooses `count` maps. The choice rotates with the log index.
    pub fn choose(&self, index: LogIndex, count: usize) -> Vec<(MapName, MapId)> {
        let first = index.0.checked_rem(self.ids.len() as u64).unwrap_or_default();
        let from_first = self.ids.iter().cycle().skip(usize::try_from(first).unwrap_or_default());
        from_first.take(count.min(self.ids.len())).map(|(name, id)| (name.clone(), *id)).collect()
    }
}
