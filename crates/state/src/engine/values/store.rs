//! The value files of an engine, and the row that ties them to its tables.
//!
//! A put copies its value several times. One shared buffer would save little: in a profile with values of 16 KiB, all
//! copies on the threads that apply and flush took 12 % of the servers' time.

use std::sync::{Arc, Mutex, MutexGuard};

use bytes::{Buf, BufMut, Bytes};

use super::read_ahead::ReadAhead;
use super::{FileSet, Folder, Values};
use crate::engine::Row;
use crate::error::engine::{EngineError, key_in};
use crate::format::layout::{self, Owner};
use crate::mutex::locked;

/// The key of the [`Marker`]. It is outside of all tables of the state machine.
pub const MARKER_KEY: &[u8] = b"\xff\xff\xff\xffmarker";

/// How far the value files and the history belong to the rows in the tables. They are written before these rows, so a
/// crash can leave more of them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Marker {
    /// By [`Owner`].
    pub value_ends: [u64; 2],
    /// Empty before the first row of history.
    pub last_history_key: Bytes,
}

impl Marker {
    pub fn encode(&self) -> Vec<u8> {
        let mut row = Vec::new();
        self.value_ends.iter().for_each(|end| row.put_u64_le(*end));
        row.put_slice(&self.last_history_key);
        row
    }

    pub fn decode(row: Option<Bytes>) -> Result<Self, EngineError> {
        let Some(mut row) = row else { return Ok(Self::default()) };
        let mut end =
            || row.try_get_u64_le().map_err(|error| EngineError::new("open its value files", error));
        Ok(Self { value_ends: [end()?, end()?], last_history_key: Bytes::copy_from_slice(&row) })
    }
}

/// The values of each [`Owner`]. They have separate files, because they become garbage at different times: history all
/// at once, and other values one by one.
#[derive(Debug)]
pub struct ValueStore {
    values: [Values; 2],
    /// As it is in the tables.
    marker: Mutex<Marker>,
}

impl ValueStore {
    pub fn open(
        [maps, versions]: [Arc<dyn Folder>; 2],
        marker: Marker,
        file_bytes: u64,
    ) -> Result<Self, EngineError> {
        let [maps_end, versions_end] = marker.value_ends;
        let values =
            [Values::open(maps, maps_end, file_bytes)?, Values::open(versions, versions_end, file_bytes)?];
        Ok(Self { values, marker: Mutex::new(marker) })
    }

    /// An independent store in copies of the folders, for a simulated crash.
    pub fn copy(&self, [maps, versions]: [Arc<dyn Folder>; 2]) -> Self {
        let values = [self.of(Owner::Maps).copy(maps), self.of(Owner::Versions).copy(versions)];
        Self { values, marker: Mutex::new(self.marker().clone()) }
    }

    /// Whether there have ever been values or history on disk.
    pub fn is_used(&self) -> bool {
        self.bytes() > 0 || *self.marker() != Marker::default()
    }

    pub fn of(&self, owner: Owner) -> &Values {
        &self.values[owner as usize]
    }

    pub fn marker(&self) -> MutexGuard<'_, Marker> {
        locked(&self.marker)
    }

    /// The size of all files.
    pub fn bytes(&self) -> u64 {
        self.values.iter().map(Values::bytes).sum()
    }

    /// The size of the replaced files that earlier views may still read.
    pub fn retired_bytes(&self) -> u64 {
        self.values.iter().map(Values::retired_bytes).sum()
    }

    /// Opens a view that has the values of all rows so far.
    pub fn view(&self) -> ValuesView {
        ValuesView(self.values.each_ref().map(Values::files))
    }
}

/// How much of each row a reader needs.
#[derive(Clone, Copy)]
pub enum Wanted {
    Rows,
    /// A value file is read only for a pointer from before [`crate::LEVEL_OF_HEADS`].
    Heads,
}

/// The value files at one moment.
#[derive(Clone, Debug)]
pub struct ValuesView([Arc<FileSet>; 2]);

impl ValuesView {
    pub fn of(&self, owner: Owner) -> &Arc<FileSet> {
        &self.0[owner as usize]
    }

    /// See [`crate::engine::Snapshot::read_row`].
    pub fn read_row(&self, pointer: &[u8]) -> Result<Bytes, EngineError> {
        let invalid = || EngineError::new("read a value", "its pointer is invalid");
        let filed = self.of(Owner::Maps).read(layout::address_in(pointer).ok_or_else(invalid)?)?;
        Ok(layout::row_of(pointer, filed))
    }

    /// The row that a stored one stands for, or its head.
    pub fn resolve(&self, key: &[u8], stored: Bytes, wanted: Wanted) -> Result<Bytes, EngineError> {
        let pointer_of = match wanted {
            Wanted::Rows => layout::pointer_of,
            Wanted::Heads => layout::bare_pointer_of,
        };
        if pointer_of(key, &stored).is_none() {
            return Ok(stored);
        }
        self.read_row(&stored).map_err(|error| error.naming(|_| key_in(key)))
    }

    /// Like [`Self::resolve`], for a range.
    pub fn resolve_all<I: DoubleEndedIterator<Item = Result<Row, EngineError>> + Send + 'static>(
        &self,
        stored: I,
        wanted: Wanted,
    ) -> impl DoubleEndedIterator<Item = Result<Row, EngineError>> + Send + 'static + use<I> {
        let files = Arc::clone(self.of(Owner::Maps));
        let address: fn(&Row) -> _ = match wanted {
            Wanted::Rows => |(key, row)| layout::pointer_of(key, row),
            Wanted::Heads => |(key, row)| layout::bare_pointer_of(key, row),
        };
        ReadAhead::new(
            stored,
            address,
            move |addresses| files.read_all(addresses),
            |(_, row), filed| *row = layout::row_of(row, filed),
            |(key, _)| key_in(key),
        )
    }
}
