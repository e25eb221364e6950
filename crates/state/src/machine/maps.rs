//! Keeps track of the maps that have keys, and removes the rows of dropped ones.

use bytes::Bytes;
use raftmap_raft::LogIndex;

use super::StateMachine;
use crate::engine::Engine;
use crate::error::StateError;
use crate::format::{MapIdRow, MapRow, table};
use crate::limits::{DROPPED_ROWS_PER_ENTRY, MAPS_MAX};
use crate::model::answer::Refusal;
use crate::model::map_name::{MapId, MapName};
use crate::rows::overlay::Overlay;

/// How many existing maps are checked, and forgotten if empty, whenever a map is created. More than one, so that the
/// number of empty maps falls.
const CHECKED_PER_NEW_MAP: usize = 2;

impl<E: Engine> StateMachine<E> {
    /// Writes the rows of maps that got their first key.
    pub(super) fn record_maps(
        &self,
        overlay: &mut Overlay<'_, E>,
        created: &[(MapName, MapId)],
    ) -> Result<(), Refusal> {
        if self.maps.len() + created.len() > MAPS_MAX as usize {
            return Err(Refusal::TooManyMaps { limit: MAPS_MAX });
        }
        for (name, id) in created {
            overlay.set(table::name_key(name), MapIdRow { group: self.applied.group, id: *id }.encode());
        }
        Ok(())
    }

    /// Removes the names of maps whose last key was deleted or has expired, after `created` new ones.
    pub(super) fn forget_empty_maps(
        &mut self,
        overlay: &mut Overlay<'_, E>,
        index: LogIndex,
        created: usize,
        spared: &[MapName],
    ) -> Result<(), StateError> {
        overlay.order_maps();
        let chosen = self.maps.choose(index, CHECKED_PER_NEW_MAP * created);
        for (name, id) in chosen.into_iter().filter(|(name, _)| !spared.contains(name)) {
            if overlay.keys(&table::map_key(id, &[]), &table::map_end(id)).next().transpose()?.is_none() {
                overlay.remove(table::name_key(&name));
                self.maps.remove(&name);
            }
        }
        Ok(())
    }

    /// Drops a map. If it is written again, it gets a new ID.
    pub(super) fn drop_map(
        &mut self,
        overlay: &mut Overlay<'_, E>,
        name: &MapName,
        has_keys: bool,
        index: LogIndex,
    ) {
        if !name.is_default() && self.maps.id(name).is_some() {
            overlay.remove(table::name_key(name));
        }
        if has_keys {
            self.dropped_map = true;
            self.maps.drop(name, MapId::created_at(index));
        } else {
            self.maps.remove(name);
        }
        if name.is_default() && has_keys {
            self.applied.default_map = MapId::created_at(index);
        }
    }

    /// Removes some rows of dropped maps and elements. Like the removal of expired rows, this only frees space.
    pub(super) fn remove_dropped_rows(&mut self, overlay: &mut Overlay<'_, E>) -> Result<(), StateError> {
        self.maps.drop_elements(overlay.take_dropped_elements());
        let Some(mut dropped) = self.maps.first_dropped() else { return Ok(()) };
        overlay.order_maps();
        let mut left = DROPPED_ROWS_PER_ENTRY.max(overlay.entry_changes());
        loop {
            let is_of_map = !dropped.0.is_of_elements();
            let removed = self.remove_rows(overlay, dropped, left)?;
            self.dropped_keys += if is_of_map { removed as u64 } else { 0 };
            left = left.saturating_sub(removed.max(1));
            self.maps.drop_elements(overlay.take_dropped_elements());
            // One entry can drop the elements of many keys, so it also removes those of many.
            match self.maps.first_dropped() {
                Some(next) if left > 0 && next.0.is_of_elements() => dropped = next,
                _ => return Ok(()),
            }
        }
    }

    /// How many keys of dropped maps this instance has removed. `None`: none are left.
    pub fn dropped_keys(&self) -> Option<u64> {
        self.maps.is_dropping_map().then_some(self.dropped_keys)
    }

    /// Removes up to `max` rows of a dropped map, from the key `first` on. Returns their number.
    fn remove_rows(
        &mut self,
        overlay: &mut Overlay<'_, E>,
        (id, first): (MapId, Bytes),
        max: usize,
    ) -> Result<usize, StateError> {
        let (start, end) = (table::map_key(id, &first), table::map_end(id));
        // Values are not kept, since all together can be gigabytes. Elements have nothing else to look at.
        let blank = MapRow { revision: LogIndex(0), deadline_ms: None, elements: None, value: Bytes::new() };
        let mut rows = Vec::new();
        if id.is_of_elements() {
            for row_key in overlay.keys(&start, &end).take(max + 1) {
                rows.push((row_key?, blank.clone()));
            }
        } else {
            for row in overlay.heads(&start, &end).take(max + 1) {
                let (row_key, head) = row?;
                rows.push((row_key, head.without_value()));
            }
        }
        let next = if rows.len() > max { rows.pop() } else { None };
        let removed = rows.len();
        for (row_key, row) in rows {
            overlay.drop_elements(row.elements);
            if let Some(deadline) = row.deadline_ms {
                let (_, key) = table::decode_map_key(&row_key).unwrap_or_default();
                overlay.remove(table::deadline_key(id, deadline.get(), key));
            }
            overlay.remove(row_key);
        }
        let next = next.map(|(row_key, _)| {
            let (_, key) = table::decode_map_key(&row_key).unwrap_or_default();
            Bytes::copy_from_slice(key)
        });
        if next.is_none() {
            overlay.remove(table::dropped_key(id));
        }
        self.maps.removed_to(id, next);
        Ok(removed)
    }
}
