//! The state at every revision, built from the list of changes.

use std::collections::BTreeMap;
use std::ops::{Bound, RangeInclusive};

use super::history::{Changes, Event, KeyValue, Keys};
use super::verdict::Violation;

pub(super) struct Store<'a> {
    start: i64,
    /// The events of each revision after `start`.
    revisions: Vec<&'a [Event]>,
    by_key: BTreeMap<&'a str, Vec<&'a Event>>,
    /// The last revision that attached a key to each lease.
    last_uses: BTreeMap<i64, i64>,
}

impl<'a> Store<'a> {
    /// Applies all changes, and checks that each follows from those before it.
    pub(super) fn replay(changes: &'a Changes) -> Result<Self, Violation> {
        let (by_key, last_uses) = (BTreeMap::new(), BTreeMap::new());
        let mut store = Self { start: changes.start, revisions: Vec::new(), by_key, last_uses };
        for events in changes.events.chunk_by(|a, b| a.kv.modified == b.kv.modified) {
            let (revision, found) = (store.end() + 1, events[0].kv.modified);
            let violation = |reason| Violation::Revision { revision, reason };
            if found != revision {
                return Err(violation(format!("the list of changes has revision {found} in its place")));
            }
            events.iter().try_for_each(|event| store.apply(event)).map_err(violation)?;
            store.revisions.push(events);
        }
        Ok(store)
    }

    fn apply(&mut self, event: &'a Event) -> Result<(), String> {
        let KeyValue { key, value, lease, modified, .. } = &event.kv;
        let expected = match (event.deleted, self.get(key, *modified)) {
            (false, previous) => put_event(key, value, *lease, *modified, previous),
            (true, Some(previous)) => delete_event(previous, *modified),
            (true, None) => return Err(format!("it deletes {key}, which does not exist")),
        };
        if *event != expected {
            return Err(format!("an event is {event:?}, but must be {expected:?}"));
        }
        self.by_key.entry(key).or_default().push(event);
        self.last_uses.insert(*lease, *modified);
        Ok(())
    }

    /// The last revision.
    pub(super) fn end(&self) -> i64 {
        self.revisions.last().map_or(self.start, |events| events[0].kv.modified)
    }

    /// The revisions that have events.
    pub(super) fn changed(&self) -> RangeInclusive<i64> {
        self.start + 1..=self.end()
    }

    /// Fails if the state at this revision is unknown.
    pub(super) fn require(&self, revision: i64) -> Result<(), String> {
        if (self.start..=self.end()).contains(&revision) {
            return Ok(());
        }
        Err(format!(
            "revision {revision} is outside of the history, which is {} to {}",
            self.start,
            self.end()
        ))
    }

    pub(super) fn events(&self, revision: i64) -> &'a [Event] {
        let index = usize::try_from(revision - self.start - 1).ok();
        index.and_then(|index| self.revisions.get(index)).copied().unwrap_or_default()
    }

    pub(super) fn get(&self, key: &str, revision: i64) -> Option<&'a KeyValue> {
        version_at(self.by_key.get(key)?, revision)
    }

    /// The versions of these keys at a revision, sorted by key.
    pub(super) fn range(&self, keys: &Keys, revision: i64) -> impl Iterator<Item = &'a KeyValue> {
        let from = self.by_key.range::<str, _>((Bound::Included(keys.key.as_str()), Bound::Unbounded));
        from.take_while(|(key, _)| keys.contains(key))
            .filter_map(move |(_, events)| version_at(events, revision))
    }

    /// The versions of all keys at a revision, sorted by key.
    pub(super) fn all(&self, revision: i64) -> impl Iterator<Item = &'a KeyValue> {
        self.by_key.values().filter_map(move |events| version_at(events, revision))
    }

    /// Whether a lease has a key at this revision, or gets one later.
    pub(super) fn is_lease_used_from(&self, lease: i64, revision: i64) -> bool {
        self.last_uses.get(&lease).is_some_and(|last| *last > revision)
            || self.all(revision).any(|kv| kv.lease == lease)
    }
}

fn version_at<'a>(events: &[&'a Event], revision: i64) -> Option<&'a KeyValue> {
    let event = events[..events.partition_point(|event| event.kv.modified <= revision)].last()?;
    (!event.deleted).then_some(&event.kv)
}

pub(super) fn put_event(
    key: &str,
    value: &str,
    lease: i64,
    revision: i64,
    previous: Option<&KeyValue>,
) -> Event {
    let (create, version) =
        previous.map_or((revision, 1), |previous| (previous.create, previous.version + 1));
    let kv =
        KeyValue { key: key.to_owned(), value: value.to_owned(), create, modified: revision, version, lease };
    Event { deleted: false, kv, previous: previous.cloned() }
}

pub(super) fn delete_event(previous: &KeyValue, revision: i64) -> Event {
    let kv = KeyValue { key: previous.key.clone(), modified: revision, ..KeyValue::default() };
    Event { deleted: true, kv, previous: Some(previous.clone()) }
}
