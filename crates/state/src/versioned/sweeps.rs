//! Bulk deletions whose keys still have rows.
//!
//! A request deletes only a few thousand keys one by one. For more, it records one change for the whole range or
//! lease, which takes effect at once: reads and writes compare each row with the unfinished bulk deletions. Later
//! entries [remove the rows](super::write::delete) in steps.

use std::sync::Arc;

use crate::engine::Snapshot;
use crate::error::StateError;
use crate::format::table;
use crate::format::versioned::key as row_key;
use crate::model::key_range::KeyRange;
use crate::model::versioned::counters::Counters;
use crate::model::versioned::version::{Position, Sweep, Version};

/// In the order of their positions. Usually there are none. Clones are cheap.
#[derive(Clone, Debug, Default)]
pub(super) struct Sweeps(Option<Arc<Vec<Sweep>>>);

impl Sweeps {
    pub(super) fn load(snapshot: &impl Snapshot, counters: &Counters) -> Result<Self, StateError> {
        let Some(first) = counters.first_sweep else { return Ok(Self::default()) };
        let mut sweeps = Self::default();
        for row in snapshot.range(&row_key::sweep(first), &table::SWEEPS_SPAN.1) {
            let (key, row) = row?;
            sweeps.list_mut().push(Sweep::decode(&key, row)?);
        }
        match sweeps.list().first() {
            Some(sweep) if sweep.at == first => Ok(sweeps),
            _ => Err(StateError::Inconsistent("an unfinished bulk deletion is missing")),
        }
    }

    pub(super) fn list(&self) -> &[Sweep] {
        self.0.as_deref().map_or(&[], Vec::as_slice)
    }

    pub(super) fn list_mut(&mut self) -> &mut Vec<Sweep> {
        Arc::make_mut(self.0.get_or_insert_default())
    }

    /// Those that can concern keys of a range.
    pub(super) fn within(&self, range: &KeyRange) -> Self {
        let overlaps = |sweep: &&Sweep| sweep.rest.range.intersection(range).is_some();
        let list: Vec<_> = self.list().iter().filter(overlaps).cloned().collect();
        Self((!list.is_empty()).then(|| Arc::new(list)))
    }

    /// When the version in the row of a current key was deleted, if it was.
    pub(super) fn deleted_at(&self, key: &[u8], version: &Version) -> Option<Position> {
        self.list().iter().find(|sweep| sweep.has_deleted(key, version)).map(|sweep| sweep.at)
    }
}
