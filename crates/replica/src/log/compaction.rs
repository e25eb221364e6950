//! Decides when to compact the log, and up to where. The log is compacted once it has grown enough, up to where the
//! state machine is durable. It keeps a tail for followers that lag slightly, and up to a limit the entries that
//! other members need; see [`super::retention`].

use raftmap_raft::{LogIndex, Write, WriteId};
use raftmap_state::DiskSpace;

use super::log_size::LogSize;

/// When the log is compacted. All values are in bytes on disk, where a write takes whole blocks of 4 KiB.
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

/// The distance of the entries up to which the log can be compacted.
fn mark_step_bytes(config: CompactionConfig) -> u64 {
    (config.tail_bytes.min(LOW_BYTES) / 8).max(1)
}

/// Decides when to compact. First the state machine is made durable, then the log is compacted.
#[derive(Debug)]
pub(crate) struct Compaction {
    config: CompactionConfig,
    size: LogSize,
    /// Whether the state machine is being made durable.
    persisting: bool,
    /// Where the log ended after the last compaction, from which it must grow before the next one. `None`: it need not.
    last_end: Option<u64>,
    /// The last compaction left the log too large, because the state machine had not applied this entry yet.
    awaited: Option<LogIndex>,
    /// The maximum size, if other members need entries.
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
    pub(crate) fn new(config: CompactionConfig, size: LogSize, share_bytes_max: u64) -> Self {
        let max_bytes = if config.max_bytes == 0 { UNMEASURED_BYTES } else { config.max_bytes };
        Self {
            config,
            size: size.thinned(mark_step_bytes(config)),
            persisting: false,
            last_end: None,
            awaited: None,
            max_bytes: max_bytes.max(config.start_bytes),
            share_bytes_max,
            is_extended: false,
            corrupted: None,
            space_low: false,
        }
    }

    /// Records a write to the log.
    pub(crate) fn wrote(&mut self, write: &Write) {
        self.size.wrote(write, mark_step_bytes(self.config));
    }

    /// See [`crate::Event::Persisted`].
    pub(crate) fn synced(&mut self, last: WriteId, written_bytes: u64) {
        self.size.synced(last, written_bytes);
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
            self.last_end = None;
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
        self.size.bytes()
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
        if self.size.bytes() - self.size.bytes_after(index) >= self.config.start_bytes / 4 {
            self.last_end = None;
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
            applied if applied == LogIndex(0) || applied < self.size.base_index() => Some(first),
            // The member lags too much, so it needs a snapshot anyway.
            applied if applied < first => None,
            applied => Some(applied),
        });
        kept.fold(durable, LogIndex::min)
    }

    /// The last mark up to `limit` after which a tail remains for followers that lag slightly.
    fn compaction_index(&self, limit: LogIndex) -> Option<LogIndex> {
        self.size.last_mark(limit, self.tail_bytes())
    }

    fn tail_bytes(&self) -> u64 {
        if self.space_low { self.config.tail_bytes.min(LOW_BYTES) } else { self.config.tail_bytes }
    }

    /// The size at which the log is compacted.
    fn start_bytes(&self) -> u64 {
        let usual_bytes = self.config.start_bytes;
        if self.space_low { usual_bytes.min(self.tail_bytes() + self.step_bytes()) } else { usual_bytes }
    }

    /// The growth between two compactions, so that one that removes little is not repeated at once. While entries are
    /// kept for others, the state machine is made durable only as often as usual, until the maximum is near.
    fn step_bytes(&self) -> u64 {
        let CompactionConfig { start_bytes, tail_bytes, .. } = self.config;
        let step_bytes = match (self.space_low, self.is_extended) {
            (true, _) => return (start_bytes / 4).min(LOW_BYTES),
            (false, true) => start_bytes.saturating_sub(tail_bytes),
            (false, false) => start_bytes / 4,
        };
        let margin_bytes = self.max_bytes / 16;
        if self.size.bytes() >= self.max_bytes - margin_bytes {
            step_bytes.min(margin_bytes)
        } else {
            step_bytes
        }
    }

    /// Whether to make the state machine durable now, so that the log can be compacted. `applied` is its last entry.
    pub(crate) fn begins(&mut self, applied: LogIndex) -> bool {
        let is_due = self.last_end.is_none_or(|end| self.size.end() - end >= self.step_bytes())
            || self.awaited.is_some_and(|awaited| awaited <= applied);
        let large = is_due && self.size.bytes() >= self.start_bytes();
        let corrupted = self.corrupted.is_some_and(|last| last <= applied);
        let begins = (large || corrupted) && !self.persisting;
        self.persisting |= begins;
        begins
    }

    /// Called when the state machine is durable up to `durable`. `needed` contains the applied indexes of the members
    /// for which entries are kept. Returns the entry up to which to compact the log, if any.
    pub(crate) fn persisted(&mut self, durable: LogIndex, needed: &[LogIndex]) -> Option<LogIndex> {
        self.persisting = false;
        let index = self.compaction_index(self.limit(durable, needed));
        assert!(index <= Some(durable), "the log would lose entries that the state does not hold durably");
        let is_kept = index < self.compaction_index(durable);
        let is_large = self.size.bytes_after(index) > self.config.start_bytes;
        self.is_extended = is_kept && is_large;
        self.last_end = Some(self.size.end());
        // After a restart or a burst, no further writes may come to start the next compaction.
        let tail = self.compaction_index(LogIndex(u64::MAX));
        self.awaited = tail.filter(|tail| is_large && !is_kept && *tail > durable);
        // Members cannot get corrupted entries from this server, so they need a snapshot.
        index.max(self.corrupted.take_if(|last| *last <= durable))
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use raftmap_raft::{Base, Entry, LogPosition, Membership, Payload, StateId, Term};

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
        Compaction::new(CONFIG, LogSize::default(), u64::MAX)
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
            let mut compaction = Compaction::new(config, LogSize::default(), 20_000_000);
            compaction.wrote(&append(1, 20));
            compaction.measured(spare(free_bytes));
            compaction.max_bytes()
        };
        assert_eq!(limit(0, 38_000_000), 10_000_000);
        assert_eq!(limit(0, 0), 1_000_000, "a log may always grow to its usual size");
        assert_eq!(limit(3_000_000, 40_000_000), 3_000_000);
        assert_eq!([0, 30_000_000].map(|set| limit(set, 1 << 40)), [20_000_000, 30_000_000]);
    }

    /// Each of these writes takes a block, and so does the mark after it.
    #[test]
    fn small_entries_count_with_their_size_on_disk() {
        let mut compaction = compaction();
        for index in 1..=123 {
            assert!(!compaction.begins(LogIndex(index)));
            let entry = Entry { term: Term(1), index: LogIndex(index), payload: Payload::Noop };
            compaction.wrote(&Write { id: WriteId(index), entries: vec![entry], ..Write::default() });
            compaction.synced(WriteId(index), index * 8192);
        }
        assert_eq!(compaction.log_bytes(), 123 * 8192);
        assert!(compaction.begins(LogIndex(123)));
        let to = compaction.persisted(LogIndex(123), &[LogIndex(123)]).unwrap();
        compaction.wrote(&compacted_to(to.0));
        assert!((200_000..240_000).contains(&compaction.log_bytes()), "{compaction:?}");
    }

    #[test]
    fn writes_that_share_a_sync_share_its_blocks() {
        let mut compaction = compaction();
        (1..=3).for_each(|nth| compaction.wrote(&Write { id: WriteId(nth), ..append(nth, nth) }));
        compaction.synced(WriteId(2), 204_800);
        assert_eq!(compaction.log_bytes(), 304_800);
    }

    #[test]
    fn a_backlog_is_compacted_once_it_is_applied_without_further_writes() {
        let mut compaction = compaction();
        compaction.wrote(&append(1, 40));
        assert!(compaction.begins(LogIndex(0)));
        assert_eq!(compaction.persisted(LogIndex(0), &[]), None);
        assert!(!compaction.begins(LogIndex(37)));
        assert!(compaction.begins(LogIndex(38)));
        assert_eq!(compaction.persisted(LogIndex(38), &[]), Some(LogIndex(38)));
        assert!(!compaction.begins(LogIndex(40)));
    }

    #[test]
    fn a_nearly_full_disk_compacts_a_large_log() {
        let [start_bytes, tail_bytes] = [100, 25].map(|times| times * LOW_BYTES);
        let config = CompactionConfig { start_bytes, tail_bytes, max_bytes: 0 };
        let mut compaction = Compaction::new(config, LogSize::default(), u64::MAX);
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
