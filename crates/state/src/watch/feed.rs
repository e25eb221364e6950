//! A queue of the messages that are published in the default map, and of the changed keys of some maps.
//!
//! A watcher that misses changes can read the records again, but a message is stored nowhere. So a feed keeps the
//! batches that it needs until they are read, even if the change log has dropped them.

use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::{Arc, Mutex};

use raftmap_raft::LogIndex;

use super::changed_keys::ChangedKeys;
use super::changes::{Batch, Change, Listener};
use super::page::{ChangeCause, MapChange, map_change};
use crate::format::DecodeError;
use crate::internal::EVENTS_KEY;
use crate::model::key_change::{ChangeKind, Lapse};
use crate::model::map_name::MapName;
use crate::model::record::Record;
use crate::mutex::locked;

/// How many changes one read looks at.
const STEP_CHANGES: usize = 256;

/// What a [`Feed`] returns.
#[derive(Debug, PartialEq, Eq)]
pub enum Fed {
    /// The next changes with their maps, in the order of the log. There may be none. Only messages are sure to have their
    /// whole values.
    Changes(Vec<(MapName, MapChange)>),
    /// Some changes are lost.
    Gap,
    /// Some changed keys of this map are lost, but no message.
    GapInKeys(MapName),
}

/// The messages of the default map, and the changed keys of some maps. It leaves out the keys that an entry has set or
/// deleted if that has a message with [events](EVENTS_KEY). It has one reader.
pub struct Feed {
    queue: Mutex<Queue>,
    bytes_max: usize,
    wake: Box<dyn Fn() + Send + Sync>,
}

#[derive(Default)]
struct Queue {
    /// The maps whose keys it returns.
    maps: Arc<[MapName]>,
    /// The batches with their sizes.
    batches: VecDeque<(Batch, usize)>,
    bytes: usize,
    /// How many changes of the first batch were read.
    read: usize,
    entry: EntryReader,
    applied: LogIndex,
    has_gap: bool,
    gaps_in_keys: BTreeSet<MapName>,
}

/// The map of a change, if the feed returns it.
fn wanted_in(change: &Change, maps: &[MapName]) -> Option<MapName> {
    let has = |map: &MapName| change.key_in(map).is_some();
    match change.kind {
        ChangeKind::Published => Some(MapName::default()).filter(has),
        ChangeKind::Set | ChangeKind::Deleted | ChangeKind::Expired => {
            maps.iter().find(|map| has(map)).cloned()
        }
        ChangeKind::MapDropped => None,
    }
}

/// Whether an entry of a batch has a message with events. Messages are its last changes.
fn has_events(batch: &[Change], index: LogIndex) -> bool {
    let end = batch.partition_point(|change| change.at.index <= index);
    let is_message = |change: &&Change| change.at.index == index && change.kind == ChangeKind::Published;
    let mut messages = batch[..end].iter().rev().take_while(is_message);
    messages.any(|message| message.key_in(&MapName::default()) == Some(EVENTS_KEY))
}

/// What a reader knows about the entry that it has reached.
#[derive(Default)]
struct EntryReader {
    index: LogIndex,
    has_events: bool,
    /// The expiries that follow its messages.
    lapsed: Vec<(MapName, MapChange)>,
}

impl EntryReader {
    fn read(
        &mut self,
        batch: &[Change],
        step: Range<usize>,
        maps: &[MapName],
    ) -> Result<Vec<(MapName, MapChange)>, DecodeError> {
        let (mut all, is_last) = (Vec::new(), step.end == batch.len());
        for change in &batch[step] {
            let Some(map) = wanted_in(change, maps) else { continue };
            if self.index != change.at.index {
                all.append(&mut self.lapsed);
                (self.index, self.has_events) = (change.at.index, has_events(batch, change.at.index));
            }
            let expired = || {
                let record = Record { key: change.parts().0, ..Record::default() };
                (map.clone(), MapChange { revision: change.at.index, cause: ChangeCause::Expired, record })
            };
            match change.lapse {
                Some(Lapse::Before) => all.push(expired()),
                Some(Lapse::After) if self.has_events => self.lapsed.push(expired()),
                _ => {}
            }
            if !self.has_events || !matches!(change.kind, ChangeKind::Set | ChangeKind::Deleted) {
                all.push((map, map_change(change, false)?.0));
            }
        }
        if is_last {
            all.append(&mut self.lapsed);
        }
        Ok(all)
    }
}

impl Feed {
    /// Starts with the next batch of the state machine of `changed`, which calls `wake` when there is something to
    /// [take](Self::take). Up to `bytes_max` can wait between the oldest batch and the newest.
    pub fn start(changed: &ChangedKeys, bytes_max: usize, wake: Box<dyn Fn() + Send + Sync>) -> Arc<Self> {
        let feed = Arc::new(Self { queue: Mutex::default(), bytes_max, wake });
        changed.0.listen(Arc::<Self>::downgrade(&feed));
        feed
    }

    /// Sets the maps whose changed keys it returns.
    pub fn set_maps(&self, maps: Arc<[MapName]>) {
        locked(&self.queue).maps = maps;
    }

    /// Reads one step. `None`: everything that is applied was read.
    pub fn take(&self) -> Option<Fed> {
        let mut queue = locked(&self.queue);
        if std::mem::take(&mut queue.has_gap) {
            return Some(Fed::Gap);
        }
        if let Some(map) = queue.gaps_in_keys.pop_first() {
            return Some(Fed::GapInKeys(map));
        }
        let (batch, bytes) = queue.batches.front()?.clone();
        if batch.last()?.at.index > queue.applied {
            return None;
        }
        let step = queue.read..batch.len().min(queue.read + STEP_CHANGES);
        let (maps, mut entry) = (Arc::clone(&queue.maps), std::mem::take(&mut queue.entry));
        queue.read = step.end;
        if step.end == batch.len() {
            queue.batches.pop_front();
            queue.bytes -= bytes;
            queue.read = 0;
        }
        drop(queue);
        let changes = entry.read(&batch, step, &maps);
        locked(&self.queue).entry = entry;
        Some(changes.map_or(Fed::Gap, Fed::Changes))
    }
}

impl Listener for Feed {
    fn add(&self, batch: &Batch, bytes: usize) {
        let mut queue = locked(&self.queue);
        if !batch.iter().any(|change| wanted_in(change, &queue.maps).is_some()) {
            return;
        }
        if queue.bytes - queue.batches.front().map_or(0, |(_, bytes)| *bytes) > self.bytes_max {
            *queue = Queue { maps: Arc::clone(&queue.maps), has_gap: true, ..Queue::default() };
        }
        queue.batches.push_back((Arc::clone(batch), bytes));
        queue.bytes += bytes;
    }

    fn applied_to(&self, index: LogIndex) {
        let mut queue = locked(&self.queue);
        queue.applied = index;
        if queue.has_gap || !queue.gaps_in_keys.is_empty() || !queue.batches.is_empty() {
            (self.wake)();
        }
    }

    fn takes_keys(&self, map: &MapName, bytes: usize) -> bool {
        locked(&self.queue).maps.contains(map) && bytes <= self.bytes_max
    }

    fn skip_keys(&self, map: &MapName) {
        let mut queue = locked(&self.queue);
        if queue.maps.contains(map) {
            queue.gaps_in_keys.insert(map.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;

    use super::*;
    use crate::model::key_change::KeyChange;
    use crate::model::time_offset::TimeOffset;
    use crate::watch::{ChangeLog, Moment};

    fn at(index: u64) -> Moment {
        Moment { index: LogIndex(index), expired_ms: 0 }
    }

    /// An entry that deletes 1,000 keys, and publishes so many messages.
    fn entry(index: u64, messages: usize) -> Vec<Change> {
        let (mut buffer, map) = (BytesMut::new(), MapName::default());
        let kinds = [vec![ChangeKind::Deleted; 1000], vec![ChangeKind::Published; messages]].concat();
        let changes =
            kinds.into_iter().map(|kind| KeyChange { kind, lapse: None, map: &map, key: b"k", row: None });
        changes.map(|change| Change::new(&mut buffer, at(index), TimeOffset::default(), change)).collect()
    }

    /// The revisions of the waiting changes, with 0 for a gap.
    fn take_all(feed: &Feed) -> Vec<u64> {
        let revisions = |fed| match fed {
            Fed::Changes(changes) => changes.iter().map(|(_, change)| change.revision.0).collect(),
            Fed::Gap | Fed::GapInKeys(_) => vec![0],
        };
        std::iter::from_fn(|| feed.take()).flat_map(revisions).collect()
    }

    #[test]
    fn only_the_default_map_carries_events() {
        let (log, map) = (Arc::new(ChangeLog::new(at(0))), MapName::new("redis-1").unwrap());
        let feed = Feed::start(&ChangedKeys(Arc::clone(&log)), 100, Box::new(|| ()));
        feed.set_maps([map.clone()].into());
        let change = |(kind, key)| {
            let change = KeyChange { kind, lapse: None, map: &map, key, row: None };
            Change::new(&mut BytesMut::new(), at(1), TimeOffset::default(), change)
        };
        log.add([(ChangeKind::Deleted, &b"k"[..]), (ChangeKind::Published, EVENTS_KEY)].map(change).into());
        log.applied_to(at(1), None);
        let Some(Fed::Changes(changes)) = feed.take() else { panic!("the deletion is lost") };
        assert_eq!(Vec::from_iter(changes.iter().map(|(_, change)| change.cause)), [ChangeCause::Deleted]);
    }

    #[test]
    fn a_feed_outlasts_the_change_log_and_reports_its_own_overflow() {
        let log = Arc::new(ChangeLog::new(at(0)));
        let feed = Feed::start(&ChangedKeys(Arc::clone(&log)), 100, Box::new(|| ()));
        for (index, messages) in [(1, 2), (2, 0), (3, 0), (4, 1)] {
            log.add(entry(index, messages));
        }
        log.applied_to(at(3), None);
        assert_eq!(take_all(&feed), [1, 1]);
        log.applied_to(at(4), None);
        assert_eq!(take_all(&feed), [4]);

        (5..8).for_each(|index| log.add(entry(index, 1)));
        log.applied_to(at(7), None);
        assert_eq!(take_all(&feed), [0, 7]);

        feed.set_maps([MapName::default()].into());
        log.add(entry(8, 0));
        log.applied_to(at(8), None);
        assert_eq!(take_all(&feed), [8; 1000]);
    }
}
