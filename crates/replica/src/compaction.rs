//! Decides when to compact the log, and up to where. The log is compacted once it has grown enough, up to where the
//! state machine is durable. It keeps a tail for followers that lag slightly, and up to a limit the entries that
//! other members need; see [`crate::retention`].

use std::collections::VecDeque;
use std::ops::Sub;

use raftmap_log::{Recovered, batch_bytes};
use raftmap_raft::{Entry, LogIndex, Write};
use raftmap_state::DiskSpace;

/// When the log is compacted. All values are in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CompactionConfig {
    /// The log is compacted when it reaches this size.
    pub start_bytes: u64,
    /// The size that remains, so that followers that lag less need no snapshot.
    pub tail_bytes: u64,
    /// The maximum size on disk while the log keeps entries for other members. 0: a quarter of the free disk space,
    /// including what the log already uses, up to 16 times the memory.
    pub max_bytes: u64,
}

/// By default, the log may take the free disk space divided by this; see [`CompactionConfig::max_bytes`].
const DISK_SHARE: u64 = 4;
/// The maximum size until the disk space is measured.
const UNMEASURED_BYTES: u64 = 512 << 20;
/// While the disk is nearly full, the size that remains after a compaction, and by which the log grows until the next
/// one, in bytes.
const LOW_BYTES: u64 = 16 << 20;

impl Default for CompactionConfig {
    /// Compacts a log of 64 MiB to 16 MiB, unless a member needs more.
    fn default() -> Self {
        Self { start_bytes: 64 << 20, tail_bytes: 16 << 20, max_bytes: 0 }
    }
}

/// The size of the log, with marks at some of its entries. Sizes are counted from the start of the process and never
/// decrease, because only the difference between two positions matters.
#[derive(Clone, Debug, Default)]
pub struct LogSize {
    /// Some entries, in ascending order, each with the total size up to its end.
    marks: VecDeque<(LogIndex, Extent)>,
    /// The total size up to the end of the log.
    end: Extent,
    /// The total size up to the start of the log.
    base: Extent,
    base_index: LogIndex,
}

/// The size of a part of the log.
#[derive(Clone, Copy, Debug, Default)]
struct Extent {
    /// The size of the entries.
    bytes: u64,
    /// The size on disk, where a small write takes a whole block.
    disk_bytes: u64,
}

impl Sub for Extent {
    type Output = Self;

    fn sub(self, before: Self) -> Self {
        Self { bytes: self.bytes - before.bytes, disk_bytes: self.disk_bytes - before.disk_bytes }
    }
}

impl LogSize {
    /// The size of the log at the start, with one mark per segment.
    pub fn of(recovered: &Recovered) -> Self {
        let base_index = recovered.base.as_ref().map_or(LogIndex(0), |base| base.position.index);
        let mut size = Self { base_index, ..Self::default() };
        let used = recovered.segments.iter().filter_map(|segment| Some((segment.first?, segment.bytes)));
        for (first, segment_bytes) in used {
            size.marks.push_back((first.previous(), size.end));
            size.end.bytes += segment_bytes;
            size.end.disk_bytes += segment_bytes;
        }
        size
    }

    fn current(&self) -> Extent {
        self.end - self.base
    }

    /// Adds a write. Sets a mark whenever the log has grown by `step_bytes` on disk.
    fn wrote(&mut self, write: &Write, step_bytes: u64) {
        if let Some(to) = write.truncate_to {
            self.forget_from(to.next());
        }
        if let Some(base) = &write.base {
            self.base_index = base.position.index;
            while let Some((_, extent)) = self.marks.pop_front_if(|mark| mark.0 <= base.position.index) {
                self.base = extent;
            }
        }
        if write.entries.is_empty() {
            return;
        }
        let bytes: usize = write.entries.iter().map(Entry::size_bytes).sum();
        self.end.disk_bytes += batch_bytes(bytes) - bytes as u64;
        for entry in &write.entries {
            self.end.bytes += entry.size_bytes() as u64;
            self.end.disk_bytes += entry.size_bytes() as u64;
            let last = self.marks.back().map_or(self.base, |mark| mark.1);
            if (self.end - last).disk_bytes >= step_bytes {
                // A snapshot may have moved the end of the log to before a mark.
                self.forget_from(entry.index);
                self.marks.push_back((entry.index, self.end));
            }
        }
    }

    fn forget_from(&mut self, index: LogIndex) {
        while self.marks.pop_back_if(|mark| mark.0 >= index).is_some() {}
    }

    /// The last mark up to `limit` after which enough remains.
    fn last_mark(&self, limit: LogIndex, is_enough: impl Fn(Extent) -> bool) -> Option<LogIndex> {
        let fits = |mark: &&(LogIndex, Extent)| mark.0 <= limit && is_enough(self.end - mark.1);
        self.marks.iter().rev().find(fits).map(|mark| mark.0)
    }

    /// The size of the entries after a mark; with `None`, of all entries.
    fn bytes_after(&self, index: Option<LogIndex>) -> u64 {
        let mark = index.and_then(|index| self.marks.iter().find(|mark| mark.0 == index));
        self.end.bytes - mark.map_or(self.base.bytes, |mark| mark.1.bytes)
    }

    /// The first mark after which the log takes no more than `disk_bytes`.
    fn first_mark_within(&self, disk_bytes: u64) -> LogIndex {
        if self.current().disk_bytes <= disk_bytes {
            return self.base_index;
        }
        let at = self.marks.partition_point(|mark| (self.end - mark.1).disk_bytes > disk_bytes);
        self.marks.get(at).map_or(LogIndex(u64::MAX), |mark| mark.0)
    }
}

/// Decides when to compact. First the state machine is made durable, then the log is compacted.
#[derive(Debug)]
pub(crate) struct Compaction {
    config: CompactionConfig,
    size: LogSize,
    /// Whether the state machine is being made durable.
    persisting: bool,
    /// The total size at which to check the log again.
    next: Extent,
    /// The maximum size on disk, if other members need entries or if entries are small.
    max_bytes: u64,
    /// See [`crate::ReplicaConfig::log_share_bytes_max`].
    share_bytes_max: u64,
    /// Whether the log is larger than usual, because the last compaction kept entries for other members.
    is_extended: bool,
    /// The log must be compacted up to this entry, because it is corrupted on disk.
    corrupted: Option<LogIndex>,
    /// Whether the disk is nearly full.
    space_low: bool,
}

impl Compaction {
    pub(crate) fn new(config: CompactionConfig, size: LogSize) -> Self {
        let max_bytes = if config.max_bytes == 0 { UNMEASURED_BYTES } else { config.max_bytes };
        Self {
            config,
            size,
            persisting: false,
            next: Extent::default(),
            max_bytes: max_bytes.max(config.start_bytes),
            share_bytes_max: u64::MAX,
            is_extended: false,
            corrupted: None,
            space_low: false,
        }
    }

    pub(crate) fn with_share_up_to(self, share_bytes_max: u64) -> Self {
        Self { share_bytes_max, ..self }
    }

    /// Records a write to the log.
    pub(crate) fn wrote(&mut self, write: &Write) {
        self.size.wrote(write, (self.config.tail_bytes.min(LOW_BYTES) / 8).max(1));
    }

    /// Handles a corrupted segment that ends at `last`. This replaces the previous report, whose segment may have been
    /// compacted meanwhile.
    pub(crate) fn corrupted(&mut self, last: LogIndex) {
        self.corrupted = Some(last);
    }

    /// Updates the limits. Unless a maximum is configured, the log may take a share of the disk, as long as enough
    /// space remains for other data. While the disk is nearly full, the log is compacted sooner and keeps nothing for
    /// other members, since writes that would make it grow to its usual size are refused.
    pub(crate) fn measured(&mut self, space: DiskSpace) {
        if space.is_low() && !self.space_low {
            self.next = Extent::default();
        }
        self.space_low = space.is_low();
        let CompactionConfig { start_bytes, max_bytes, .. } = self.config;
        let share_bytes = self.share_bytes_max.min((space.free_bytes + self.log_bytes()) / DISK_SHARE);
        let spare_bytes = space.free_bytes.saturating_sub(space.required_bytes());
        let max_bytes = if max_bytes == 0 { share_bytes } else { max_bytes };
        self.max_bytes = max_bytes.min(spare_bytes).max(start_bytes);
    }

    /// The size of the log on disk.
    pub(crate) fn log_bytes(&self) -> u64 {
        self.size.current().disk_bytes
    }

    /// The maximum size of the log on disk.
    pub(crate) fn max_bytes(&self) -> u64 {
        self.max_bytes
    }

    /// Whether the log keeps extra entries for a member at `applied`, which would otherwise need a snapshot.
    pub(crate) fn keeps_for(&self, applied: LogIndex) -> bool {
        self.is_extended && self.compaction_index(LogIndex(u64::MAX)).is_some_and(|tail| applied < tail)
    }

    /// Handles a change of `needed`, the applied indexes of the members for which entries are kept. If they need much
    /// less than the log keeps, it is compacted soon, even without new writes.
    pub(crate) fn reconsider(&mut self, applied: LogIndex, needed: &[LogIndex]) {
        if !self.is_extended || self.persisting {
            return;
        }
        let index = self.compaction_index(self.limit(applied, needed));
        if self.size.current().bytes - self.size.bytes_after(index) >= self.config.start_bytes / 4 {
            self.next = Extent::default();
        }
    }

    /// The last entry that may be compacted if the state machine is durable up to `durable`.
    fn limit(&self, durable: LogIndex, needed: &[LogIndex]) -> LogIndex {
        if self.space_low {
            return durable;
        }
        // An eighth of the maximum stays free for writes until the next compaction.
        let first = self.size.first_mark_within(self.max_bytes - self.max_bytes / 8);
        let kept = needed.iter().filter_map(|applied| match *applied {
            // The member is copying a snapshot or is about to, and will need the entries after it.
            applied if applied == LogIndex(0) || applied < self.size.base_index => Some(first),
            // The member lags too much, so it needs a snapshot anyway.
            applied if applied < first => None,
            applied => Some(applied),
        });
        kept.fold(durable, LogIndex::min)
    }

    /// The last mark up to `limit` after which a tail remains for followers that lag slightly.
    fn compaction_index(&self, limit: LogIndex) -> Option<LogIndex> {
        let tail_bytes = self.config.tail_bytes;
        let is_tail = |size: Extent| match self.space_low {
            true => size.disk_bytes >= tail_bytes.min(LOW_BYTES),
            false => size.bytes >= tail_bytes || size.disk_bytes >= self.max_bytes / 4,
        };
        self.size.last_mark(limit, is_tail)
    }

    /// The growth after which to check the log again while the disk is nearly full, in bytes.
    fn low_step_bytes(&self) -> u64 {
        (self.config.start_bytes / 4).min(LOW_BYTES)
    }

    /// The size on disk at which the log is compacted even if its entries are small, in bytes.
    fn disk_start_bytes(&self) -> u64 {
        let CompactionConfig { start_bytes, tail_bytes, .. } = self.config;
        if self.space_low {
            start_bytes.min(tail_bytes.min(LOW_BYTES) + self.low_step_bytes())
        } else {
            self.max_bytes - self.max_bytes / 16
        }
    }

    /// Whether to make the state machine durable now, so that the log can be compacted. `applied` is its last entry.
    pub(crate) fn begins(&mut self, applied: LogIndex) -> bool {
        let (size, end, next) = (self.size.current(), self.size.end, self.next);
        let large = size.bytes >= self.config.start_bytes && end.bytes >= next.bytes;
        let full = size.disk_bytes >= self.disk_start_bytes() && end.disk_bytes >= next.disk_bytes;
        let corrupted = self.corrupted.is_some_and(|last| last <= applied);
        let begins = (large || full || corrupted) && !self.persisting;
        self.persisting |= begins;
        begins
    }

    /// Called when the state machine is durable up to `durable`. `needed` contains the applied indexes of the members
    /// for which entries are kept. Returns the entry up to which to compact the log, if any.
    pub(crate) fn persisted(&mut self, durable: LogIndex, needed: &[LogIndex]) -> Option<LogIndex> {
        self.persisting = false;
        let CompactionConfig { start_bytes, tail_bytes, .. } = self.config;
        let index = self.compaction_index(self.limit(durable, needed));
        let is_kept = index < self.compaction_index(durable);
        self.is_extended = is_kept && self.size.bytes_after(index) > start_bytes;
        // If little was compacted, do not try again at once. While entries are kept for others, the state machine is
        // made durable only as often as usual.
        let step = if self.is_extended { start_bytes.saturating_sub(tail_bytes) } else { start_bytes / 4 };
        let disk_step = if self.space_low { self.low_step_bytes() } else { self.max_bytes / 16 };
        let end = self.size.end;
        self.next = Extent { bytes: end.bytes + step, disk_bytes: end.disk_bytes + disk_step };
        // Members cannot get corrupted entries from this server, so they need a snapshot.
        index.max(self.corrupted.take_if(|last| *last <= durable))
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use raftmap_raft::{Base, LogPosition, Membership, Payload, StateId, Term};

    use super::*;

    const CONFIG: CompactionConfig =
        CompactionConfig { start_bytes: 1_000_000, tail_bytes: 200_000, max_bytes: 3_000_000 };

    /// Entries of 100,000 bytes.
    fn append(from: u64, to: u64) -> Write {
        let payload = Payload::Command(Bytes::from(vec![0; 99_976]));
        let entry = |index| Entry { term: Term(1), index: LogIndex(index), payload: payload.clone() };
        Write { entries: (from..=to).map(entry).collect(), ..Write::default() }
    }

    fn compacted_to(to: u64) -> Write {
        let position = LogPosition { term: Term(1), index: LogIndex(to) };
        let membership = Membership::default();
        let base = Base { position, membership, durable: LogIndex(to), state: StateId(0) };
        Write { base: Some(Box::new(base)), ..Write::default() }
    }

    /// This much disk space is free, and none is reserved.
    fn spare(free_bytes: u64) -> DiskSpace {
        DiskSpace { free_bytes, reserve_bytes: 0, upkeep_bytes: 0 }
    }

    fn low() -> DiskSpace {
        DiskSpace { reserve_bytes: 1, ..spare(0) }
    }

    fn compaction() -> Compaction {
        Compaction::new(CONFIG, LogSize::default())
    }

    #[test]
    fn a_log_that_has_grown_keeps_its_tail() {
        let mut compaction = compaction();
        compaction.wrote(&append(1, 9));
        assert!(!compaction.begins(LogIndex(0)));
        compaction.wrote(&append(10, 12));
        assert!(compaction.begins(LogIndex(0)));
        assert!(!compaction.begins(LogIndex(0)), "one compaction at a time");
        assert_eq!(compaction.persisted(LogIndex(11), &[LogIndex(12)]), Some(LogIndex(10)));
        compaction.wrote(&compacted_to(10));
        assert!(!compaction.begins(LogIndex(0)));
        compaction.wrote(&append(13, 20));
        assert!(compaction.begins(LogIndex(0)));
        assert_eq!(
            compaction.persisted(LogIndex(15), &[LogIndex(20)]),
            Some(LogIndex(15)),
            "only durable entries are compacted"
        );
    }

    /// A log of 40 entries that starts after the fifth. The last 26 are within the limit.
    #[test]
    fn entries_that_members_need_are_kept_up_to_the_limit() {
        let cases: [(&str, u64, &[u64], u64); 9] = [
            ("no other members", 40, &[], 38),
            ("all members are up to date", 40, &[40, 40], 38),
            ("one lags, or just went offline", 40, &[20, 40], 20),
            ("entries that are not durable always stay", 15, &[20], 15),
            ("one lags beyond the limit", 40, &[10], 38),
            ("one lags beyond the limit, one within it", 40, &[10, 20], 20),
            ("one is copying a snapshot", 40, &[0, 40], 14),
            ("one is about to copy a snapshot", 40, &[3, 40], 14),
            ("one copies, and one lags less", 40, &[0, 30], 14),
        ];
        for (case, durable, needed, to) in cases {
            let mut compaction = compaction();
            compaction.wrote(&append(1, 40));
            compaction.wrote(&compacted_to(5));
            assert!(compaction.begins(LogIndex(0)), "{case}");
            let needed: Vec<_> = needed.iter().copied().map(LogIndex).collect();
            assert_eq!(compaction.persisted(LogIndex(durable), &needed), Some(LogIndex(to)), "{case}");
        }
    }

    #[test]
    fn entries_kept_for_members_are_compacted_at_the_limit_or_once_unneeded() {
        let mut compaction = compaction();
        compaction.wrote(&append(1, 12));
        assert!(compaction.begins(LogIndex(0)));
        assert_eq!(compaction.persisted(LogIndex(12), &[LogIndex(1)]), Some(LogIndex(1)));
        compaction.wrote(&compacted_to(1));
        assert!(compaction.keeps_for(LogIndex(1)) && !compaction.keeps_for(LogIndex(12)));
        compaction.wrote(&append(13, 19));
        assert!(!compaction.begins(LogIndex(0)), "the state is persisted only as often as usual");
        compaction.wrote(&append(20, 20));
        assert!(compaction.begins(LogIndex(0)));
        assert_eq!(compaction.persisted(LogIndex(20), &[LogIndex(1)]), None);
        compaction.reconsider(LogIndex(20), &[LogIndex(2)]);
        assert!(!compaction.begins(LogIndex(0)), "a member still needs the entries");
        compaction.reconsider(LogIndex(20), &[LogIndex(20)]);
        assert!(compaction.begins(LogIndex(0)), "unneeded entries are compacted without new writes");
        assert_eq!(compaction.persisted(LogIndex(20), &[LogIndex(1)]), None);
        compaction.wrote(&append(21, 28));
        assert!(compaction.begins(LogIndex(0)));
        assert_eq!(compaction.persisted(LogIndex(28), &[LogIndex(2)]), Some(LogIndex(2)));
        compaction.wrote(&append(29, 30));
        assert!(compaction.begins(LogIndex(0)), "the limit is near");
        assert_eq!(
            compaction.persisted(LogIndex(30), &[LogIndex(2)]),
            Some(LogIndex(28)),
            "the member lags beyond the limit"
        );
    }

    #[test]
    fn the_limit_is_a_share_of_the_disk_unless_it_is_set() {
        let limit = |max_bytes: u64, free_bytes| {
            let config = CompactionConfig { max_bytes, ..CONFIG };
            let mut compaction = Compaction::new(config, LogSize::default()).with_share_up_to(20_000_000);
            compaction.wrote(&append(1, 20));
            compaction.measured(spare(free_bytes));
            compaction.max_bytes()
        };
        let log_bytes = batch_bytes(2_000_000);
        assert_eq!(limit(0, 40_000_000 - log_bytes), 10_000_000);
        assert_eq!(limit(0, 0), 1_000_000, "a log may always grow to its usual size");
        assert_eq!(limit(3_000_000, 40_000_000), 3_000_000);
        assert_eq!([0, 30_000_000].map(|set| limit(set, 1 << 40)), [20_000_000, 30_000_000]);
    }

    /// Each of these writes takes a whole block.
    #[test]
    fn a_log_of_small_entries_is_compacted_once_it_outgrows_the_free_space() {
        let mut compaction = compaction();
        for index in 1..=300 {
            let entry = Entry { term: Term(1), index: LogIndex(index), payload: Payload::Noop };
            compaction.wrote(&Write { entries: vec![entry], ..Write::default() });
        }
        assert_eq!(compaction.log_bytes(), 300 * 4096);
        compaction.measured(spare(2_000_000));
        assert!(!compaction.begins(LogIndex(300)));
        compaction.measured(spare(1_100_000));
        assert!(compaction.begins(LogIndex(300)));
        assert_eq!(compaction.persisted(LogIndex(300), &[LogIndex(300)]), Some(LogIndex(231)));
        compaction.wrote(&compacted_to(231));
        assert!(!compaction.begins(LogIndex(300)));
    }

    #[test]
    fn a_nearly_full_disk_compacts_a_large_log() {
        let [start_bytes, tail_bytes] = [100, 25].map(|times| times * LOW_BYTES);
        let config = CompactionConfig { start_bytes, tail_bytes, max_bytes: 0 };
        let mut compaction = Compaction::new(config, LogSize::default());
        let payload = Payload::Command(Bytes::from(vec![0; 4 << 20]));
        for index in 1..=40 {
            let entry = Entry { term: Term(1), index: LogIndex(index), payload: payload.clone() };
            compaction.wrote(&Write { entries: vec![entry], ..Write::default() });
        }
        compaction.measured(spare(1 << 40));
        assert!(!compaction.begins(LogIndex(40)));
        compaction.measured(low());
        assert!(compaction.begins(LogIndex(40)));
        assert_eq!(compaction.persisted(LogIndex(40), &[LogIndex(0)]), Some(LogIndex(36)));
    }

    #[test]
    fn a_nearly_full_disk_keeps_only_the_tail() {
        let mut compaction = compaction();
        compaction.wrote(&append(1, 6));
        assert!(!compaction.begins(LogIndex(6)));
        compaction.measured(low());
        assert!(compaction.begins(LogIndex(6)));
        assert_eq!(
            compaction.persisted(LogIndex(6), &[LogIndex(0)]),
            Some(LogIndex(4)),
            "no entries are kept for members"
        );
        compaction.wrote(&compacted_to(4));
        compaction.measured(low());
        assert!(!compaction.begins(LogIndex(6)), "nothing is left to compact");
        compaction.wrote(&append(7, 9));
        assert!(compaction.begins(LogIndex(9)));
        assert_eq!(compaction.persisted(LogIndex(9), &[LogIndex(9)]), Some(LogIndex(7)));
        compaction.wrote(&compacted_to(7));
        compaction.measured(spare(1 << 40));
        compaction.wrote(&append(10, 14));
        assert!(!compaction.begins(LogIndex(14)), "there is room again");
    }

    #[test]
    fn corrupted_entries_are_compacted_once_the_state_machine_holds_them() {
        let mut compaction = compaction();
        compaction.wrote(&append(1, 8));
        compaction.corrupted(LogIndex(7));
        compaction.corrupted(LogIndex(5));
        assert!(!compaction.begins(LogIndex(4)), "the corrupted entries are not applied yet");
        assert!(compaction.begins(LogIndex(6)));
        assert_eq!(
            compaction.persisted(LogIndex(4), &[LogIndex(8)]),
            Some(LogIndex(4)),
            "the corrupted entries are not durable yet"
        );
        assert!(compaction.begins(LogIndex(6)));
        assert_eq!(
            compaction.persisted(LogIndex(6), &[LogIndex(2)]),
            Some(LogIndex(5)),
            "they are compacted even if a member needs them"
        );
        assert!(!compaction.begins(LogIndex(8)), "the corrupted entries are already compacted");
        compaction.wrote(&append(9, 12));
        compaction.corrupted(LogIndex(6));
        assert!(compaction.begins(LogIndex(12)));
        assert_eq!(
            compaction.persisted(LogIndex(12), &[LogIndex(12)]),
            Some(LogIndex(10)),
            "the regular compaction goes further"
        );
    }

    #[test]
    fn rewritten_indexes_are_counted_once() {
        let mut compaction = compaction();
        compaction.wrote(&append(1, 9));
        compaction.wrote(&Write { truncate_to: Some(LogIndex(4)), ..append(5, 6) });
        assert!(compaction.begins(LogIndex(0)));
        assert_eq!(compaction.persisted(LogIndex(6), &[LogIndex(6)]), Some(LogIndex(4)));
        compaction.wrote(&compacted_to(40));
        compaction.wrote(&append(41, 60));
        assert!(compaction.begins(LogIndex(0)));
        assert_eq!(compaction.persisted(LogIndex(60), &[LogIndex(60)]), Some(LogIndex(58)));
    }
}
