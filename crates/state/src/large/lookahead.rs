//! Reads the keys of a large write while its parts arrive, so that its commit need not. All other writes wait for a
//! commit. Without this lookahead, they wait 1.6 times as long during a `DEL` of 200,000 keys.
//!
//! This is only a cache. A server that has restarted since the parts reads the keys at the commit, with the same result.

use std::collections::{BTreeMap, HashSet};
use std::hash::BuildHasher;

use bytes::{Bytes, BytesMut};
use foldhash::fast::RandomState;

use crate::engine::{Engine, RowChange};
use crate::error::StateError;
use crate::format::{Block, Decoder, Head, put_varint, table};
use crate::model::command::{Part, StageId};
use crate::model::map_name::MapId;
use crate::model::request::{Condition, Expected, Operation};
use crate::rows::overlay::Overlay;

/// No further rows are kept beyond this size. A key takes about 17 bytes, an absent one 1.
const ROWS_BYTES_MAX: usize = 128 << 20;
/// With more changed keys, the cache starts anew.
const CHANGED_MAX: usize = 3 << 20;

#[derive(Default)]
pub(crate) struct Lookahead {
    /// For each item of a part, its head after a length, which is 0 if the key was absent.
    rows: BTreeMap<(StageId, u32), (MapId, Bytes)>,
    rows_bytes: usize,
    /// The hashes of the keys that have changed since `rows` was last empty. A collision only costs a read.
    changed: HashSet<u64, RandomState>,
}

impl Lookahead {
    /// Reads the keys of a part. Blocks of several parts are skipped: they have one large item.
    pub(crate) fn read<E: Engine>(
        &mut self,
        overlay: &Overlay<'_, E>,
        map: MapId,
        part: &Part,
    ) -> Result<(), StateError> {
        let block = (part.starts_block && part.ends_block).then(|| Block::decode(part.bytes.clone()));
        let keys: Vec<_> = match &block {
            Some(Ok(Block::Conditions(conditions))) => conditions.iter().map(read_of_condition).collect(),
            Some(Ok(Block::Operations(operations))) => operations.iter().map(read_of_operation).collect(),
            // The commit reports a malformed block.
            _ => return Ok(()),
        };
        let mut rows = BytesMut::new();
        for (key, needs_value) in keys {
            if self.rows_bytes + rows.len() > ROWS_BYTES_MAX {
                break;
            }
            let head = overlay.head(&table::map_key(map, key))?;
            let head = head.map(|head| if needs_value { head } else { head.without_value().into() });
            put_varint(&mut rows, head.as_ref().map_or(0, Head::bytes) as u64);
            if let Some(head) = head {
                head.put(&mut rows);
            }
        }
        self.rows_bytes += rows.len();
        self.rows.insert((part.stage, part.nth), (map, rows.freeze()));
        Ok(())
    }

    /// Must be called with each batch for the engine.
    pub(crate) fn note_changes(&mut self, batch: &[RowChange]) {
        if self.rows.is_empty() {
            return;
        }
        let keys = batch.iter().filter_map(|(row_key, _)| table::decode_map_key(row_key));
        for (map, key) in keys.filter(|(map, _)| !map.is_of_elements()) {
            self.changed.insert(self.hash(map, key));
        }
        if self.changed.len() > CHANGED_MAX {
            *self = Self::default();
        }
    }

    fn hash(&self, map: MapId, key: &[u8]) -> u64 {
        self.changed.hasher().hash_one((map.0, key))
    }

    /// The rows that were read for a part. There are none if its map was replaced since.
    pub(crate) fn rows_of(&self, part: (StageId, u32), map: MapId) -> Option<EarlierRows<'_>> {
        let (_, rows) = self.rows.get(&part).filter(|(of, _)| *of == map)?;
        Some(EarlierRows { lookahead: self, map, rows: Decoder::new(rows.clone()) })
    }

    pub(crate) fn forget(&mut self, stage: StageId) {
        self.rows.retain(|(of, _), _| *of != stage);
        self.rows_bytes = self.rows.values().map(|(_, rows)| rows.len()).sum();
        if self.rows.is_empty() {
            self.changed = HashSet::default();
        }
    }
}

/// The key, and whether its value matters.
fn read_of_condition(condition: &Condition) -> (&Bytes, bool) {
    (&condition.key, matches!(condition.expected, Expected::Value(_)))
}

fn read_of_operation(operation: &Operation) -> (&Bytes, bool) {
    let needs_value = match operation {
        Operation::Get(_)
        | Operation::Extend(_)
        | Operation::ExpireAt(_)
        | Operation::Add(_)
        | Operation::Rename(_) => true,
        Operation::Put(_) | Operation::Delete(_) | Operation::Elements(_) | Operation::Publish(_) => false,
    };
    (operation.key(), needs_value)
}

/// The rows for the items of one block, in order.
pub(crate) struct EarlierRows<'a> {
    lookahead: &'a Lookahead,
    map: MapId,
    rows: Decoder,
}

impl EarlierRows<'_> {
    /// The row for the next item, which has this key; empty if it was absent. `None` if the engine may have another by
    /// now.
    pub(crate) fn next(&mut self, key: &[u8]) -> Option<Bytes> {
        let row = self.rows.bytes("row").ok()?;
        let has_changed = self.lookahead.changed.contains(&self.lookahead.hash(self.map, key));
        (!has_changed).then_some(row)
    }
}
