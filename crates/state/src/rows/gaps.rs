//! Ranges of the map that are known to be empty, so that scans can skip them.
//!
//! An engine visits every removed row until its tables are merged. If a client uses a key range as a queue, a scan for
//! its first item would visit the tombstones of all items taken before. Scans therefore remember where they found
//! nothing, until a key is set there. That makes `ZPOPMIN` from a backlog 13 times as fast.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use raftmap_raft::LogIndex;

use crate::engine::RowChange;
use crate::format::table;

/// The maximum number of gaps, and the longest keys that they may have.
const GAPS_MAX: usize = 1024;
const KEY_BYTES_MAX: usize = 512;
/// How many scans may report gaps at the same time. Further scans only use known gaps.
const SCANS_MAX: usize = 64;

/// A batch with more rows ends all gaps. Its commit holds up all writes, so it must not visit each key here.
const BATCH_ROWS_MAX: usize = 1 << 16;

/// A range of row keys, from the first (inclusive) to the second (exclusive).
pub(crate) type KeyRange = (Bytes, Bytes);

/// The known gaps of one state machine, shared by its readers and its writer.
#[derive(Debug, Default)]
pub(crate) struct Gaps(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// Gaps by their starts. They neither overlap nor touch.
    known: BTreeMap<Bytes, Gap>,
    scans: BTreeMap<u64, ActiveScan>,
    next_scan: u64,
    /// Keys of the batch that is being committed: a snapshot taken at this time may have them or not.
    committing_keys: Vec<Bytes>,
    /// Whether that batch is too large to list them.
    may_set_any_key: bool,
}

#[derive(Debug)]
struct Gap {
    end: Bytes,
    /// An earlier revision may have had keys there.
    since: LogIndex,
    /// A key next to the gap was removed, so that the next scan extends the gap.
    can_grow: bool,
}

/// A running scan that may report gaps.
#[derive(Debug)]
struct ActiveScan {
    range: KeyRange,
    /// The lowest and the highest key that was set in the range since the scan began.
    set: Option<(Bytes, Bytes)>,
}

impl Gaps {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Must be called before the engine commits `batch`.
    pub(crate) fn committing(&self, batch: &[RowChange]) {
        let mut state = self.lock();
        if batch.len() > BATCH_ROWS_MAX {
            // Only a registered scan can report a gap.
            *state = State { next_scan: state.next_scan, may_set_any_key: true, ..State::default() };
            return;
        }
        for (key, value) in batch.iter().filter(|(key, _)| table::is_of_map(key)) {
            if value.is_some() {
                state.set(key);
                state.committing_keys.push(key.clone());
            } else {
                state.removed(key);
            }
        }
        let State { scans, committing_keys, .. } = &mut *state;
        scans.values_mut().for_each(|scan| scan.note(committing_keys));
    }

    /// Must be called after the commit.
    pub(crate) fn committed(&self) {
        let mut state = self.lock();
        state.committing_keys.clear();
        state.may_set_any_key = false;
    }

    /// Registers a scan of `range`, which must open its snapshot afterwards.
    pub(crate) fn register_scan(self: &Arc<Self>, range: KeyRange) -> RegisteredScan {
        let mut state = self.lock();
        let id = state.next_scan;
        state.next_scan += 1;
        if state.scans.len() < SCANS_MAX && !state.may_set_any_key {
            let mut scan = ActiveScan { range, set: None };
            scan.note(&state.committing_keys);
            state.scans.insert(id, scan);
        }
        RegisteredScan { gaps: Arc::clone(self), id }
    }
}

impl State {
    /// Shortens the gap that contains a newly set key, so that it ends before the key.
    fn set(&mut self, key: &Bytes) {
        if self.known.is_empty() {
            return;
        }
        let Some((start, gap)) = self.known.range_mut(..=key.clone()).next_back() else { return };
        if gap.end <= *key {
            return;
        }
        if start == key {
            self.known.remove(key);
        } else {
            gap.end = Bytes::copy_from_slice(key);
        }
    }

    /// Marks the gaps next to a removed key as able to grow. The next scan extends them.
    fn removed(&mut self, key: &Bytes) {
        if let Some((_, gap)) = self.known.range_mut(..key.clone()).next_back()
            && gap.end == *key
        {
            gap.can_grow = true;
        }
        if let Some((start, gap)) = self.known.range_mut(key.clone()..).next()
            && start.strip_suffix(&[0_u8]) == Some(&key[..])
        {
            gap.can_grow = true;
        }
    }

    fn add(&mut self, mut start: Bytes, mut gap: Gap) {
        let known = self.known.range(..=start.clone()).next_back();
        if known.is_some_and(|(_, known)| known.end >= gap.end && known.since <= gap.since) {
            return;
        }
        // Merge it with the gaps that it overlaps or touches.
        while let Some((first, near)) = self.known.range(..=gap.end.clone()).next_back()
            && near.end >= start
        {
            let first = first.clone();
            let Some(near) = self.known.remove(&first) else { break };
            start = start.min(first);
            gap.end = gap.end.max(near.end);
            gap.since = gap.since.max(near.since);
            gap.can_grow |= near.can_grow;
        }
        if self.known.len() >= GAPS_MAX {
            self.known.retain(|_, gap| gap.can_grow);
        }
        if self.known.len() >= GAPS_MAX {
            self.known.clear();
        }
        self.known.insert(start, gap);
    }
}

impl ActiveScan {
    /// Records which of these newly set keys are in the scan's range.
    fn note(&mut self, keys: &[Bytes]) {
        let (start, end) = &self.range;
        for key in keys.iter().filter(|key| start <= *key && *key < end) {
            let (lowest, highest) = self.set.get_or_insert_with(|| (key.clone(), key.clone()));
            if key < lowest {
                *lowest = key.clone();
            } else if key > highest {
                *highest = key.clone();
            }
        }
    }
}

/// A registered scan. Dropping it ends the registration.
pub(crate) struct RegisteredScan {
    gaps: Arc<Gaps>,
    id: u64,
}

impl RegisteredScan {
    /// Removes a known gap from the start of a scan at `revision` (from the end if it is `reverse`). The result can be
    /// empty, with its end before its start.
    pub(crate) fn narrow(&self, range: &KeyRange, revision: LogIndex, reverse: bool) -> KeyRange {
        let (start, end) = range.clone();
        let state = self.gaps.lock();
        if reverse {
            match state.known.range(..end.clone()).next_back() {
                Some((first, gap)) if gap.end >= end && gap.since <= revision => (start, first.clone()),
                _ => (start, end),
            }
        } else {
            match state.known.range(..=start.clone()).next_back() {
                Some((_, gap)) if gap.end > start && gap.since <= revision => (gap.end.clone(), end),
                _ => (start, end),
            }
        }
    }

    /// Records that the state at `revision` has no key in `range`, which must be part of the scanned range.
    pub(crate) fn found_empty(&self, (start, mut end): KeyRange, revision: LogIndex) {
        let mut state = self.gaps.lock();
        let Some(scan) = state.scans.get(&self.id) else { return };
        // A key that was set during the scan may be there now.
        if let Some((lowest, highest)) = &scan.set
            && start <= *highest
        {
            end = end.min(lowest.clone());
        }
        if start < end && start.len().max(end.len()) <= KEY_BYTES_MAX {
            // Copies, since the engine's keys may be slices of a larger buffer.
            let [start, end] = [start, end].map(|key| Bytes::copy_from_slice(&key));
            state.add(start, Gap { end, since: revision, can_grow: false });
        }
    }
}

impl Drop for RegisteredScan {
    fn drop(&mut self) {
        self.gaps.lock().scans.remove(&self.id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::map_name::MapId;

    /// Row keys of the map.
    fn key(key: &str) -> Bytes {
        table::map_key(MapId::ORIGINAL, key.as_bytes())
    }

    fn range(start: &str, end: &str) -> KeyRange {
        (key(start), key(end))
    }

    fn commit(gaps: &Gaps, changes: &[(&str, bool)]) {
        let change = |(name, set): &(&str, bool)| (key(name), set.then(Bytes::new));
        gaps.committing(&changes.iter().map(change).collect::<Vec<_>>());
        gaps.committed();
    }

    /// The remaining range of a scan from a to z, forwards and backwards.
    fn narrowed(gaps: &Arc<Gaps>, revision: u64) -> [KeyRange; 2] {
        let scan = gaps.register_scan(range("a", "z"));
        [false, true].map(|reverse| scan.narrow(&range("a", "z"), LogIndex(revision), reverse))
    }

    #[test]
    fn a_gap_is_known_from_its_revision_on_until_a_key_is_set_there() {
        let gaps = Arc::new(Gaps::default());
        gaps.register_scan(range("a", "z")).found_empty(range("a", "m"), LogIndex(5));
        assert_eq!(narrowed(&gaps, 4), [range("a", "z"), range("a", "z")], "there may have been keys");
        assert_eq!(narrowed(&gaps, 5), [range("m", "z"), range("a", "z")]);
        gaps.register_scan(range("a", "z")).found_empty(range("n", "z"), LogIndex(6));
        assert_eq!(narrowed(&gaps, 6), [range("m", "z"), range("a", "n")]);
        commit(&gaps, &[("c", true), ("m", false), ("x", true)]);
        assert_eq!(narrowed(&gaps, 7), [range("c", "z"), range("a", "z")]);
        gaps.register_scan(range("a", "z")).found_empty(range("c", "p"), LogIndex(8));
        assert_eq!(narrowed(&gaps, 8), [range("x", "z"), range("a", "z")], "the gaps are merged");
        commit(&gaps, &[("a", true)]);
        assert_eq!(narrowed(&gaps, 9), [range("a", "z"), range("a", "z")]);
    }

    /// A snapshot can be from before or after a batch that is committed at the same time.
    #[test]
    fn a_key_that_is_set_during_a_scan_is_in_no_gap() {
        for begins_during_the_commit in [false, true] {
            let gaps = Arc::new(Gaps::default());
            let mut scan = gaps.register_scan(range("a", "z"));
            gaps.committing(&[(key("g"), Some(Bytes::new()))]);
            if begins_during_the_commit {
                scan = gaps.register_scan(range("a", "z"));
            }
            gaps.committed();
            scan.found_empty(range("b", "z"), LogIndex(1));
            assert_eq!(scan.narrow(&range("b", "z"), LogIndex(1), false), range("g", "z"));
            scan.found_empty(range("h", "z"), LogIndex(1));
            assert_eq!(scan.narrow(&range("b", "z"), LogIndex(1), true), range("b", "h"));
            drop(scan);
            assert!(gaps.lock().scans.is_empty());
        }
    }

    #[test]
    fn a_very_large_batch_ends_all_gaps_and_earlier_scans_report_none() {
        let gaps = Arc::new(Gaps::default());
        let before = gaps.register_scan(range("a", "z"));
        before.found_empty(range("a", "m"), LogIndex(1));
        gaps.committing(&vec![(key("g"), Some(Bytes::new())); BATCH_ROWS_MAX + 1]);
        let during = gaps.register_scan(range("a", "z"));
        gaps.committed();
        for scan in [before, during] {
            scan.found_empty(range("a", "m"), LogIndex(1));
            assert_eq!(narrowed(&gaps, 2)[0], range("a", "z"));
        }
        gaps.register_scan(range("a", "z")).found_empty(range("a", "g"), LogIndex(2));
        assert_eq!(narrowed(&gaps, 2)[0], range("g", "z"));
    }

    #[test]
    fn gaps_that_grow_are_remembered_longer() {
        let gaps = Arc::new(Gaps::default());
        let scan = gaps.register_scan(range("a", "z"));
        scan.found_empty(range("a", "b"), LogIndex(1));
        commit(&gaps, &[("b", false)]);
        for n in 0..2 * GAPS_MAX {
            scan.found_empty(range(&format!("c{n:05}"), &format!("c{n:05}x")), LogIndex(1));
            assert!(gaps.lock().known.len() <= GAPS_MAX);
        }
        assert_eq!(narrowed(&gaps, 1)[0], range("b", "z"));
    }
}
