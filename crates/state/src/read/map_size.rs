//! Measures a map with its elements, in steps.

use bytes::Bytes;

use crate::engine::Snapshot;
use crate::error::StateError;
use crate::format::{Head, table};
use crate::internal::{TIMER_PREFIX, is_import_key};
use crate::model::expiry_time::ExpiryTime;
use crate::model::map_name::MapId;

/// The size of the part of a map that was read so far. It is the same on all servers, however they store their rows.
#[derive(Clone, Debug, Default)]
pub struct MapSize {
    /// The keys that a scan returns.
    pub keys: u64,
    /// The keys with an expiry time.
    pub expiring: u64,
    /// The sum of the times that these keys have left.
    pub ttl_sum_ms: u128,
    /// The size of all keys' rows and elements, including their names.
    pub bytes: u64,
    /// The rows that were read.
    pub rows: u64,
    pub is_done: bool,
    /// The row at which the next step continues.
    next: Option<Bytes>,
    /// The range of the unread elements of the previous key.
    elements: Option<(Bytes, Bytes)>,
}

impl MapSize {
    /// Reads about `rows_max` further rows.
    pub(super) fn advance(
        &mut self,
        snapshot: &impl Snapshot,
        map: MapId,
        expiry: ExpiryTime,
        rows_max: u64,
    ) -> Result<(), StateError> {
        let rows_end = self.rows.saturating_add(rows_max);
        self.add_elements(snapshot, rows_end)?;
        let start = self.next.take().unwrap_or_else(|| table::map_key(map, &[]));
        for row in snapshot.heads(&start, &table::map_end(map)) {
            let (row_key, stored) = row?;
            if self.rows >= rows_end {
                self.next = Some(row_key);
                return Ok(());
            }
            self.rows += 1;
            let head = Head::decode(stored)?;
            let (_, key) = table::decode_map_key(&row_key).unwrap_or_default();
            if !head.start.is_live(expiry) || key.starts_with(TIMER_PREFIX) || is_import_key(key) {
                continue;
            }
            self.keys += 1;
            self.bytes += (row_key.len() + head.row_bytes()) as u64;
            if let Some(deadline_ms) = head.start.deadline_ms {
                self.expiring += 1;
                self.ttl_sum_ms += u128::from(deadline_ms.get() - expiry.reached_ms());
            }
            self.elements = head.start.elements.map(|id| (table::map_key(id, &[]), table::map_end(id)));
            self.add_elements(snapshot, rows_end)?;
        }
        self.next = Some(table::map_end(map));
        self.is_done = self.elements.is_none();
        Ok(())
    }

    fn add_elements(&mut self, snapshot: &impl Snapshot, rows_end: u64) -> Result<(), StateError> {
        let Some((start, end)) = self.elements.take() else { return Ok(()) };
        for row in snapshot.heads(&start, &end) {
            let (row_key, stored) = row?;
            if self.rows >= rows_end {
                self.elements = Some((row_key, end));
                break;
            }
            self.rows += 1;
            self.bytes += (row_key.len() + Head::decode(stored)?.row_bytes()) as u64;
        }
        Ok(())
    }
}
