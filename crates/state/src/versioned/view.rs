//! Reads the versioned map from one snapshot, at any position that is kept.

use std::sync::Arc;

use bytes::Bytes;
use raftmap_raft::LogIndex;

use super::answer::{Rejection, TxnOutcome};
use super::counters::Counters;
use super::lease_table::LeaseRow;
use super::replaced::Replaced;
use super::request::{Compare, Keys, Txn};
use super::version::{Change, Deletion, KeyValue, Position, Version};
use crate::engine::{Engine, EngineError, Row, Snapshot};
use crate::error::StateError;
use crate::format::versioned::{decode_position_row, key as row_key};
use crate::format::{Applied, table};
use crate::key_range::KeyRange;
use crate::time_offset::TimeOffset;

/// Keys with their values.
pub type Rows = Box<dyn Iterator<Item = Result<KeyValue, StateError>> + Send>;

/// Keys with their versions.
pub(super) type Versions = Box<dyn Iterator<Item = Result<(Bytes, Version), StateError>> + Send>;

/// The versioned map at one log index, with its history. Clones share the snapshot. Drop it soon: it keeps deleted
/// data on disk.
///
/// All methods fail if the engine fails; the node must stop then.
pub struct View<E: Engine> {
    pub(super) snapshot: Arc<E::Snapshot>,
    pub(super) counters: Counters,
    pub(super) replaced: Arc<Replaced>,
    index: LogIndex,
    offset: TimeOffset,
}

/// A lease, as clients see it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lease {
    /// The time to live that it was granted.
    pub ttl_seconds: u64,
    /// The cluster time at which it expires unless it is renewed, in milliseconds.
    pub expires_at_ms: u64,
}

impl<E: Engine> Clone for View<E> {
    fn clone(&self) -> Self {
        Self { snapshot: Arc::clone(&self.snapshot), replaced: Arc::clone(&self.replaced), ..*self }
    }
}

impl<E: Engine> View<E> {
    pub(crate) fn new(
        snapshot: E::Snapshot,
        applied: &Applied,
        replaced: Arc<Replaced>,
    ) -> Result<Self, StateError> {
        let counters = Counters::read(&snapshot)?;
        Ok(Self {
            snapshot: Arc::new(snapshot),
            counters,
            replaced,
            index: applied.position.index,
            offset: applied.offset,
        })
    }

    /// The last applied log entry.
    pub fn index(&self) -> LogIndex {
        self.index
    }

    /// The current revision.
    pub fn revision(&self) -> i64 {
        self.counters.revision
    }

    /// The revision of the last compaction; 0 before the first.
    pub fn compacted(&self) -> i64 {
        self.counters.compacted
    }

    /// Whether the rows that only served reads before this revision are removed.
    pub fn has_removed(&self, revision: i64) -> bool {
        self.counters.removed_to.revision >= revision
    }

    /// The position at which reads see the current revision.
    pub fn end(&self) -> Position {
        Position::after(self.counters.revision)
    }

    /// The position at which a client may read `revision`.
    ///
    /// # Errors
    /// If the revision is compacted, or in the future.
    pub fn position_of(&self, revision: i64) -> Result<Position, Rejection> {
        self.counters.check_readable(revision).map(|()| Position::after(revision))
    }

    /// Whether reads at this position are possible. They still are for a short time after a compaction; see
    /// [`super::GRACE_MS`]. Other methods must only be called with such positions.
    pub fn keeps(&self, at: Position) -> bool {
        (Position::start_of(self.counters.kept_from)..=self.end()).contains(&at)
    }

    /// Decides which branches of a transaction run, without running them.
    pub fn decide(&self, txn: &Txn) -> Result<TxnOutcome, StateError> {
        let mut outcome = TxnOutcome { revision_before: self.revision(), ..TxnOutcome::default() };
        let holds = |compare: &Compare| compare.holds(self.rows(&compare.keys, self.end())?);
        txn.choose(&holds, &mut outcome.branches, &mut |_| {})?;
        Ok(outcome)
    }

    /// Reads a key.
    pub fn get(&self, key: &Bytes, at: Position) -> Result<Option<KeyValue>, StateError> {
        Ok(self.version(key, at)?.map(|version| version.into_key_value(key.clone())))
    }

    /// Reads keys, in ascending order.
    pub fn rows(&self, keys: &Keys, at: Position) -> Result<Rows, StateError> {
        let versions = self.versions(keys, at, false)?;
        Ok(Box::new(versions.map(|found| found.map(|(key, version)| version.into_key_value(key)))))
    }

    /// Counts keys, without reading their values.
    pub fn count(&self, keys: &Keys, at: Position) -> Result<u64, StateError> {
        let range = match keys {
            Keys::One(key) => return Ok(self.version(key, at)?.is_some().into()),
            Keys::Range(range) => range,
        };
        let (start, end) = row_key::name_range(range);
        let mut count = self.deleted_since(keys, at).try_fold(0, |count, next| next.map(|_| count + 1))?;
        for row in self.snapshot.range(&start, &end) {
            count += u64::from(decode_position_row(row?.1)? < at);
        }
        Ok(count)
    }

    /// Reads a lease.
    pub fn lease(&self, id: i64) -> Result<Option<Lease>, StateError> {
        let row = self.snapshot.get(&row_key::lease(id))?.map(LeaseRow::decode).transpose()?;
        Ok(row.map(|LeaseRow { ttl_seconds, deadline_ms, .. }| Lease {
            ttl_seconds,
            expires_at_ms: self.offset.cluster_time_ms(deadline_ms),
        }))
    }

    /// The keys of a lease, in order.
    pub fn leased_keys(&self, id: i64) -> Result<Vec<Bytes>, StateError> {
        let (start, end) = row_key::leased_range(id);
        self.snapshot.range(&start, &end).map(|row| Ok(row_key::decode_leased(&row?.0)?.1)).collect()
    }

    /// The IDs of all leases.
    pub fn leases(&self) -> Result<Vec<i64>, StateError> {
        let (start, end) = table::LEASES_SPAN;
        self.snapshot.range(&start, &end).map(|row| Ok(row_key::decode_lease(&row?.0)?)).collect()
    }

    fn version(&self, key: &Bytes, at: Position) -> Result<Option<Version>, StateError> {
        let current = self.snapshot.get(&row_key::current(key))?.map(Version::decode).transpose()?;
        let latest = match current.filter(|current| current.created < at) {
            Some(current) => current,
            None => match self.deleted_since(&Keys::One(key.clone()), at).next().transpose()? {
                Some(deletion) => self.load(deletion.written)?.1,
                None => return Ok(None),
            },
        };
        self.go_back(latest, at).map(Some)
    }

    /// The versions that a read at `at` sees, in the order of their keys.
    pub(super) fn versions(&self, keys: &Keys, at: Position, reverse: bool) -> Result<Versions, StateError> {
        let range = match keys {
            Keys::One(key) => {
                let found = self.version(key, at)?.map(|version| Ok((key.clone(), version)));
                return Ok(Box::new(found.into_iter()));
            }
            Keys::Range(range) => range,
        };
        // Only keys and positions, copied so that they do not keep the engine's blocks in memory.
        let copy = |deletion: Deletion| (Bytes::copy_from_slice(&deletion.key), deletion.written);
        let mut deleted: Vec<_> =
            self.deleted_since(keys, at).map(|next| next.map(copy)).collect::<Result<_, _>>()?;
        // The next key is the last one.
        deleted.sort_unstable_by(|a, b| if reverse { a.cmp(b) } else { b.cmp(a) });
        let mut remaining = self.remaining_since(range, at, reverse).peekable();
        let view = self.clone();
        Ok(Box::new(std::iter::from_fn(move || {
            let comes_first = |(key, _): &mut (Bytes, Position)| match remaining.peek() {
                Some(Ok((other, _))) => (*key < *other) != reverse,
                Some(Err(_)) => false,
                None => true,
            };
            let latest = match deleted.pop_if(comes_first) {
                Some((_, written)) => view.load(written),
                None => remaining.next()?,
            };
            Some(latest.and_then(|(key, latest)| Ok((key, view.go_back(latest, at)?))))
        })))
    }

    /// The current versions of the keys that existed at `at` and were not deleted since.
    fn remaining_since(&self, range: &KeyRange, at: Position, reverse: bool) -> Versions {
        let (start, end) = row_key::current_range(range);
        let decode = move |row: Result<Row, EngineError>| -> Result<_, StateError> {
            let (key, row) = row?;
            let version = Version::decode(row)?;
            Ok((version.created < at).then(|| (row_key::client_key(&key), version)))
        };
        let rows = self.snapshot.range(&start, &end).filter_map(move |row| decode(row).transpose());
        if reverse { Box::new(rows.rev()) } else { Box::new(rows) }
    }

    /// The deletions of the keys that existed at `at`: one for each key. This visits all deletions since, of any key.
    fn deleted_since(&self, keys: &Keys, at: Position) -> impl Iterator<Item = Result<Deletion, StateError>> {
        let (_, end) = table::DELETIONS_SPAN;
        let open = || -> crate::scan::Rows { Box::new(self.snapshot.range(&row_key::deletion(at), &end)) };
        let rows = (at < self.end()).then(open);
        let deletions = rows.into_iter().flatten().map(|row| Ok(Deletion::decode(row?.1)?));
        deletions.filter(move |deletion: &Result<Deletion, _>| {
            deletion.as_ref().map_or(true, |deletion| deletion.created < at && keys.contains(&deletion.key))
        })
    }

    /// The version that a read at `at` sees, from a later one of a key that existed then.
    fn go_back(&self, mut version: Version, at: Position) -> Result<Version, StateError> {
        while version.written >= at {
            let earlier =
                version.earlier(at).ok_or(StateError::Inconsistent("a first version is missing"))?;
            version = self.load(earlier)?.1;
        }
        Ok(version)
    }

    /// The key and the version that were written at this position.
    pub(super) fn load(&self, written: Position) -> Result<(Bytes, Version), StateError> {
        match self.snapshot.get(&row_key::change(written))?.map(Change::decode).transpose()? {
            Some(Change { key, version: Some(version), .. }) => Ok((key, version)),
            _ => Err(StateError::Inconsistent("an earlier version of a key is missing")),
        }
    }
}
