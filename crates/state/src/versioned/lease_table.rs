//! The time to live and the deadline of each lease.

use std::collections::{BTreeMap, BTreeSet};

use crate::engine::Snapshot;
use crate::error::StateError;
use crate::format::table;
use crate::format::versioned::key as row_key;
use crate::model::versioned::lease::LeaseRow;

/// A copy of all leases in memory.
#[derive(Debug, Default)]
pub(super) struct Leases {
    by_id: BTreeMap<i64, LeaseRow>,
    by_deadline: BTreeSet<(u64, i64)>,
}

impl Leases {
    pub(super) fn load(snapshot: &impl Snapshot) -> Result<Self, StateError> {
        let mut leases = Self::default();
        let (start, end) = table::LEASES_SPAN;
        for row in snapshot.range(&start, &end) {
            let (key, value) = row?;
            leases.set(row_key::decode_lease(&key)?, Some(LeaseRow::decode(value)?));
        }
        Ok(leases)
    }

    pub(super) fn count(&self) -> usize {
        self.by_id.len()
    }

    pub(super) fn get(&self, id: i64) -> Option<LeaseRow> {
        self.by_id.get(&id).copied()
    }

    /// The deadline and the ID of the lease that expires next.
    pub(super) fn next_to_expire(&self) -> Option<(u64, i64)> {
        self.by_deadline.first().copied()
    }

    /// Sets a lease, or removes it.
    pub(super) fn set(&mut self, id: i64, lease: Option<LeaseRow>) {
        let old = match lease {
            Some(lease) => self.by_id.insert(id, lease),
            None => self.by_id.remove(&id),
        };
        if let Some(old) = old {
            self.by_deadline.remove(&(old.deadline_ms, id));
        }
        self.by_deadline.extend(lease.map(|lease| (lease.deadline_ms, id)));
    }
}
