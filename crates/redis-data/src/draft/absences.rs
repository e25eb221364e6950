//! What a draft relies on that no row shows: that a range has no other keys than those listed, and that a watched key has
//! not come and gone.
//!
//! **Invariant:** the draft's transaction fails if such a key was written after the draft has read.
//!
//! For example, a script runs `KEYS job:*` at revision 100, and finds two keys. Conditions on those two would miss a third
//! one that is created at 101. So the transaction asks the leader to confirm that no key of the range was written after 100.

use std::num::NonZeroU64;
use std::ops::Bound::{Excluded, Included, Unbounded};

use bytes::Bytes;
use raftmap_raft::LogIndex;
use raftmap_state::internal::is_timer;
use raftmap_state::{KeyRange, ListedKey, PackedTxn, Scope, Unwritten};

use super::Draft;
use super::absent_keys::{Absences, earliest};
use crate::collection::Type;
use crate::source::map_name;

/// The part of a range that was read.
#[must_use = "a result that depends on the listing needs `Draft::depend_on`"]
pub struct Listing {
    range: KeyRange,
    deadline_ms: Option<NonZeroU64>,
}

impl Draft {
    /// Passes the keys of a range to `take` in order, with the changes of this draft, until that returns `false`.
    pub fn list_keys(&mut self, range: KeyRange, mut take: impl FnMut(&Bytes, Type) -> bool) -> Listing {
        self.list_keys_in_order(range, false, |key, kind, _| take(key, kind))
    }

    /// Like [`Self::list_keys`], or in `reverse` order. `take` also gets the revision of each key: the highest one if this
    /// draft has changed it.
    pub fn list_keys_in_order(
        &mut self,
        range: KeyRange,
        reverse: bool,
        mut take: impl FnMut(&Bytes, Type, LogIndex) -> bool,
    ) -> Listing {
        if !self.predecessors.is_empty() {
            // The source does not list their keys, so this draft must run again after them.
            self.changes = None;
        }
        let Self { absences, slots, source, overdue, first_expiry_ms, .. } = self;
        let new_slots = slots.get_range(absences.examined..).into_iter().flatten();
        let unstored = new_slots.filter(|(key, slot)| !slot.existed() && !is_timer(key));
        absences.unstored.extend(unstored.map(|(key, _)| key.clone()));
        absences.examined = slots.len();

        let end = if range.end.is_empty() {
            Unbounded
        } else {
            Excluded(range.end.clone().max(range.start.clone()))
        };
        let mut unstored = absences.unstored.range((Included(range.start.clone()), end));
        let mut unstored =
            std::iter::from_fn(|| if reverse { unstored.next_back() } else { unstored.next() }).peekable();
        let mut stored = source.keys(self.database, &range, reverse).peekable();
        let mut listing = Listing { range: range.clone(), deadline_ms: None };
        loop {
            let next_stored = stored.peek().map(|listed| &listed.record.key);
            let is_first =
                |key: &&Bytes| next_stored.is_none_or(|next| if reverse { *key > next } else { *key < next });
            let (key, stored_kind, revision) = match unstored.next_if(is_first) {
                Some(key) => (key.clone(), None, LogIndex(0)),
                None => {
                    let Some(ListedKey { record, deadline_ms }) = stored.next() else { return listing };
                    listing.deadline_ms = earliest(listing.deadline_ms, deadline_ms);
                    *first_expiry_ms = earliest(*first_expiry_ms, record.expires_at_ms);
                    if record.expires_at_ms.is_some_and(|time_ms| time_ms.get() <= self.now_ms) {
                        *overdue = Some(record.key.clone());
                    }
                    (record.key, Some(Type::of(&record.value)), record.revision)
                }
            };
            let (kind, revision) = match slots.get(&key) {
                Some(slot) if slot.is_changed => {
                    (slot.now.as_ref().map(|now| now.content.kind()), LogIndex(u64::MAX))
                }
                _ => (stored_kind, revision),
            };
            if kind.is_some_and(|kind| !take(&key, kind, revision)) {
                if reverse {
                    listing.range.start = key;
                } else {
                    listing.range.end = [&key[..], &[0]].concat().into();
                }
                return listing;
            }
        }
    }

    /// Lets the transaction fail if a key of the listing is created, changed or removed first, or expires.
    pub fn depend_on(&mut self, Listing { range, deadline_ms }: Listing) {
        self.absences.ranges.add_range(&map_name(self.database), &range);
        self.absences.deadline_ms = earliest(self.absences.deadline_ms, deadline_ms);
    }

    /// Lets the transaction fail if one of these absent keys is written after the revision `unwritten_through`.
    pub fn depend_on_absence<'a>(
        &mut self,
        keys: impl Iterator<Item = &'a Bytes>,
        unwritten_through: LogIndex,
    ) {
        self.absences.watched.extend(keys.cloned());
        if unwritten_through < self.source.revision() {
            let watched_at = self.absences.watched_at.get_or_insert(unwritten_through);
            *watched_at = unwritten_through.min(*watched_at);
        }
    }

    /// The revision that it reads.
    pub fn revision(&self) -> LogIndex {
        self.source.revision()
    }

    /// Whether the [states of its keys](Self::read_states) are all that it depends on, besides what a snapshot shows
    /// that `is_fresh`.
    pub fn depends_only_on_states(&self, is_fresh: bool) -> bool {
        let Absences { ranges, watched, watched_at, .. } = &self.absences;
        if is_fresh { watched_at.is_none() } else { ranges.is_empty() && watched.is_empty() }
    }

    /// The listed ranges, and the watched keys that are absent.
    pub fn absences(&self) -> Scope {
        let mut scope = self.absences.ranges.clone();
        if !self.absences.watched.is_empty() {
            scope.add_keys(&map_name(self.database), &self.absences.watched);
        }
        scope
    }

    pub(super) fn add_conditions_on_absences(&self, txn: &mut PackedTxn) {
        let scope = self.absences();
        if !scope.is_empty() {
            let since = self.absences.watched_at.unwrap_or(self.source.revision());
            txn.when_unwritten(Unwritten { since, scope });
            self.absences.deadline_ms.inspect(|deadline_ms| txn.before(deadline_ms.get()));
        }
    }
}
