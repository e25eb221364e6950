//! Reads keys together with their elements; see [`crate::ElementsEntry`].

use std::num::NonZeroU64;

use bytes::Bytes;
use raftmap_raft::{GroupId, LogIndex};

use super::map_size::MapSize;
use crate::engine::{Engine, Snapshot};
use crate::error::StateError;
use crate::format::{Applied, Head, MapRow, table};
use crate::model::answer::{Answer, Refusal};
use crate::model::command::WriteId;
use crate::model::key_range::KeyRange;
use crate::model::map_name::{MapId, MapName};
use crate::model::record::Record;
use crate::rows::kept::small_result;
use crate::rows::lookup::{expiry_in, live_head, live_row, map_id, row_of};
use crate::rows::scan::{Extras, Rows, decode_row, in_order, row_starts, visible_rows, whole_rows};

/// All maps at one revision, with the elements of their keys.
pub struct ElementView<E: Engine> {
    snapshot: E::Snapshot,
    applied: Applied,
}

/// Identifies the elements of a key within a view.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ElementsId(MapId);

impl ElementsId {
    /// An ID for elements that the caller keeps itself. No view takes or returns it.
    pub fn unstored(nth: u32) -> Self {
        Self(MapId(nth.into()))
    }

    /// The number of an [unstored](Self::unstored) ID.
    pub fn as_unstored(self) -> Option<u32> {
        self.0.0.try_into().ok()
    }
}

/// A key, as far as it is known without reading a value file.
#[derive(Clone, Debug)]
pub struct KeyHead {
    /// If there is an `unread` value, this has only its start, of at least 32 bytes.
    pub record: Record,
    /// The ID of its elements, if it has any.
    pub elements: Option<ElementsId>,
    /// The whole value, if that is in a file.
    pub unread: Option<UnreadValue>,
}

/// A value that [`ElementView::read`] can read, in the view that has returned it.
#[derive(Clone, Debug)]
pub struct UnreadValue(Box<Head>);

impl UnreadValue {
    /// The size of the value.
    pub fn bytes(&self) -> usize {
        self.0.value_bytes()
    }
}

/// A key in a range.
pub struct ListedKey {
    /// It may have only the start of the value, of at least 32 bytes.
    pub record: Record,
    /// When it expires, in log time; see [`PackedTxn::before`](crate::PackedTxn::before).
    pub deadline_ms: Option<NonZeroU64>,
}

/// The names and values of some elements. After an error, the node must stop.
pub struct Elements(Rows);

impl Iterator for Elements {
    type Item = Result<(Bytes, Bytes), StateError>;

    fn next(&mut self) -> Option<Self::Item> {
        Some(decode_row(self.0.next()?).map(|(name, row)| (name, row.value)))
    }
}

impl<E: Engine> ElementView<E> {
    pub(crate) fn open(engine: &E, group: GroupId) -> Result<Self, StateError> {
        let snapshot = engine.snapshot();
        Ok(Self { applied: Applied::read(&snapshot, group)?, snapshot })
    }

    /// The index of the last applied entry.
    pub fn revision(&self) -> LogIndex {
        self.applied.position.index
    }

    /// The result of a transaction without results of operations, if this view includes it. Its sequence must not have
    /// been acknowledged.
    ///
    /// # Errors
    /// If the engine fails; the node must stop.
    pub fn result_of(&self, write: WriteId) -> Result<Option<Result<Answer, Refusal>>, StateError> {
        small_result(&self.snapshot, write)
    }

    /// Finds a map, for [`Self::get`].
    ///
    /// # Errors
    /// If the engine fails; the node must stop.
    pub fn map(&self, name: &MapName) -> Result<MapId, StateError> {
        map_id(&self.snapshot, &self.applied, name)
    }

    /// Reads a key, and the ID of its elements if it has any.
    ///
    /// # Errors
    /// If the engine fails; the node must stop.
    pub fn get(&self, map: MapId, key: &Bytes) -> Result<Option<(Record, Option<ElementsId>)>, StateError> {
        Ok(live_row(&self.snapshot, map, key, &self.applied)?.map(|row| {
            let elements = row.elements.map(ElementsId);
            (row.into_record(key.clone(), self.applied.offset), elements)
        }))
    }

    /// Like [`Self::get`], at a cost that does not depend on the size of the value.
    ///
    /// # Errors
    /// If the engine fails; the node must stop.
    pub fn head(&self, map: MapId, key: &Bytes) -> Result<Option<KeyHead>, StateError> {
        Ok(live_head(&self.snapshot, map, key, &self.applied)?.map(|head| KeyHead {
            elements: head.start.elements.map(ElementsId),
            unread: head.is_cut().then(|| UnreadValue(Box::new(head.clone()))),
            record: head.start.into_record(key.clone(), self.applied.offset),
        }))
    }

    /// The keys in a range that a scan would return, in order or in `reverse` order.
    ///
    /// # Errors
    /// If the engine fails; the node must stop.
    pub fn keys_in_order(
        &self,
        map: MapId,
        KeyRange { start, end }: &KeyRange,
        reverse: bool,
    ) -> Result<impl Iterator<Item = Result<ListedKey, StateError>> + use<E>, StateError> {
        let read = |range| row_starts(&self.snapshot, range, reverse);
        let end = if end.is_empty() { table::map_end(map) } else { table::map_key(map, end) };
        let start = table::map_key(map, start).min(end.clone());
        let (expiry, offset) = (expiry_in(&self.snapshot, map, &self.applied)?, self.applied.offset);
        let rows = visible_rows(map, (start, end), reverse, Extras::None, read);
        let live = rows.filter(move |row| !row.as_ref().is_ok_and(|(_, row)| !row.is_live(expiry)));
        let listed = move |(key, row): (Bytes, MapRow)| ListedKey {
            deadline_ms: row.deadline_ms,
            record: row.into_record(key, offset),
        };
        Ok(live.map(move |row| row.map(listed)))
    }

    /// Adds about `rows_max` further rows of a map to its size. Begin with the default, and repeat until it is done.
    ///
    /// # Errors
    /// If the engine fails; the node must stop.
    pub fn measure(&self, map: &MapName, size: &mut MapSize, rows_max: u64) -> Result<(), StateError> {
        let map = self.map(map)?;
        size.advance(&self.snapshot, map, expiry_in(&self.snapshot, map, &self.applied)?, rows_max)
    }

    /// Reads the value of a [head](Self::head).
    ///
    /// # Errors
    /// If the engine fails; the node must stop.
    pub fn read(&self, value: &UnreadValue) -> Result<Bytes, StateError> {
        Ok(row_of(&self.snapshot, Head::clone(&value.0))?.value)
    }

    /// Reads the value of an element.
    ///
    /// # Errors
    /// If the engine fails; the node must stop.
    pub fn element(&self, ElementsId(id): ElementsId, name: &[u8]) -> Result<Option<Bytes>, StateError> {
        let row = self.snapshot.get(&table::map_key(id, name))?;
        Ok(row.map(MapRow::decode).transpose()?.map(|row| row.value))
    }

    /// Reads the elements from the name `start` (inclusive) to `end` (exclusive), in order or in `reverse` order.
    ///
    /// # Errors
    /// If the engine fails; the node must stop.
    pub fn elements(
        &self,
        ElementsId(id): ElementsId,
        (start, end): (&[u8], &[u8]),
        reverse: bool,
    ) -> Result<Elements, StateError> {
        let range = (table::map_key(id, start), table::map_key(id, end));
        Ok(Elements(whole_rows(&self.snapshot, range, reverse)))
    }

    /// Like [`Self::elements`], but the values are empty and are not read.
    ///
    /// # Errors
    /// If the engine fails; the node must stop.
    pub fn element_names(
        &self,
        ElementsId(id): ElementsId,
        (start, end): (&[u8], &[u8]),
        reverse: bool,
    ) -> Result<Elements, StateError> {
        let keys = self.snapshot.keys(&table::map_key(id, start), &table::map_key(id, end));
        Ok(Elements(in_order(keys.map(|key| Ok((key?, Bytes::from_static(MapRow::BLANK)))), reverse)))
    }
}
