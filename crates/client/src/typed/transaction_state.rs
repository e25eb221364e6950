//! What one attempt of a transaction has read, and wants to write. It has no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use raftmap_proto::v1::{MapChanges, RangeCondition};

use super::MapError;
use super::changes::{Change, Expiry, add_change, add_expiry_read, add_read, has_changed};
use super::error::invalid;
use super::listing::{Listing, Query};
use super::moves::Removed;
use super::range::StoredRange;
use crate::entry::Entry;
use crate::error::{Error, quoted};
use crate::queues::{Keys, Name};

#[derive(Default)]
pub(super) struct State {
    /// The revision at which all of `known` and `ranges` held.
    pub(super) revision: Option<u64>,
    /// The keys that were loaded. Those that were read in advance count for the commit only once the closure reads them.
    pub(super) known: BTreeMap<Name, Known>,
    /// A condition for each page and count that the closure has read.
    pub(super) ranges: Vec<RangeCondition>,
    /// The entries of those pages. One moves to `known` only if the closure uses its key, so that the commit stays small.
    pub(super) listed: BTreeMap<Name, Entry>,
    /// The ranges that the closure has asked for, without their limits, for the turn of a later attempt.
    pub(super) asked: BTreeSet<(Arc<str>, StoredRange)>,
    pub(super) changes: BTreeMap<Name, Change>,
    /// The keys whose values the closure has seen.
    pub(super) returned: BTreeSet<Name>,
    /// The values with unknown fields that the closure has seen and then removed.
    pub(super) removed: Vec<(Name, Removed)>,
    /// The keys that `insert` has created, with the types of their values.
    pub(super) inserted: BTreeMap<Name, &'static str>,
    /// The keys whose expiry times have moved with their values.
    pub(super) moved: BTreeSet<Name>,
    pub(super) interruption: Option<Interruption>,
    pub(super) has_ended: bool,
}

pub(super) struct Known {
    pub(super) entry: Option<Entry>,
    pub(super) is_read: bool,
}

/// Why the result of a closure does not count.
#[derive(Clone)]
pub(super) enum Interruption {
    Conflict {
        /// `None` for a range.
        changed: Option<Name>,
        /// The keys that it was about to read.
        missing: Vec<Name>,
    },
    Failed(Error),
}

pub(super) fn no_sum((_, key): &Name) -> MapError {
    invalid(format!(
        "cannot add to the key {}: its value and the sum must be whole numbers of 64 bits",
        quoted(key)
    ))
}

pub(super) fn sum(name: &Name, value: Option<&Bytes>, amount: i64) -> Result<Bytes, MapError> {
    let number = value.map_or(Some(0), |digits| str::from_utf8(digits).ok()?.parse::<i64>().ok());
    number.and_then(|it| it.checked_add(amount)).map(|sum| sum.to_string().into()).ok_or_else(|| no_sum(name))
}

pub(super) fn condition(map: &str, range: &StoredRange, keys: u64, revision: u64) -> RangeCondition {
    let StoredRange { start, end } = range.clone();
    RangeCondition { start, end, keys, revision, count_only: false, map: map.to_owned() }
}

impl State {
    pub(super) fn written_in<'a>(
        &'a self,
        map: &'a Arc<str>,
        range: &'a StoredRange,
    ) -> impl Iterator<Item = (&'a Name, &'a Change)> {
        let from_start = self.changes.range((Arc::clone(map), range.start.clone())..);
        from_start.take_while(move |((of, key), _)| of == map && range.contains(key))
    }

    /// Adds the condition for a page. Returns what the closure sees of it, and whether it has the revision of the earlier
    /// reads.
    pub(super) fn add_page(
        &mut self,
        map: &Arc<str>,
        query: Query,
        (revision, stored, has_more): (u64, Vec<Entry>, bool),
    ) -> (Listing, bool) {
        let range = query.range.clone();
        let written = self.written_in(map, &range).filter_map(|((_, key), change)| match change {
            Change::Set(value, _) => Some((key, Some(value))),
            Change::Remove => Some((key, None)),
            Change::Expire(_) | Change::Add(_) => None,
        });
        let listing = query.merge(stored, has_more, written);
        self.ranges.push(condition(map, &listing.read, listing.stored.len() as u64, revision));
        (listing, *self.revision.get_or_insert(revision) == revision)
    }

    /// Lets a key that a range has returned count as read.
    pub(super) fn use_listed(&mut self, name: &Name) {
        if let Some(entry) = self.listed.remove(name) {
            self.known.insert(name.clone(), Known { entry: Some(entry), is_read: true });
        }
    }

    /// When a key expires that is set without a TTL.
    pub(super) fn expiry_of(&self, name: &Name) -> Expiry {
        match self.changes.get(name) {
            Some(Change::Remove) => Expiry::Never,
            Some(Change::Set(_, expiry)) => *expiry,
            Some(Change::Expire(ttl)) => Expiry::After(*ttl),
            Some(Change::Add(_)) | None => Expiry::Kept,
        }
    }

    /// The value that the closure sees. `None` if the key must be loaded first, and `Some(None)` if it is absent.
    pub(super) fn value(&self, name: &Name) -> Option<Option<&Bytes>> {
        match self.changes.get(name) {
            Some(Change::Remove) => Some(None),
            Some(Change::Set(value, _)) => Some(Some(value)),
            _ => self.known.get(name).map(|known| known.entry.as_ref().map(|entry| &entry.value)),
        }
    }

    /// Like [`Self::value`], and makes the commit depend on the key, unless the transaction has replaced it.
    pub(super) fn read(&mut self, name: &Name) -> Result<Option<Bytes>, MapError> {
        let change = self.changes.get(name);
        if let (Some(known), None | Some(Change::Add(_))) = (self.known.get_mut(name), change) {
            known.is_read = true;
        }
        if let Some(Change::Add(amount)) = change {
            let sum = sum(name, self.value(name).flatten(), *amount)?;
            self.changes.insert(name.clone(), Change::Set(sum, Expiry::Kept));
        }
        Ok(self.value(name).flatten().cloned())
    }

    /// Returns all known entries to the closure. The commit then depends on all known keys, also on the absent ones.
    pub(super) fn read_all(&mut self) -> Vec<Entry> {
        self.returned.extend(self.known.keys().cloned());
        self.known.values_mut().for_each(|known| known.is_read = true);
        self.known.values().filter_map(|known| known.entry.clone()).collect()
    }

    pub(super) fn read_entry(&self, name: &Name) -> Option<&Entry> {
        self.known.get(name).filter(|known| known.is_read)?.entry.as_ref()
    }

    pub(super) fn move_entry(&mut self, from: Name, to: Name, value: Bytes) {
        if from == to {
            return;
        }
        let expiry = match self.changes.insert(from.clone(), Change::Remove) {
            Some(Change::Set(_, expiry)) if expiry != Expiry::Kept => expiry,
            Some(Change::Expire(ttl)) => Expiry::After(ttl),
            _ => {
                self.moved.insert(from.clone());
                self.read_entry(&from).and_then(|entry| entry.expires_at_ms).map_or(Expiry::Never, Expiry::At)
            }
        };
        self.returned.remove(&to);
        self.returned.extend(self.returned.contains(&from).then(|| to.clone()));
        self.returned.remove(&from);
        self.inserted.remove(&to);
        if let Some(value_type) = self.inserted.remove(&from) {
            self.inserted.insert(to.clone(), value_type);
        }
        self.changes.insert(to, Change::Set(value, expiry));
    }

    /// Fails if the closure may have moved a value without its unknown fields.
    pub(super) fn check_nothing_is_lost(&self) -> Result<(), MapError> {
        for (_, removed) in self.removed.iter().filter(|(name, _)| self.value(name).flatten().is_none()) {
            for (name, value_type) in &self.inserted {
                let value = self.value(name).flatten().map_or(&[][..], |value| value);
                removed.check_not_moved_to(&name.1, value_type, value)?;
            }
        }
        Ok(())
    }

    /// The keys that the closure has replaced or removed, and those that it has read or has tried to.
    pub(super) fn keys(&self) -> Keys {
        let mut read: Vec<_> =
            self.known.iter().filter(|(_, it)| it.is_read).map(|(name, _)| name.clone()).collect();
        if let Some(Interruption::Conflict { missing, .. }) = &self.interruption {
            read.extend_from_slice(missing);
            read.sort_unstable();
        }
        let written = self.changes.iter().filter(|(_, change)| !matches!(change, Change::Add(_)));
        Keys { read, written: written.map(|(name, _)| name.clone()).collect() }
    }

    /// `keys`, with all that the closure has written. Additions need no place in a queue, but a turn must claim them.
    pub(super) fn with_additions(&self, keys: &Keys) -> Keys {
        let mut all = Keys { read: Vec::new(), written: self.changes.keys().cloned().collect() };
        all.add(keys.clone());
        all
    }

    /// Those of `names` that the closure has read, and that have other `entries` now.
    pub(super) fn changed_among(&self, names: &[Name], entries: &[Option<Entry>]) -> Vec<Name> {
        let differs = |(name, now): &(&Name, &Option<Entry>)| {
            self.known.get(*name).is_some_and(|it| it.is_read && has_changed(it.entry.as_ref(), now.as_ref()))
        };
        names.iter().zip(entries).filter(differs).map(|(name, _)| name.clone()).collect()
    }

    /// The commit; `None` if nothing is to be written.
    pub(super) fn to_commit(&self) -> Option<Vec<MapChanges>> {
        let mut maps = BTreeMap::<&str, MapChanges>::new();
        for ((map, key), Known { entry, .. }) in self.known.iter().filter(|(_, known)| known.is_read) {
            add_read(maps.entry(map).or_default(), key, entry.as_ref());
        }
        for (name, entry) in self.moved.iter().filter_map(|name| Some((name, self.read_entry(name)?))) {
            add_expiry_read(maps.entry(&name.0).or_default(), &name.1, entry);
        }
        for (name, change) in &self.changes {
            add_change(maps.entry(&name.0).or_default(), &name.1, self.read_entry(name), change.clone());
        }
        let named = maps.into_iter().map(|(map, changes)| MapChanges { map: map.to_owned(), ..changes });
        (!self.changes.is_empty()).then(|| named.collect())
    }
}
