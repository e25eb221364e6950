//! Draws requests to the versioned map.

use std::ops::RangeInclusive;

use bytes::Bytes;
use fastrand::Rng;
use raftmap_state::KeyRange;
use raftmap_state::versioned::{
    Compare, Keys, Operand, Operation, Put, Query, Relation, Request, SortBy, Txn, Write,
};

use crate::plan::Versioned;

/// The IDs of leases. -1 has the last possible row key.
const LEASES: [i64; 3] = [1, 2, -1];

pub(crate) struct Draw<'a> {
    pub(crate) rng: &'a mut Rng,
    pub(crate) usage: Versioned,
    /// A recent revision of the map.
    pub(crate) revision: i64,
}

impl Draw<'_> {
    /// `granted`: a lease that the client has just been granted, or has renewed.
    pub(crate) fn write(&mut self, granted: Option<i64>) -> Write {
        let request = match self.rng.u32(..40) {
            0..30 if granted.is_some() => {
                let put =
                    |_| Operation::Put(Put { key: self.key(), value: Some(self.value()), lease: granted });
                Request::Txn(Txn { then: (0..3).map(put).collect(), ..Txn::default() })
            }
            0..5 => Request::Grant { lease: self.lease(), ttl_seconds: self.rng.u64(1..=4) },
            5..8 => Request::Renew(self.lease()),
            8 => Request::Revoke(self.lease()),
            9 if self.rng.u32(..4) == 0 => Request::Purge(self.revision()),
            9 => Request::Compact(self.revision()),
            10..20 => Request::Txn(Txn::of(Operation::Put(self.put()))),
            _ => Request::Txn(self.txn(0)),
        };
        // Servers can have different settings.
        let history_seconds =
            if self.rng.u32(..100) == 0 { self.rng.u64(..4) } else { self.usage.history_seconds };
        Write { request, history_seconds }
    }

    pub(super) fn txn(&mut self, depth: u32) -> Txn {
        Txn {
            compares: (0..self.rng.u32(..3)).map(|_| self.compare()).collect(),
            then: (0..self.rng.u32(..5)).map(|_| self.operation(depth)).collect(),
            otherwise: (0..self.rng.u32(..3)).map(|_| self.operation(depth)).collect(),
        }
    }

    fn operation(&mut self, depth: u32) -> Operation {
        match self.rng.u32(..16) {
            0..2 => Operation::Delete(self.keys()),
            2 => Operation::CheckRevision(self.revision()),
            3..5 if depth < 2 => Operation::Txn(self.txn(depth + 1)),
            _ => Operation::Put(self.put()),
        }
    }

    fn put(&mut self) -> Put {
        let lease = match self.rng.u32(..10) {
            0 => None,
            1 => Some(self.lease()),
            _ => Some(0),
        };
        Put { key: self.key(), value: (self.rng.u32(..10) > 0).then(|| self.value()), lease }
    }

    fn compare(&mut self) -> Compare {
        let operand = match self.rng.u32(..5) {
            0 => Operand::Version(self.rng.i64(0..4)),
            1 => Operand::CreateRevision(self.revision()),
            2 => Operand::ModRevision(self.revision()),
            3 => Operand::Lease(self.rng.i64(-1..=2)),
            _ => Operand::Value(self.value()),
        };
        let relations = [Relation::Equal, Relation::NotEqual, Relation::Less, Relation::Greater];
        Compare { keys: self.keys(), relation: relations[self.rng.usize(..4)], operand }
    }

    pub(super) fn query(&mut self) -> Query {
        let fields = [SortBy::Version, SortBy::CreateRevision, SortBy::ModRevision, SortBy::Value];
        Query {
            keys: self.keys(),
            mod_revisions: self.revisions(),
            create_revisions: self.revisions(),
            sort_by: if self.rng.bool() { SortBy::Key } else { fields[self.rng.usize(..4)] },
            descending: self.rng.bool(),
            limit: if self.rng.bool() { usize::MAX } else { self.rng.usize(..4) },
        }
    }

    fn revisions(&mut self) -> RangeInclusive<i64> {
        match self.rng.u32(..8) {
            0 => self.revision()..=i64::MAX,
            1 => 0..=self.revision(),
            _ => 0..=i64::MAX,
        }
    }

    /// Usually a recent revision, sometimes a future one, or 0.
    fn revision(&mut self) -> i64 {
        let age_max = [3, 3, 30, 3_000][self.rng.usize(..4)];
        (self.revision - self.rng.i64(-1..age_max)).max(0)
    }

    pub(super) fn lease(&mut self) -> i64 {
        LEASES[self.rng.usize(..LEASES.len())]
    }

    pub(super) fn key(&mut self) -> Bytes {
        Bytes::from(vec![b'a' + self.rng.u8(..self.usage.keys)])
    }

    /// One key, or a range. The end of a range can be before its start.
    pub(super) fn keys(&mut self) -> Keys {
        match self.rng.u32(..6) {
            0..2 => Keys::One(self.key()),
            2 => Keys::Range(KeyRange::default()),
            3 => Keys::Range(KeyRange { start: self.key(), end: Bytes::new() }),
            _ => Keys::Range(KeyRange { start: self.key(), end: self.key() }),
        }
    }

    /// Few values, so that some comparisons find equal ones.
    fn value(&mut self) -> Bytes {
        let sizes = if self.rng.u32(..100) < self.usage.large_values { [255, 256, 400] } else { [0, 1, 2] };
        Bytes::from(vec![self.rng.u8(b'0'..b'4'); sizes[self.rng.usize(..3)]])
    }
}
