//! The latest changes of the map, in the order of the log.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, Weak};

use bytes::{Bytes, BytesMut};
use raftmap_raft::LogIndex;

use super::held_times::{HeldHistory, HeldTimes};
use super::position::Position;
use super::watched::Watched;
use crate::model::expiry_time::ExpiryTime;
use crate::model::key_change::{ChangeKind, KeyChange, Lapse};
use crate::model::map_name::MapName;
use crate::model::time_offset::TimeOffset;
use crate::mutex::locked;

/// How many changes are read under the lock at once. Applying entries has to wait meanwhile.
const READ_MAX: usize = 1024;

/// A log index, with the time up to which keys had expired there.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Moment {
    /// The last applied log entry.
    pub index: LogIndex,
    /// Keys that expire up to this cluster time are absent, in milliseconds.
    pub expired_ms: u64,
}

impl Moment {
    pub(crate) fn new(index: LogIndex, expiry: ExpiryTime, offset: TimeOffset) -> Self {
        Self { index, expired_ms: offset.cluster_time_ms(expiry.reached_ms()) }
    }
}

impl KeyChange<'_> {
    /// The least memory that its [`Change`] takes, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        size_of::<Change>() + self.key.len() + self.row.map_or(0, Bytes::len)
    }
}

/// A log entry's change to one key.
#[derive(Debug)]
pub(crate) struct Change {
    /// Without holds: the watchers of all maps pass it.
    pub(crate) at: Moment,
    /// The time up to which the keys of its own map had expired.
    pub(crate) expired_ms: u64,
    pub(crate) kind: ChangeKind,
    pub(crate) lapse: Option<Lapse>,
    /// Whether the row is a pointer, or has only the header of a hash that may be [small](crate::rows::whole_hash).
    pub(crate) lacks_value: bool,
    /// The time offset for the expiry time in the row.
    pub(crate) offset: TimeOffset,
    /// The length of [`map_prefix`].
    map_bytes: u16,
    key_bytes: usize,
    /// The map's prefix, the key, then its new row or the message, if any. The memory is shared with neighbouring
    /// changes, which are dropped at about the same time.
    bytes: Bytes,
}

/// Distinguishes the keys of maps: nothing for the default map, otherwise the name and a zero byte.
pub(crate) fn map_prefix(map: &MapName) -> impl Iterator<Item = &[u8]> {
    let end: &[u8] = if map.is_default() { &[] } else { &[0] };
    [map.as_bytes(), end].into_iter()
}

/// The size of a buffer that several changes share, in bytes.
const BUFFER_BYTES: usize = 64 << 10;

impl Change {
    /// Copies the change to `buffer`: the original bytes would keep the whole encoded batch in memory.
    pub(crate) fn new(
        buffer: &mut BytesMut,
        at: Moment,
        offset: TimeOffset,
        KeyChange { kind, lapse, map, key, row }: KeyChange<'_>,
    ) -> Self {
        let row = row.map_or(&[][..], |row| row);
        let map_bytes = map_prefix(map).map(<[u8]>::len).sum::<usize>();
        let bytes = map_bytes + key.len() + row.len();
        if buffer.capacity() < bytes {
            // A new buffer instead of a larger one, which would copy the existing changes.
            *buffer = BytesMut::with_capacity(bytes.max(BUFFER_BYTES));
        }
        map_prefix(map).for_each(|part| buffer.extend_from_slice(part));
        buffer.extend_from_slice(key);
        buffer.extend_from_slice(row);
        // A name has at most 256 bytes.
        let map_bytes = u16::try_from(map_bytes).unwrap_or(u16::MAX);
        Self {
            at,
            expired_ms: at.expired_ms,
            kind,
            lapse,
            lacks_value: false,
            offset,
            map_bytes,
            key_bytes: key.len(),
            bytes: buffer.split().freeze(),
        }
    }

    /// The key, if it is in this map.
    pub(crate) fn key_in(&self, map: &MapName) -> Option<&[u8]> {
        let (prefix, rest) = self.bytes.split_at(self.map_bytes.into());
        let name = prefix.strip_suffix(&[0]).unwrap_or_default();
        (name == map.as_bytes()).then(|| &rest[..self.key_bytes])
    }

    /// The map's prefix and the key.
    fn qualified_key(&self) -> Bytes {
        self.bytes.slice(..usize::from(self.map_bytes) + self.key_bytes)
    }

    /// The key, and the row or message, if any. Small ones are copied: a watcher may keep them for longer than the
    /// change log keeps the buffer that they share. Large ones have their own buffer, which all watchers can share.
    pub(crate) fn parts(&self) -> (Bytes, Bytes) {
        let parts = self.bytes.slice(usize::from(self.map_bytes)..);
        let mut key = if parts.len() < BUFFER_BYTES { Bytes::copy_from_slice(&parts) } else { parts };
        let row = key.split_off(self.key_bytes);
        (key, row)
    }
}

/// The memory that a batch takes, in bytes.
fn batch_bytes(batch: &Vec<Change>) -> usize {
    batch.capacity() * size_of::<Change>() + batch.iter().map(|change| change.bytes.len()).sum::<usize>()
}

/// The changes of the entries that the engine commits together.
pub(crate) type Batch = Arc<Vec<Change>>;

/// Receives each batch, whether or not the change log keeps it. Applying entries waits for these calls.
pub(crate) trait Listener: Send + Sync {
    /// The engine is about to commit this batch, which takes `bytes` of memory.
    fn add(&self, batch: &Batch, bytes: usize);

    /// Readers of the map now see the entries up to `index`.
    fn applied_to(&self, index: LogIndex);

    /// Whether it needs the changed keys of a map, and has room for this many bytes of them.
    fn takes_keys(&self, map: &MapName, bytes: usize) -> bool;

    /// The next batch lacks changed keys of a map.
    fn skip_keys(&self, map: &MapName);
}

/// The latest changes, up to a size limit.
#[derive(Debug)]
pub(crate) struct ChangeLog(Mutex<Kept>, Watched);

#[derive(Debug)]
struct Kept {
    bytes_max: usize,
    bytes: usize,
    /// Non-empty batches, in order. A single queue of changes would be copied each time it grows.
    batches: VecDeque<Batch>,
    listeners: Vec<Weak<dyn Listener>>,
    /// The change log has all changes of the entries after this index.
    complete_after: LogIndex,
    /// The moment that readers of the map see. Changes are added to the log before they become visible.
    applied: Moment,
    held: HeldHistory,
}

/// How far a reader of changes got.
pub(crate) struct Progress {
    pub(crate) position: Position,
    /// The last entry that was read completely; default if there was none.
    pub(crate) at: Moment,
    pub(crate) ended: Ended,
}

/// Why a read ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ended {
    /// All changes were read.
    Done,
    /// The reader did not accept the next change.
    Refused,
    /// [`READ_MAX`] changes were read; the reader continues at once.
    LimitReached,
}

impl ChangeLog {
    /// Creates an empty log for a map at `applied`. It keeps nothing until [`Self::keep`] sets a limit.
    pub(crate) fn new(applied: Moment) -> Self {
        let (batches, complete_after) = (VecDeque::new(), applied.index);
        let (listeners, held) = (Vec::new(), HeldHistory::default());
        let kept = Kept { bytes_max: 0, bytes: 0, batches, listeners, complete_after, applied, held };
        Self(Mutex::new(kept), Watched::default())
    }

    pub(crate) fn watched(&self) -> &Watched {
        &self.1
    }

    /// Sets the size limit.
    pub(crate) fn keep(&self, bytes_max: usize) {
        locked(&self.0).bytes_max = bytes_max;
    }

    /// Passes all further batches to a listener, as long as it exists.
    pub(crate) fn listen(&self, listener: Weak<dyn Listener>) {
        let mut kept = locked(&self.0);
        kept.listeners.retain(|listener| listener.strong_count() > 0);
        kept.listeners.push(listener);
    }

    pub(crate) fn has_listeners(&self) -> bool {
        locked(&self.0).listeners.iter().any(|listener| listener.strong_count() > 0)
    }

    /// Whether changes of keys that take this much memory can reach anybody. If not, the log would drop them at once.
    /// `maps` are theirs, unless listeners do without them.
    pub(crate) fn has_use_for(&self, bytes: usize, maps: &[&MapName]) -> bool {
        let kept = locked(&self.0);
        let mut listeners = kept.listeners.iter().filter_map(Weak::upgrade);
        bytes <= kept.bytes_max
            || listeners.any(|listener| maps.iter().any(|map| listener.takes_keys(map, bytes)))
    }

    /// Records that the changes of an entry are incomplete. Earlier watchers then receive all records again.
    pub(crate) fn skip(&self, index: LogIndex, maps: &[&MapName]) {
        let mut kept = locked(&self.0);
        kept.complete_after = kept.complete_after.max(index);
        for map in maps {
            kept.listeners.iter().filter_map(Weak::upgrade).for_each(|listener| listener.skip_keys(map));
        }
    }

    /// Adds the changes of a batch that the engine is about to commit.
    pub(crate) fn add(&self, batch: Vec<Change>) {
        if batch.is_empty() {
            return;
        }
        let (bytes, batch) = (batch_bytes(&batch), Arc::new(batch));
        let mut kept = locked(&self.0);
        kept.listeners.iter().filter_map(Weak::upgrade).for_each(|listener| listener.add(&batch, bytes));
        kept.bytes += bytes;
        kept.batches.push_back(batch);
        while kept.bytes > kept.bytes_max
            && let Some(oldest) = kept.batches.pop_front()
        {
            kept.bytes -= batch_bytes(&oldest);
            let last = oldest.last().map_or(kept.complete_after, |last| last.at.index);
            kept.complete_after = kept.complete_after.max(last);
        }
    }

    /// Records that the engine has committed the last batch. `times_changed_at` is the entry that changed the time
    /// offset, and with it all expiry times that clients see. Earlier watchers then receive all records again.
    pub(crate) fn applied_to(&self, applied: Moment, times_changed_at: Option<LogIndex>) {
        let mut kept = locked(&self.0);
        kept.applied = applied;
        kept.listeners
            .iter()
            .filter_map(Weak::upgrade)
            .for_each(|listener| listener.applied_to(applied.index));
        kept.complete_after = kept.complete_after.max(times_changed_at.unwrap_or_default());
        if kept.bytes_max == 0 {
            kept.complete_after = applied.index;
        }
    }

    /// The moment that readers of the map see.
    pub(crate) fn applied(&self) -> Moment {
        locked(&self.0).applied
    }

    /// Records the maps whose expiry is held from the entry `index` on.
    pub(crate) fn hold_from(&self, index: LogIndex, times: HeldTimes) {
        let mut kept = locked(&self.0);
        if let Some(first_known) = kept.held.add(index, times) {
            kept.complete_after = kept.complete_after.max(first_known);
        }
    }

    /// A moment as the readers of one map see it.
    pub(crate) fn moment_in(&self, map: &MapName, Moment { index, expired_ms }: Moment) -> Moment {
        Moment { index, expired_ms: locked(&self.0).held.expired_ms_in(map, index, expired_ms) }
    }

    /// See [`ChangedKeys::since`].
    pub(crate) fn keys(
        &self,
        after: Moment,
        mut take: impl FnMut(LogIndex, Option<&Bytes>),
    ) -> Option<Moment> {
        let to = self.applied();
        let mut position = Position { index: after.index, part: 0 };
        loop {
            // `take` runs without the lock.
            let mut keys = Vec::new();
            let progress = self.read(position, to, |change| {
                let key = (change.kind != ChangeKind::MapDropped).then(|| change.qualified_key());
                keys.push((change.at.index, key));
                true
            })?;
            keys.iter().for_each(|(index, key)| take(*index, key.as_ref()));
            if progress.ended == Ended::Done {
                return Some(to);
            }
            position = progress.position;
        }
    }

    /// Calls `take` with the changes from `from` up to the entry at `to`, until it returns `false`. `None`: some of
    /// these changes are no longer in memory.
    pub(crate) fn read(
        &self,
        from: Position,
        to: Moment,
        mut take: impl FnMut(&Change) -> bool,
    ) -> Option<Progress> {
        let kept = locked(&self.0);
        if from.index < kept.complete_after {
            return None;
        }
        if to.index <= from.index {
            return Some(Progress { position: from, at: to, ended: Ended::Done });
        }
        let is_before = |change: &Change| change.at.index <= from.index;
        let first = kept.batches.partition_point(|batch| batch.last().is_some_and(is_before));
        let passed = kept.batches.get(first).map_or(0, |batch| batch.partition_point(is_before));
        let rest = kept.batches.range(first..).flat_map(|batch| batch.iter()).skip(passed + from.part);
        let mut rest = rest.take_while(|change| change.at.index <= to.index).peekable();
        let (mut position, mut at) = (from, Moment::default());
        for _ in 0..READ_MAX {
            let Some(change) = rest.next() else {
                position = Position { index: to.index, part: 0 };
                return Some(Progress { position, at: to, ended: Ended::Done });
            };
            if !take(change) {
                return Some(Progress { position, at, ended: Ended::Refused });
            }
            if rest.peek().is_some_and(|next| next.at.index == change.at.index) {
                // This is the middle of an entry. Store the index before it, even if that entry changed nothing, so
                // that a server must apply this entry before it resumes the watch.
                let before = LogIndex(change.at.index.0 - 1);
                let part = if position.index == before { position.part + 1 } else { 1 };
                position = Position { index: before, part };
            } else {
                (position, at) = (Position { index: change.at.index, part: 0 }, change.at);
            }
        }
        Some(Progress { position, at, ended: Ended::LimitReached })
    }
}
