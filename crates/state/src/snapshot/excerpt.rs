//! Keeps only some ranges of one map while a snapshot is installed, so that reading them needs no copy of the rest.
//!
//! **Invariant:** the selected keys keep their current values and elements, and each map that has keys can still be
//! listed.
//!
//! For example, the excerpt `a..c` of the map `users` keeps its keys `a` and `b`, and their elements. Of the 1,000 keys
//! of the map `jobs`, it keeps the first, with an empty value.

use std::collections::BTreeSet;

use bytes::Bytes;
use raftmap_raft::LogIndex;

use crate::engine::Ingest;
use crate::error::EngineError;
use crate::format::table::{self, Table, VersionedTable};
use crate::format::versioned::key as versioned_key;
use crate::format::{Applied, MapIdRow, MapRow};
use crate::internal::{is_import_key, is_timer};
use crate::model::key_range::{KeyRange, contains};
use crate::model::map_name::{MapId, MapName};

/// Filters the rows for an [`Ingest`]. Use the resulting engine only to read the selected keys.
#[derive(Debug)]
pub struct Excerpt<I> {
    ingest: I,
    map: MapName,
    /// Ascending, and not overlapping.
    ranges: Vec<KeyRange>,
    /// The ID of `map`. Its row comes before the map's own rows.
    id: Option<MapId>,
    /// The IDs of the selected keys' elements. Their rows come after the rows of all maps.
    elements: BTreeSet<MapId>,
    /// The last map, and the last table of the versioned map, that have kept a key outside the ranges.
    sampled_map: Option<MapId>,
    sampled_table: Option<VersionedTable>,
}

impl<I> Excerpt<I> {
    /// `ranges` must ascend, and must not overlap.
    pub fn new(ingest: I, map: MapName, ranges: Vec<KeyRange>) -> Self {
        let (id, elements, sampled_map, sampled_table) = Default::default();
        Self { ingest, map, ranges, id, elements, sampled_map, sampled_table }
    }

    /// Returns the value to store for a row, or `None` to drop it. The install has already rejected undecodable rows.
    fn kept(&mut self, row_key: &Bytes, value: Bytes) -> Option<Bytes> {
        match table::of(row_key).ok()? {
            Table::Applied if self.map.is_default() => {
                self.id = Some(Applied::decode(value.clone()).ok()?.default_map);
            }
            Table::Maps if *row_key == table::name_key(&self.map) => {
                self.id = Some(MapIdRow::decode(value.clone()).ok()?.id);
            }
            Table::Map | Table::RowsOfMaps => return self.kept_of_map(row_key, value),
            Table::Versioned(table @ (VersionedTable::Current | VersionedTable::Names))
                if !(self.map.is_versioned()
                    && contains(&self.ranges, &versioned_key::client_key(row_key))) =>
            {
                return (self.sampled_table.replace(table) != Some(table)).then_some(value);
            }
            Table::Deadlines
            | Table::DeadlinesOfMaps
            | Table::Versioned(VersionedTable::Deleted | VersionedTable::History) => return None,
            _ => {}
        }
        Some(value)
    }

    fn kept_of_map(&mut self, row_key: &Bytes, value: Bytes) -> Option<Bytes> {
        let (map, key) = table::decode_map_key(row_key)?;
        if map.is_of_elements() {
            return self.elements.contains(&map).then_some(value);
        }
        if Some(map) == self.id && contains(&self.ranges, key) {
            self.elements.extend(MapRow::decode(value.clone()).ok()?.elements);
            return Some(value);
        }
        let is_listed = !is_timer(key) && !is_import_key(key);
        (is_listed && self.sampled_map.replace(map) != Some(map)).then(|| {
            let mut blank = Vec::new();
            MapRow { revision: LogIndex(1), deadline_ms: None, elements: None, value: Bytes::new() }
                .put(&mut blank);
            blank.into()
        })
    }
}

impl<I: Ingest> Ingest for Excerpt<I> {
    type Engine = I::Engine;

    fn add(&mut self, key: Bytes, value: Bytes) -> Result<(), EngineError> {
        self.kept(&key, value).map_or(Ok(()), |value| self.ingest.add(key, value))
    }

    fn finish(self) -> Result<I::Engine, EngineError> {
        self.ingest.finish()
    }
}
