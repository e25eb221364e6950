//! Writes sorted rows to tables and value files, in the order that makes a crash at any step harmless:
//!
//! 1. The value files are synced.
//! 2. The rows of history become tables.
//! 3. All other rows become tables, with the [`Marker`]. This step makes the flush count.
//!
//! A start removes the values and the history beyond the marker. The log supplies them again.

use bytes::Bytes;

use super::values::store::{MARKER_KEY, Marker, ValueStore};
use crate::error::EngineError;
use crate::format::layout::{self, Owner};
use crate::format::table;
use crate::model::level::LEVEL_OF_VALUE_FILES;

/// Writes rows with ascending keys to one tree.
pub trait TableWriter {
    /// Adds a row; `None` marks it as removed.
    fn add(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), EngineError>;

    /// Makes the rows durable and visible in one step.
    fn finish(self) -> Result<(), EngineError>;
}

/// One flush, or the ingestion of a snapshot. There is only one at a time.
pub struct Flush<W> {
    rows: W,
    history: W,
    last_history_key: Vec<u8>,
    /// The feature level, which limits how rows are stored. The row with it comes first.
    level: u8,
}

impl<W: TableWriter> Flush<W> {
    pub fn new(rows: W, history: W) -> Self {
        Self { rows, history, last_history_key: Vec::new(), level: 0 }
    }

    /// Adds a row. Keys must ascend among the rows of history, and among all others.
    pub fn add(&mut self, store: &ValueStore, key: &[u8], value: Option<&[u8]>) -> Result<(), EngineError> {
        match value {
            _ if layout::is_history(key) => {
                key.clone_into(&mut self.last_history_key);
                return self.history.add(key, value);
            }
            Some(row) if key == table::APPLIED_KEY => self.level = layout::level_in(row),
            Some(row) if layout::is_large_map_row(self.level, key, row) => {
                let address = store.of(Owner::Maps).append(row);
                store.of(Owner::Maps).sync_if_full()?;
                return self.rows.add(key, Some(&layout::pointer(self.level, address, row)));
            }
            _ => {}
        }
        self.rows.add(key, value)
    }

    /// Adds a row of a snapshot, which holds all its values.
    pub fn add_portable(&mut self, store: &ValueStore, key: &[u8], row: Bytes) -> Result<(), EngineError> {
        let values = store.of(Owner::Versions);
        let may_file = self.level >= LEVEL_OF_VALUE_FILES;
        let row = if may_file { layout::stored_row(key, row, |value| values.append(value)) } else { row };
        values.sync_if_full()?;
        self.add(store, key, Some(&row))
    }

    pub fn finish(mut self, store: &ValueStore) -> Result<(), EngineError> {
        let before = store.marker().clone();
        let value_ends = [store.of(Owner::Maps).sync()?, store.of(Owner::Versions).sync()?];
        let last_history_key = before.last_history_key.clone().max(self.last_history_key.into());
        self.history.finish()?;
        let marker = Marker { value_ends, last_history_key };
        // Below the level of value files there is no marker, and earlier versions can still open the tables.
        if marker != before {
            self.rows.add(MARKER_KEY, Some(&marker.encode()))?;
        }
        self.rows.finish()?;
        *store.marker() = marker;
        Ok(())
    }
}
