//! The memtable: committed rows that are not in the tables on disk yet. They are kept with the earlier versions that
//! open views need.
//!
//! Commits go to the newest *layer*. When it is large enough, it is sealed: nothing more is written to it. It is
//! dropped when its rows are in tables and no view uses it.
//!
//! A busy collection removes far more rows than it has. So ranges do not visit removed rows: a reader asks the layers
//! whether they [have removed](View::has_removed) a row that it has found elsewhere.

use std::collections::{BTreeMap, VecDeque};
use std::hash::BuildHasher;
use std::ops::Bound;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard, Weak};
use std::time::Instant;

use bytes::Bytes;
use foldhash::fast::RandomState;
use indexmap::IndexMap;
use indexmap::map::raw_entry_v1::RawEntryApiV1;
use raftmap_state::locked;

use super::history_rows::{HistoryRow, HistoryRows};
use super::row_key::RowKey;
use super::sorted_batch::SortedBatch;
use super::stretches::{KeyRange, Sequence, Stretches};
use crate::index_size;
use raftmap_state::engine::RowChange;
use raftmap_state::format::layout::{self, Part};

/// The approximate memory of a row in addition to its key and value.
const ROW_OVERHEAD_BYTES: usize = 176;

/// The same in a [`SortedBatch`].
const SORTED_ROW_BYTES: usize = 96;

/// All layers, and the open views of them.
#[derive(Debug, Default)]
pub(crate) struct Recent {
    state: Mutex<State>,
    /// See [`crate::DiskEngine::dead_rows_walked`].
    dead_rows_walked: AtomicU64,
}

#[derive(Debug, Default)]
struct State {
    committed: Sequence,
    removals: RemovalCounts,
    newest: Arc<Layer>,
    /// Oldest first.
    sealed: Vec<Arc<Layer>>,
    /// Layers whose rows are in tables, and since when. Views may still keep them. Oldest first.
    flushed: Vec<(Weak<Layer>, Instant)>,
    /// The layers of very large batches, with their memory.
    large: Vec<(Weak<Layer>, usize)>,
    /// The number of open views for each commit that they show.
    open: BTreeMap<Sequence, usize>,
    /// Replaced whenever a layer has moved to the tables. Merges change no live row, so they keep it true.
    dead_in_tables: Arc<Mutex<Stretches>>,
}

/// What all commits so far have removed.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RemovalCounts {
    pub(crate) rows: u64,
    /// Only the rows that [can have a value in a file](layout::may_have_filed_value). Overwrites remove others, too.
    pub(crate) of_values: u64,
}

impl RemovalCounts {
    fn add(&mut self, batch: &[RowChange]) {
        for (key, _) in batch.iter().filter(|(_, value)| value.is_none()) {
            self.rows += 1;
            self.of_values += u64::from(layout::may_have_filed_value(key));
        }
    }
}

/// The rows of consecutive commits.
#[derive(Debug, Default)]
pub(crate) struct Layer {
    rows: RwLock<Rows>,
}

#[derive(Debug, Default)]
struct Rows {
    /// Rows are never removed, so each keeps its index.
    by_key: IndexMap<RowKey, Versions, RandomState>,
    /// The indexes of the rows that have a value for any view, sorted by key. Updating a row does not need this map.
    in_order: BTreeMap<RowKey, usize>,
    /// The indexes of removed rows that were still in `in_order` for an open view.
    lingering: VecDeque<usize>,
    /// Where the layer lists only dead rows: lingering ones, and those that a later layer has removed.
    dead: Mutex<Stretches>,
    /// Whether a row has ever been removed.
    has_removals: bool,
    /// Instead of the two maps, in the layer of a very large batch.
    sorted: SortedBatch,
    bytes: usize,
    /// What the rows will add to the indexes of the tables.
    index_bytes: usize,
    /// The number of rows that are marked as removed.
    removed: usize,
    history: HistoryRows,
}

/// The current version of a row, and earlier ones, newest first.
#[derive(Debug)]
struct Versions {
    now: Version,
    before: Vec<Version>,
    /// Whether the layer's first change of the row has set it. If not, the row most likely exists further down.
    began_with_value: bool,
}

/// A row of a sealed layer.
pub(crate) enum LayerRow<'a> {
    Set(&'a [u8]),
    Removed,
    /// It was set and removed in this layer. Perhaps it has never existed before.
    Transient,
}

/// The value that a commit set; `None`: it removed the row.
#[derive(Debug)]
struct Version {
    since: Sequence,
    value: Option<Bytes>,
}

/// A view of the rows that were committed, but not in tables, at one moment.
#[derive(Clone, Debug)]
pub(crate) struct View(Arc<OpenView>);

/// Registers an open view, so that its row versions are kept.
#[derive(Debug)]
struct OpenView {
    recent: Arc<Recent>,
    at: Sequence,
    /// Newest first.
    layers: Vec<Arc<Layer>>,
    dead_in_tables: Arc<Mutex<Stretches>>,
}

impl Recent {
    fn state(&self) -> MutexGuard<'_, State> {
        locked(&self.state)
    }

    /// Applies a batch atomically. Returns the new size of the newest layer, in bytes. There must be only one writer.
    pub(crate) fn commit(&self, batch: &[RowChange]) -> usize {
        // Locked until the whole batch is applied; otherwise, a new view could see part of it.
        let mut state = self.state();
        let since = state.committed + 1;
        let mut layer = state.newest.rows.write().unwrap_or_else(PoisonError::into_inner);
        for ((key, value), index) in batch.iter().zip(layer.indexes(batch)) {
            if layout::is_history(key) {
                layer.history.push(key, value.as_deref().expect("history is dropped by whole tables"), since);
            } else {
                layer.put(key, index, since, value.as_deref(), &state.open);
            }
        }
        layer.drop_lingering(2 * batch.len(), &state.open);
        let bytes = layer.bytes + layer.history.memory_bytes();
        drop(layer);
        state.committed = since;
        state.removals.add(batch);
        bytes
    }

    /// Like [`Self::commit`], for a very large batch between two calls of [`Self::seal`]. Its layer is built aside, which
    /// blocks no reader. Earlier views do not have that layer, so its rows need no versions.
    pub(crate) fn commit_as_layer(&self, mut batch: Vec<RowChange>) {
        let (since, mut removals) = (self.commits() + 1, self.removals());
        removals.add(&batch);
        let mut rows = Rows::default();
        batch.retain(|(key, value)| {
            if layout::is_history(key) {
                rows.history.push(key, value.as_deref().expect("history is dropped by whole tables"), since);
                return false;
            }
            rows.bytes += key.len() + value.as_ref().map_or(0, Bytes::len) + ROW_OVERHEAD_BYTES;
            rows.index_bytes += index_size::of_row(key);
            rows.removed += usize::from(value.is_none());
            true
        });
        let memory_bytes = rows.bytes - batch.len() * (ROW_OVERHEAD_BYTES - SORTED_ROW_BYTES);
        rows.sorted = SortedBatch::new(batch);
        rows.has_removals = rows.removed > 0;
        let mut state = self.state();
        state.removals = removals;
        let layer = Arc::new(Layer { rows: RwLock::new(rows) });
        state.large.retain(|(layer, _)| layer.strong_count() > 0);
        state.large.push((Arc::downgrade(&layer), memory_bytes));
        (state.newest, state.committed) = (layer, since);
    }

    /// See [`crate::DiskEngine::large_batch_bytes`].
    pub(crate) fn large_batch_bytes(&self) -> usize {
        self.state().large.iter().filter(|(layer, _)| layer.strong_count() > 0).map(|(_, bytes)| bytes).sum()
    }

    /// Opens a view of everything committed so far. Calls `open_tables` for a view of the tables at the same moment.
    pub(crate) fn view<T>(self: &Arc<Self>, open_tables: impl FnOnce() -> T) -> (View, T) {
        let mut state = self.state();
        let at = state.committed;
        *state.open.entry(at).or_default() += 1;
        let layers = std::iter::once(&state.newest).chain(state.sealed.iter().rev()).cloned().collect();
        // Still locked, so that no layer moves to the tables between the two views.
        let (tables, dead_in_tables) = (open_tables(), Arc::clone(&state.dead_in_tables));
        drop(state);
        (View(Arc::new(OpenView { recent: Arc::clone(self), at, layers, dead_in_tables })), tables)
    }

    /// Seals the newest layer, unless it is empty. Must be called between two commits.
    pub(crate) fn seal(&self) -> bool {
        let mut state = self.state();
        let (count, has_rows) = {
            let rows = state.newest.read();
            (rows.by_key.len(), rows.len() > 0 || !rows.history.all().is_empty())
        };
        if has_rows {
            // The next layer will probably have as many rows. Growing its hash table would delay commits.
            let by_key = IndexMap::with_capacity_and_hasher(count, RandomState::default());
            let next = Layer { rows: RwLock::new(Rows { by_key, ..Rows::default() }) };
            let sealed = std::mem::replace(&mut state.newest, Arc::new(next));
            state.sealed.push(sealed);
        }
        has_rows
    }

    /// The size that the rows will have on disk, in bytes: those that merges may copy, and the history.
    pub(crate) fn bytes(&self) -> (u64, u64) {
        let state = self.state();
        let add = |(rows_bytes, history_bytes), layer: &Arc<Layer>| {
            let rows = layer.read();
            let bytes = rows.bytes.saturating_sub(rows.len() * ROW_OVERHEAD_BYTES);
            (rows_bytes + bytes as u64, history_bytes + rows.history.bytes as u64)
        };
        std::iter::once(&state.newest).chain(&state.sealed).fold((0, 0), add)
    }

    /// What the rows will add to the indexes of the tables.
    pub(crate) fn index_bytes(&self) -> usize {
        let state = self.state();
        std::iter::once(&state.newest).chain(&state.sealed).map(|layer| layer.read().index_bytes).sum()
    }

    /// The number of commits so far.
    pub(crate) fn commits(&self) -> u64 {
        self.state().committed
    }

    pub(crate) fn removals(&self) -> RemovalCounts {
        self.state().removals
    }

    pub(crate) fn dead_rows_walked(&self) -> u64 {
        self.dead_rows_walked.load(Ordering::Relaxed)
    }

    /// The number of removed rows in the newest layer.
    pub(crate) fn removed(&self) -> u64 {
        self.state().newest.read().removed as u64
    }

    /// The next layer to write to tables.
    pub(crate) fn oldest_sealed(&self) -> Option<Arc<Layer>> {
        self.state().sealed.first().cloned()
    }

    /// Drops the oldest sealed layer, whose rows are in tables.
    pub(crate) fn remove_oldest_sealed(&self) {
        let layer = self.oldest_sealed().expect("a sealed layer stays until it is flushed");
        let earlier = Arc::clone(&self.state().dead_in_tables);
        let mut dead = locked(&earlier).clone();
        for range in dead.ranges() {
            dead.split(layer.read().keys_with_values(&range));
        }
        let mut state = self.state();
        state.sealed.remove(0);
        state.dead_in_tables = Arc::new(Mutex::new(dead));
        state.flushed.retain(|(layer, _)| layer.strong_count() > 0);
        state.flushed.push((Arc::downgrade(&layer), Instant::now()));
    }

    /// See [`crate::DiskEngine::crowding_views`].
    pub(crate) fn crowding_views(&self, bytes_max: usize) -> Option<Instant> {
        let (flushed, mut bytes) = (self.state().flushed.clone(), 0);
        flushed.into_iter().rev().find_map(|(layer, since)| {
            let layer = layer.upgrade()?;
            let rows = layer.read();
            bytes += rows.bytes + rows.history.memory_bytes();
            (bytes > bytes_max).then_some(since)
        })
    }
}

impl Layer {
    fn read(&self) -> RwLockReadGuard<'_, Rows> {
        self.rows.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Calls `each` with the current version of all rows, in order, and then with the history.
    pub(crate) fn try_for_each<E>(
        &self,
        mut each: impl FnMut(&[u8], LayerRow<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        let rows = self.read();
        let mut removed: Vec<_> = rows.by_key.iter().filter(|(_, row)| row.now.value.is_none()).collect();
        removed.sort_unstable_by_key(|(key, _)| *key);
        let mut removed = removed.into_iter().peekable();
        for (key, index) in &rows.in_order {
            while let Some((key, versions)) = removed.next_if(|(removed, _)| *removed < key) {
                each(key, versions.latest())?;
            }
            if let set @ LayerRow::Set(_) = rows.by_key[*index].latest() {
                each(key, set)?;
            }
        }
        removed.try_for_each(|(key, versions)| each(key, versions.latest()))?;
        let mut sorted = rows.sorted.range((Bound::Unbounded, Bound::Unbounded));
        sorted.try_for_each(|(key, value)| {
            each(key, value.as_deref().map_or(LayerRow::Removed, LayerRow::Set))
        })?;
        rows.history.all().iter().try_for_each(|row| each(row.key(), LayerRow::Set(row.value())))
    }

    /// Copies up to `max` rows in this range, as they were at commit `at`, from the front or from the back. Removed rows
    /// may be missing.
    pub(crate) fn some_rows(
        &self,
        part: Part,
        between: (Bound<&[u8]>, Bound<&[u8]>),
        at: Sequence,
        max: usize,
        from_back: bool,
    ) -> Vec<RowChange> {
        let rows = self.read();
        if part == Part::History {
            let range = rows.history.range(between, at).iter();
            let shared = |(key, value)| (key, Some(value));
            return match from_back {
                true => range.rev().take(max).map(HistoryRow::shared).map(shared).collect(),
                false => range.take(max).map(HistoryRow::shared).map(shared).collect(),
            };
        }
        let range = rows.in_order.range::<[u8], _>(between);
        let range = range.map(|(key, index)| (&key[..], &rows.by_key[*index]));
        let seen = |(key, versions): (&[u8], &Versions)| {
            Some((Bytes::copy_from_slice(key), versions.at(at)?.value.clone()))
        };
        let range = range.filter_map(seen).chain(rows.sorted.range(between).cloned());
        match from_back {
            true => range.rev().take(max).collect(),
            false => range.take(max).collect(),
        }
    }

    /// See [`Stretches::skip`].
    pub(super) fn skip_dead(&self, bound: &[u8], at: Sequence, from_back: bool) -> Option<Bytes> {
        locked(&self.read().dead).skip(bound, at, from_back)
    }

    /// See [`Stretches::add`].
    pub(super) fn add_dead(&self, range: &KeyRange, at: Sequence, open: &[Sequence]) {
        let rows = self.read();
        let mut dead = locked(&rows.dead);
        for unknown in dead.add(range, at, open) {
            // The scan has not seen what later commits have set there.
            let later = rows.listed(&unknown).filter(|(_, now)| now.since > at);
            dead.split(later.map(|(key, _)| key));
        }
    }
}

fn bounds((start, end): &KeyRange) -> (Bound<&[u8]>, Bound<&[u8]>) {
    (Bound::Included(start), Bound::Excluded(end))
}

impl Rows {
    /// The rows of `in_order` in a range, with their current versions.
    fn listed(&self, range: &KeyRange) -> impl DoubleEndedIterator<Item = (&[u8], &Version)> {
        let listed = self.in_order.range::<[u8], _>(bounds(range));
        listed.map(|(key, index)| (&key[..], &self.by_key[*index].now))
    }

    fn keys_with_values<'a>(&'a self, range: &'a KeyRange) -> impl DoubleEndedIterator<Item = &'a [u8]> {
        let listed = self.listed(range).filter(|(_, now)| now.value.is_some()).map(|(key, _)| key);
        let sorted = self.sorted.range(bounds(range)).filter(|(_, value)| value.is_some());
        listed.chain(sorted.map(|(key, _)| &key[..]))
    }

    /// The number of rows besides the history.
    fn len(&self) -> usize {
        self.by_key.len() + self.sorted.len()
    }

    /// The indexes of the rows that exist. The work is split into simple loops, so that the processor can load several
    /// rows from memory in parallel.
    fn indexes(&self, batch: &[RowChange]) -> Vec<Option<usize>> {
        let hash = |(key, _): &RowChange| self.by_key.hasher().hash_one(&key[..]);
        let hashes: Vec<u64> = batch.iter().map(hash).collect();
        let index = |((key, _), hash): (&RowChange, u64)| {
            self.by_key.raw_entry_v1().index_from_hash(hash, |found| found[..] == key[..])
        };
        batch.iter().zip(hashes).map(index).collect()
    }

    /// Sets or removes a row. `index` is `None` if the layer does not have it yet.
    fn put(
        &mut self,
        key: &[u8],
        index: Option<usize>,
        since: Sequence,
        value: Option<&[u8]>,
        open: &BTreeMap<Sequence, usize>,
    ) {
        self.bytes += value.map_or(0, <[u8]>::len);
        self.removed += usize::from(value.is_none());
        self.has_removals |= value.is_none();
        let Some(index) = index else {
            self.bytes += key.len() + ROW_OVERHEAD_BYTES;
            self.index_bytes += index_size::of_row(key);
            let key = RowKey::from(key);
            let now = Version { since, value: value.map(Bytes::copy_from_slice) };
            let versions = Versions { now, before: Vec::new(), began_with_value: value.is_some() };
            let (index, _) = self.by_key.insert_full(key.clone(), versions);
            if value.is_some() {
                self.list(key, index);
            }
            return;
        };
        let versions = &mut self.by_key[index];
        let now = &mut versions.now;
        let was_removed = now.value.is_none();
        self.removed -= usize::from(was_removed);
        let mut until = since;
        let mut is_needed = |version: &Version| {
            // Usually there are no open views. Then this does not even read the version.
            let needed = !open.is_empty() && open.range(version.since..until).next().is_some();
            until = version.since;
            needed
        };
        let keeps_current = is_needed(now);
        if !versions.before.is_empty() {
            let unneeded = versions.before.extract_if(.., |version| !is_needed(version));
            self.bytes -= unneeded.map(|version| version.value_bytes()).sum::<usize>();
        }
        if keeps_current {
            let before = std::mem::replace(now, Version { since, value: value.map(Bytes::copy_from_slice) });
            versions.before.insert(0, before);
        } else {
            self.bytes -= now.value_bytes();
            let old = now.value.take();
            *now = Version { since, value: value.map(|value| copy_into(old, value)) };
        }
        match (was_removed, value) {
            (true, Some(_)) => self.list(self.key_at(index), index),
            (false, None) => self.unlist(index, open),
            _ => {}
        }
    }

    fn key_at(&self, index: usize) -> RowKey {
        self.by_key.get_index(index).expect("rows keep their indexes").0.clone()
    }

    /// Puts a row that has got a value into the order.
    fn list(&mut self, key: RowKey, index: usize) {
        self.dead.get_mut().unwrap_or_else(PoisonError::into_inner).split_at(&key);
        self.in_order.insert(key, index);
    }

    /// Takes a row out of the order if it is removed, or notes that an open view still sees it.
    fn unlist(&mut self, index: usize, open: &BTreeMap<Sequence, usize>) {
        let Versions { now, before, .. } = &self.by_key[index];
        if now.value.is_some() {
            return;
        }
        if before.last().is_some_and(|oldest| open.range(oldest.since..now.since).next().is_some()) {
            self.lingering.push_back(index);
        } else {
            self.in_order.remove(&self.key_at(index));
        }
    }

    /// Looks at up to `count` lingering rows again, round-robin.
    fn drop_lingering(&mut self, count: usize, open: &BTreeMap<Sequence, usize>) {
        for _ in 0..count.min(self.lingering.len()) {
            let Some(index) = self.lingering.pop_front() else { break };
            self.unlist(index, open);
        }
        if self.lingering.is_empty() {
            // The newest layer lists no other dead rows, and splitting stretches would slow down commits.
            self.dead = Mutex::default();
        }
    }
}

/// Copies `value`, since a slice would keep the whole batch of log entries in memory. Reuses the memory of `old` if it
/// has the same length and no other users.
fn copy_into(old: Option<Bytes>, value: &[u8]) -> Bytes {
    match old.filter(|old| old.len() == value.len()).map(Bytes::try_into_mut) {
        Some(Ok(mut memory)) => {
            memory.copy_from_slice(value);
            memory.freeze()
        }
        _ => Bytes::copy_from_slice(value),
    }
}

impl Versions {
    fn latest(&self) -> LayerRow<'_> {
        match &self.now.value {
            Some(value) => LayerRow::Set(value),
            None if self.began_with_value => LayerRow::Transient,
            None => LayerRow::Removed,
        }
    }

    /// The version that was current at this commit, if any.
    fn at(&self, at: Sequence) -> Option<&Version> {
        std::iter::once(&self.now).chain(&self.before).find(|version| version.since <= at)
    }
}

impl Version {
    fn value_bytes(&self) -> usize {
        self.value.as_ref().map_or(0, Bytes::len)
    }
}

impl View {
    /// The row, or `Some(None)` if it was removed. `None`: the layers do not have it.
    pub(crate) fn get(&self, key: &[u8]) -> Option<Option<Bytes>> {
        if layout::is_history(key) {
            return self.layers().iter().find_map(|layer| layer.read().history.get(key, self.at())).map(Some);
        }
        self.layers().iter().find_map(|layer| {
            let rows = layer.read();
            match rows.by_key.get(key) {
                Some(versions) => Some(versions.at(self.at())?.value.clone()),
                None => rows.sorted.get(key),
            }
        })
    }

    /// Whether the layers have removed a row. Their ranges need not show that.
    pub(crate) fn has_removed(&self, key: &[u8]) -> bool {
        let is_removed = |layer: &Arc<Layer>| {
            let rows = layer.read();
            match rows.by_key.get(key) {
                Some(versions) => Some(versions.at(self.at())?.value.is_none()),
                None => Some(rows.sorted.get(key)?.is_none()),
            }
        };
        self.layers().iter().find_map(is_removed) == Some(true)
    }

    /// If not, [`Self::has_removed`] tells nothing that the ranges do not show.
    pub(crate) fn has_removals(&self) -> bool {
        self.layers().iter().any(|layer| layer.read().has_removals)
    }

    pub(crate) fn at(&self) -> Sequence {
        self.0.at
    }

    /// Newest first.
    pub(super) fn layers(&self) -> &[Arc<Layer>] {
        &self.0.layers
    }

    pub(super) fn dead_in_tables(&self) -> MutexGuard<'_, Stretches> {
        locked(&self.0.dead_in_tables)
    }

    /// The commits that this and all other open views show.
    pub(super) fn open_commits(&self) -> Vec<Sequence> {
        self.0.recent.state().open.keys().copied().collect()
    }

    pub(super) fn count_dead_rows(&self, rows: u64) {
        self.0.recent.dead_rows_walked.fetch_add(rows, Ordering::Relaxed);
    }
}

impl Drop for OpenView {
    fn drop(&mut self) {
        let mut state = self.recent.state();
        if let Some(count) = state.open.get_mut(&self.at) {
            *count -= 1;
            if *count == 0 {
                state.open.remove(&self.at);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(key: &'static str, value: &'static str) -> RowChange {
        (Bytes::from_static(key.as_bytes()), Some(Bytes::from_static(value.as_bytes())))
    }

    fn view(recent: &Arc<Recent>) -> View {
        recent.view(|| ()).0
    }

    #[test]
    fn the_oldest_views_are_the_excess_of_those_that_keep_flushed_layers() {
        let recent = Arc::new(Recent::default());
        let mut layer_bytes = 0;
        let mut views = [(); 3].map(|()| {
            layer_bytes = recent.commit(&[set("key", "value")]);
            let opened = (Instant::now(), Some(view(&recent)));
            recent.seal();
            recent.remove_oldest_sealed();
            std::thread::sleep(std::time::Duration::from_millis(1));
            opened
        });
        let times = views.each_ref().map(|(opened, _)| *opened);
        let excess = |layers| {
            let before = recent.crowding_views(layers * layer_bytes);
            times.iter().filter(|opened| Some(**opened) <= before).count()
        };
        assert_eq!([3, 2, 1].map(excess), [0, 1, 2]);
        views[1].1 = None;
        assert_eq!([2, 1].map(excess), [0, 1]);
    }

    fn versions(recent: &Recent, key: &str) -> usize {
        1 + recent.state().newest.read().by_key[key.as_bytes()].before.len()
    }

    #[test]
    fn old_versions_are_kept_only_while_an_open_view_needs_them() {
        let recent = Arc::new(Recent::default());
        let empty = recent.commit(&[set("a", "1")]);
        recent.commit(&[set("a", "2")]);
        assert_eq!(versions(&recent, "a"), 1, "there is no view");
        let second = view(&recent);
        recent.commit(&[set("a", "3")]);
        recent.commit(&[set("a", "4")]);
        assert_eq!(versions(&recent, "a"), 2, "no view needs the third");
        assert_eq!(second.get(b"a"), Some(Some(Bytes::from("2"))));
        drop(second);
        assert_eq!(
            recent.commit(&[(Bytes::from("a"), None)]),
            empty - 1,
            "the removed value no longer counts"
        );
        assert_eq!((versions(&recent, "a"), recent.removed()), (1, 1));
        assert_eq!(view(&recent).get(b"a"), Some(None));
        assert_eq!(view(&recent).get(b"b"), None);
        recent.commit(&[set("a", "5")]);
        assert_eq!(recent.removed(), 0);
    }

    #[test]
    fn ranges_visit_a_removed_row_only_while_a_view_sees_it() {
        let recent = Arc::new(Recent::default());
        let listed = || recent.state().newest.read().in_order.len();
        let remove = |key| (Bytes::from(key), None);
        recent.commit(&[set("a", "1"), set("b", "1"), remove("stored")]);
        let early = view(&recent);
        recent.commit(&[remove("a"), set("c", "1")]);
        recent.commit(&[remove("c")]);
        assert_eq!(listed(), 2, "the view sees `a`, but has never seen `c`");
        let all = (Bound::Unbounded, Bound::Unbounded);
        let rows = early.layers()[0].some_rows(Part::Rows, all, early.at(), 9, false);
        assert_eq!(rows, [set("a", "1"), set("b", "1")]);
        assert_eq!([&early, &view(&recent)].map(|view| view.has_removed(b"a")), [false, true]);
        drop(early);
        recent.commit(&[set("b", "2")]);
        assert_eq!(listed(), 1);
        recent.commit(&[set("c", "2")]);
        assert_eq!(listed(), 2);

        let mut flushed = Vec::new();
        let newest = Arc::clone(&recent.state().newest);
        let add = |key: &[u8], row: LayerRow<'_>| {
            let kind = match row {
                LayerRow::Set(_) => "set",
                LayerRow::Removed => "removed",
                LayerRow::Transient => "transient",
            };
            flushed.push(format!("{} {kind}", key.escape_ascii()));
            Ok::<(), ()>(())
        };
        newest.try_for_each(add).unwrap();
        assert_eq!(flushed, ["a transient", "b set", "c set", "stored removed"]);
    }

    #[test]
    fn a_value_that_was_read_does_not_change() {
        let recent = Arc::new(Recent::default());
        recent.commit(&[set("a", "1"), set("b", "1")]);
        let read = view(&recent).get(b"a");
        recent.commit(&[set("a", "2"), set("b", "2")]);
        assert_eq!(read, Some(Some(Bytes::from("1"))));
        recent.commit(&[set("a", "33"), set("b", "3")]);
        let read = [b"a", b"b"].map(|key| view(&recent).get(key).unwrap().unwrap());
        assert_eq!(read, ["33", "3"]);
    }

    #[test]
    fn a_view_keeps_the_layers_that_it_was_opened_on() {
        let recent = Arc::new(Recent::default());
        assert!(!recent.seal(), "an empty layer is not sealed");
        recent.commit(&[set("a", "1"), set("b", "1")]);
        assert!(recent.seal());
        recent.commit(&[set("b", "2")]);
        let open_view = view(&recent);
        assert!(recent.seal());
        recent.commit(&[set("a", "3"), set("b", "3")]);
        while recent.oldest_sealed().is_some() {
            recent.remove_oldest_sealed();
        }
        assert_eq!(
            (open_view.get(b"a"), open_view.get(b"b")),
            (Some(Some("1".into())), Some(Some("2".into())))
        );
        assert_eq!(view(&recent).layers().len(), 1);
    }
}
