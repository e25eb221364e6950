//! Decides which tables to merge next and whether there is space for that. These are pure functions of table sizes.
//!
//! A merge writes new tables before it removes the old ones, so it needs free space. Removed rows take space until a
//! merge reaches the last level. Regular merges are triggered by writes and may never get there: a nearly full disk
//! refuses writes, and an emptied map has none. In this case, all tables are merged at once if that is quick and the
//! remaining rows fit beside them. Otherwise, a few are merged at a time:
//!
//! ```text
//! first level   ────────── removed rows ──────────      [Merge::Slice] writes them as small tables
//! level above   ──  ──  ──  ──  ──  ──  ──  ──  ──      [Merge::Part] merges small tables into the large table below them
//! last level    ─────────  ─────────  ────────────
//! ```
//!
//! Partial merges must be predicted and steered, because lsm-tree cannot compact a given range of keys.
//!
//! Scans that skip many removed rows trigger no merge, because a busy queue would rewrite all tables again and again.

use std::ops::RangeInclusive;

use bytes::Bytes;

/// The size of the tables that merges write, in bytes.
pub(super) const TABLE_BYTES: u64 = 64 << 20;
/// See [`TableStats::regular_merge`].
const SMALL_TABLE_BYTES: u64 = 16 << 20;
/// [`TableStats::level_tables`] is the size of all tables divided by `BYTES_PER_LEVEL_TABLE`, within `LEVEL_TABLES`.
const LEVEL_TABLES: RangeInclusive<u8> = 4..=12;
const BYTES_PER_LEVEL_TABLE: u64 = 128 << 20;
/// A merge that would write more than this many times the size of the first level waits for more tables.
const REWRITE_FACTOR_MAX: u64 = 8;

/// The largest size for which all tables are merged at once while there is enough disk space. No other merge can run
/// meanwhile, so writes would have to wait.
pub(super) const MERGE_ALL_BYTES_MAX: u64 = 1 << 30;
/// With enough disk space, fewer than `REMOVED_MIN` removed rows are left to regular merges, unless they are a large
/// fraction of all rows and the tables take at least `REMOVED_BYTES_MIN`.
const REMOVED_MIN: u64 = 32_768;
const REMOVED_BYTES_MIN: u64 = 64 << 20;

/// The space that merges leave for the log on a nearly full disk, in bytes: two segments, for deletes during the merge.
const LOG_BYTES: u64 = 32 << 20;

/// The size limits of the tables that a partial merge writes, in bytes, and their intended maximum number, since each
/// is a file.
const PART_BYTES_MIN: u64 = 8 << 20;
const PART_BYTES_MAX: u64 = 64 << 20;
const PARTS_MAX: u64 = 256;
/// lsm-tree tries partial merges of more and more tables of the lower level. It gives up at the first that has more than
/// this many times the size of the tables that it writes.
const PART_TABLES_MAX: u64 = 50;
/// With this much space, partial merges write full tables, and a slice may overlap `AMPLE_SLICE_SPAN` of them. Each end
/// of a slice costs filler, and a merge of its neighbors even if they have no removed rows.
const AMPLE_BYTES: u64 = 2 << 30;
const AMPLE_SLICE_SPAN: usize = 16;

/// The minimum size of slices, in bytes, and their maximum number. Each table boundary of the last level can add one
/// more slice.
const SLICE_BYTES_MIN: u64 = 64 << 10;
const SLICES_MAX: u64 = 256;
/// The maximum number of runs (sets of tables written together) in the first level when slices are written. lsm-tree
/// merges the level that exceeds its limit the most. To make this the first level, [`super::tables`] pads it with a run
/// of tombstones for each slice that the second-to-last level would yield. Slices are made large enough to limit this
/// padding.
const SLICE_RUNS: u64 = 96;

/// The key range of a table, and its size on disk.
#[derive(Clone, Debug)]
pub(super) struct Extent {
    pub(super) first: Bytes,
    pub(super) last: Bytes,
    pub(super) bytes: u64,
}

/// The sizes and key ranges of all tables, from which merges are planned.
#[derive(Clone, Debug, Default)]
pub(super) struct TableStats {
    /// By level; the first level has the newest rows.
    pub(super) levels: Vec<Vec<Extent>>,
    /// The number of rows, including those that mark a row as removed.
    pub(super) rows: u64,
    pub(super) removed: u64,
}

/// A merge of tables.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Merge {
    /// The merge that lsm-tree would do next.
    Regular {
        /// See [`TableStats::level_tables`].
        level_tables: u8,
        /// The size of the tables that it writes, in bytes.
        table_bytes: u64,
    },
    /// Merges all tables into the last level.
    All,
    /// Writes the tables of the first level as tables of this size above the last level.
    Slice {
        /// In bytes.
        table_bytes: u64,
        /// The number of tables there that one slice may overlap.
        span: usize,
    },
    /// Merges this level and the last but one, into the latter. The levels between them are empty.
    Lower { level: u8 },
    /// Merges the smallest possible set of tables of the last two levels into tables of this size. Later merges can
    /// then be smaller.
    Part {
        /// In bytes.
        table_bytes: u64,
    },
}

/// The tables that [`Merge::Slice`] would write.
struct Slices {
    table_bytes: u64,
    /// Their total size.
    bytes: u64,
}

/// The space on the disk, in bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Room {
    pub(super) free_bytes: u64,
    pub(super) reserve_bytes: u64,
    /// Rows in memory, which can be written to tables at any time.
    pub(super) unwritten_bytes: u64,
    /// The disk is nearly full; see [`raftmap_state::DiskSpace::is_low`]. Merges may then use the reserve, since no write makes
    /// the map larger.
    pub(super) is_low: bool,
}

/// The most that the next merge writes before it frees anything, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Needs {
    first_level_bytes: u64,
    part_bytes: u64,
}

impl Needs {
    /// The free space that is necessary to write `unwritten_bytes` from memory to tables and for the merge after that.
    /// A running merge has already written `merged_bytes`.
    pub(super) fn upkeep_bytes(&self, unwritten_bytes: u64, merged_bytes: u64) -> u64 {
        // Without a last level, nothing has to be merged.
        let is_merged = self.part_bytes > 0;
        let merge_bytes =
            if is_merged { self.part_bytes.max(self.first_level_bytes + unwritten_bytes) } else { 0 };
        unwritten_bytes + merge_bytes.saturating_sub(merged_bytes)
    }
}

impl Room {
    /// Whether a merge that writes `merge_bytes` fits.
    pub(super) fn is_enough_for(&self, merge_bytes: u64) -> bool {
        merge_bytes <= self.merge_bytes_max()
    }

    /// The most that a merge may write.
    pub(super) fn merge_bytes_max(&self) -> u64 {
        let Self { free_bytes, reserve_bytes, unwritten_bytes, is_low } = *self;
        if !is_low {
            return free_bytes.saturating_sub(reserve_bytes).saturating_sub(unwritten_bytes);
        }
        let others_bytes = unwritten_bytes.saturating_add(LOG_BYTES);
        // Even if there is little space, allow merges that write almost nothing, since they free more.
        free_bytes.saturating_sub(others_bytes).max(free_bytes / 8)
    }
}

impl TableStats {
    pub(super) fn bytes(&self) -> u64 {
        self.levels.iter().map(|level| bytes_of(level)).sum()
    }

    /// Whether to free space in addition to the regular merges. On a nearly full disk, rows that newer ones replace
    /// count, too.
    pub(super) fn is_worth_merging(&self, room: &Room) -> bool {
        let bytes = self.bytes();
        let last_level_bytes = self.levels.last().map_or(0, |level| bytes_of(level));
        let has_many_overwrites = room.is_low && bytes - last_level_bytes > bytes / 8;
        has_many_overwrites || self.frees_much(self.removed, room)
    }

    /// Whether a merge is worthwhile if this many rows are removed.
    pub(super) fn frees_much(&self, removed: u64, room: &Room) -> bool {
        if room.is_low {
            return removed > 0;
        }
        let are_many = removed >= REMOVED_MIN && removed >= self.rows / 8;
        are_many || removed > self.rows / 3 && self.bytes() >= REMOVED_BYTES_MIN
    }

    /// Whether the first level is full, but too small to pay for its merge. Rows whose values are in files make such
    /// small tables.
    pub(super) fn is_merge_premature(&self, room: &Room) -> bool {
        let (first, level_tables) =
            (self.levels.first().map_or(&[][..], |first| first), self.level_tables(room));
        !room.is_low
            && (level_tables.into()..usize::from(*LEVEL_TABLES.end())).contains(&first.len())
            && self.regular_merge_bytes(level_tables) > REWRITE_FACTOR_MAX * bytes_of(first)
    }

    /// The next merge after writes, or a smaller one if there is no space for it. `None`: there is no space for that
    /// either.
    pub(super) fn next_merge(&self, room: &Room) -> Option<Merge> {
        if room.is_enough_for(self.regular_merge_bytes(self.level_tables(room))) {
            Some(self.regular_merge(room))
        } else {
            self.next_part(room)
        }
    }

    /// While the level above the last one is small, it gets small tables. Its first table also has the applied position,
    /// so it spans all older keys, and stays when a [cheap merge](Self::cheap_merge) takes the others.
    pub(super) fn regular_merge(&self, room: &Room) -> Merge {
        let level_tables = self.level_tables(room);
        let level_bytes = |table_bytes| u64::from(level_tables) * table_bytes;
        let is_small = self.split().is_some_and(|(_, above, last)| {
            bytes_of(above) <= level_bytes(SMALL_TABLE_BYTES) && bytes_of(last) > level_bytes(TABLE_BYTES)
        });
        Merge::Regular { level_tables, table_bytes: if is_small { SMALL_TABLE_BYTES } else { TABLE_BYTES } }
    }

    /// A merge into the last level before the level above it is full, if some merge would move down more than it
    /// rewrites. That happens with ascending keys. Otherwise, each merge of the first level would write them again.
    pub(super) fn cheap_merge(&self, room: &Room) -> Option<Merge> {
        let (first, above, last) = self.split()?;
        // The first level must not wait for ever.
        if room.is_low || first.len() >= 2 * usize::from(*LEVEL_TABLES.end()) {
            return None;
        }
        let overlaps =
            |table: &Extent| last.iter().any(|it| it.first <= table.last && table.first <= it.last);
        // lsm-tree may choose smaller merges first.
        let is_cheap = |(upper_bytes, lower)| {
            upper_bytes > bytes_of(lower) && room.is_enough_for(upper_bytes + bytes_of(lower))
        };
        (!above.iter().all(overlaps) || merges(above, last).any(is_cheap))
            .then_some(Merge::Part { table_bytes: TABLE_BYTES })
    }

    /// The number of tables at which the first level is merged; the next level grows to as many full tables. With larger
    /// levels, each row is rewritten less often, but reads search more tables, and merges need more space. So the
    /// levels grow with the data, and shrink again as the disk fills.
    pub(super) fn level_tables(&self, room: &Room) -> u8 {
        // Larger levels must not make the disk count as nearly full. So half of the space must be enough to slice
        // them. Slicing n bytes writes n, and n / SLICE_RUNS of filler for each table of the last level.
        let last_tables = self.levels.last().map_or(0, Vec::len) as u64;
        let spare_bytes = if room.is_low { 0 } else { room.merge_bytes_max() / 2 };
        let bytes = self.bytes().min(spare_bytes / (SLICE_RUNS + last_tables) * SLICE_RUNS);
        let tables = u8::try_from(bytes / BYTES_PER_LEVEL_TABLE).unwrap_or(u8::MAX);
        tables.clamp(*LEVEL_TABLES.start(), *LEVEL_TABLES.end())
    }

    /// The next merge of a few tables. `None`: there is no space for it, or nothing to merge.
    pub(super) fn next_part(&self, room: &Room) -> Option<Merge> {
        let last: &[Extent] = self.levels.last().map_or(&[], |level| level);
        let (table_bytes, span) = if !room.is_low && room.is_enough_for(AMPLE_BYTES) {
            (TABLE_BYTES, AMPLE_SLICE_SPAN)
        } else {
            ((bytes_of(last) / PARTS_MAX).clamp(PART_BYTES_MIN, PART_BYTES_MAX), 1)
        };
        let part_bytes = self.part_bytes_of(lower_tables_max(last, table_bytes));
        if part_bytes.is_some_and(|bytes| room.is_enough_for(bytes)) {
            return Some(Merge::Part { table_bytes });
        }
        if let [_, between @ .., above, _] = &self.levels[..]
            && let Some((level, tables)) = (1..).zip(between).filter(|(_, tables)| !tables.is_empty()).last()
        {
            return room.is_enough_for(bytes_of(tables) + bytes_of(above)).then_some(Merge::Lower { level });
        }
        let is_too_wide = part_bytes.is_none() && self.part_bytes().is_some();
        let Slices { table_bytes, bytes } =
            self.slices().filter(|slices| is_too_wide || self.is_worth_slicing(slices))?;
        room.is_enough_for(bytes).then_some(Merge::Slice { table_bytes, span })
    }

    pub(super) fn needs(&self) -> Needs {
        let first_level_bytes = self.levels.first().map_or(0, |level| bytes_of(level));
        let largest_bytes = self.largest_pair_bytes();
        match self.slices() {
            // One table above the last level may overlap all of it. Slices do not, and can be merged one by one.
            Some(Slices { table_bytes, bytes }) => {
                Needs { first_level_bytes: bytes, part_bytes: largest_bytes + table_bytes }
            }
            None => Needs { first_level_bytes, part_bytes: self.part_bytes().unwrap_or(largest_bytes) },
        }
    }

    /// How [`Merge::Slice`] would split the tables above the last level. `None`: it would not help, or there are too
    /// many levels.
    fn slices(&self) -> Option<Slices> {
        let (first, above, last) = self.split()?;
        let (above_bytes, bytes) = (bytes_of(above), bytes_of(first) + bytes_of(above));
        let table_bytes = (bytes / SLICES_MAX).max(SLICE_BYTES_MIN).max(above_bytes / SLICE_RUNS);
        // lsm-tree starts a new table only after `table_bytes`. So that a slice ends where a table of the last level
        // does, `Tables::divide` adds that much filler there.
        let bytes = bytes + table_bytes * last.len() as u64;
        (last.len() > 1).then_some(Slices { table_bytes, bytes })
    }

    /// Whether there are new tables to slice, or a table that overlaps too many others.
    fn is_worth_slicing(&self, slices: &Slices) -> bool {
        let sliced_bytes = self.largest_pair_bytes() + 2 * slices.table_bytes;
        let has_new_tables = self.levels.first().is_some_and(|first| !first.is_empty());
        has_new_tables || self.part_bytes().is_some_and(|bytes| bytes > sliced_bytes)
    }

    /// The size of the two largest neighbors in the last level, in bytes: a slice can overlap both.
    fn largest_pair_bytes(&self) -> u64 {
        let last: &[Extent] = self.levels.last().map_or(&[], |level| level);
        last.windows(2).map(bytes_of).max().unwrap_or_else(|| bytes_of(last))
    }

    /// The first level, the last but one, and the last. `None`: other levels have tables, or the last one has none.
    fn split(&self) -> Option<(&[Extent], &[Extent], &[Extent])> {
        let [first, between @ .., above, last] = &self.levels[..] else { return None };
        (between.iter().all(Vec::is_empty) && !last.is_empty()).then_some((first, above, last))
    }

    /// The most that [`Merge::Part`] writes. `None`: it has nothing to merge.
    fn part_bytes(&self) -> Option<u64> {
        self.part_bytes_of(usize::MAX)
    }

    /// The same among the merges with at most so many tables of the last level.
    fn part_bytes_of(&self, tables_max: usize) -> Option<u64> {
        let [.., above, last] = &self.levels[..] else { return None };
        let narrow = merges(above, last).filter(|(_, lower)| lower.len() <= tables_max);
        narrow.map(|(upper_bytes, lower)| upper_bytes + bytes_of(lower)).min()
    }

    /// The most that the next regular merge reads and therefore writes, in bytes.
    fn regular_merge_bytes(&self, level_tables: u8) -> u64 {
        let level_bytes = TABLE_BYTES * u64::from(level_tables);
        let Some((fresh, settled)) = self.levels.split_first() else { return 0 };
        let mut bytes = 0;
        if fresh.len() >= usize::from(level_tables) {
            let next = settled.iter().position(|level| !level.is_empty());
            let next_bytes = next.map_or(0, |next| bytes_of(&settled[next]));
            // lsm-tree does not merge into a full last level, but starts the level above it.
            let begins_level = next == settled.len().checked_sub(1) && next_bytes > level_bytes;
            bytes = bytes_of(fresh) + if begins_level { 0 } else { next_bytes };
        }
        for pair in settled.windows(2).filter(|pair| bytes_of(&pair[0]) > level_bytes) {
            bytes = bytes.max(smallest_merge_bytes(&pair[0], &pair[1]).unwrap_or(0));
        }
        bytes
    }
}

fn bytes_of(level: &[Extent]) -> u64 {
    level.iter().map(|table| table.bytes).sum()
}

fn smallest_merge_bytes(upper: &[Extent], lower: &[Extent]) -> Option<u64> {
    merges(upper, lower).map(|(upper_bytes, lower)| upper_bytes + bytes_of(lower)).min()
}

/// How many adjacent tables of `lower` lsm-tree is sure to try in one merge: see [`PART_TABLES_MAX`].
fn lower_tables_max(lower: &[Extent], table_bytes: u64) -> usize {
    let is_tried =
        |count: &usize| lower.windows(*count).all(|it| bytes_of(it) <= PART_TABLES_MAX * table_bytes);
    Vec::from_iter(1..=lower.len()).partition_point(is_tried)
}

/// The possible merges of `upper` into `lower`: the fewest adjacent tables of `lower` from each one on, after the size of
/// all tables of `upper` within their key range. The tables of each level are sorted and do not overlap.
fn merges<'a>(upper: &'a [Extent], lower: &'a [Extent]) -> impl Iterator<Item = (u64, &'a [Extent])> {
    let from = move |first: usize| {
        let upper = &upper[upper.partition_point(|table| table.first < lower[first].first)..];
        let nearest = upper.first()?;
        let count = 1 + lower[first..].iter().position(|table| table.last >= nearest.last)?;
        let lower = &lower[first..first + count];
        let between = upper.iter().take_while(|table| table.last <= lower[count - 1].last);
        Some((between.map(|table| table.bytes).sum::<u64>(), lower))
    };
    (0..lower.len()).filter_map(from)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn table(first: &'static str, last: &'static str, mib: u64) -> Extent {
        Extent { first: first.into(), last: last.into(), bytes: mib * MIB }
    }

    fn stats(levels: [Vec<Extent>; 3], rows: u64, removed: u64) -> TableStats {
        TableStats { levels: levels.into(), rows, removed }
    }

    /// With a reserve of 100 MiB, and 20 MiB in memory.
    fn room(free_mib: u64, is_low: bool) -> Room {
        let free_bytes = free_mib * MIB;
        Room { free_bytes, reserve_bytes: 100 * MIB, unwritten_bytes: 20 * MIB, is_low }
    }

    #[test]
    fn the_size_of_a_regular_merge_is_predicted() {
        let fresh = |tables: usize| vec![table("a", "z", 16); tables];
        let bytes = |levels| stats(levels, 1, 0).regular_merge_bytes(4) / MIB;
        assert_eq!(bytes([fresh(3), vec![], vec![table("a", "z", 64)]]), 0, "nothing is merged yet");
        assert_eq!(bytes([fresh(4), vec![], vec![table("a", "z", 64)]]), 64 + 64);
        assert_eq!(bytes([fresh(4), vec![], vec![table("a", "z", 300)]]), 64, "a new level is started");
        assert_eq!(bytes([fresh(4), vec![table("a", "z", 50)], vec![table("a", "z", 300)]]), 64 + 50);
        let upper = vec![table("a", "e", 200), table("f", "g", 60), table("h", "z", 60)];
        let lower = vec![table("a", "c", 64), table("d", "k", 64), table("l", "z", 64)];
        assert_eq!(bytes([vec![], upper, lower]), 60 + 64, "f to g, into d to k");
        assert_eq!(TableStats::default().regular_merge_bytes(4), 0);
    }

    #[test]
    fn levels_grow_with_the_data_while_the_disk_has_space() {
        let with = |mib| stats([vec![table("a", "z", 30); 6], vec![], vec![table("a", "z", mib)]], 1, 0);
        let tables = |mib, free| with(mib).level_tables(&room(free, false));
        assert_eq!([0, 459, 460, 1_356, 90_000].map(|mib| tables(mib, 900_000)), [4, 4, 5, 12, 12]);
        assert_eq!([3_300, 3_200, 1_500, 1_400, 0].map(|free| tables(2_000, free)), [12, 11, 5, 4, 4]);
        assert_eq!(with(2_000).level_tables(&room(9_000, true)), 4, "the reserve is not for larger levels");
        let copied = stats([vec![], vec![], vec![table("a", "z", 64); 480]], 1, 0);
        assert_eq!([5_000, 19_000].map(|free| copied.level_tables(&room(free, false))), [4, 12]);
        let regular = |table_bytes| Some(Merge::Regular { level_tables: 12, table_bytes });
        assert_eq!(with(2_000).next_merge(&room(9_000, false)), regular(SMALL_TABLE_BYTES));
        let grown = stats([vec![], vec![table("a", "z", 193)], vec![table("a", "z", 2_000)]], 1, 0);
        assert_eq!(grown.next_merge(&room(9_000, false)), regular(TABLE_BYTES));
        let merge_mib = |mib, tables| with(mib).regular_merge_bytes(tables) / MIB;
        assert_eq!(merge_mib(300, 7), 0, "the first level is not full");
        assert_eq!(merge_mib(300, 6), 180 + 300, "the last level is not full");
        assert_eq!(merge_mib(300, 4), 180, "a new level starts above the last one");
    }

    #[test]
    fn a_few_small_tables_wait_for_more() {
        let waits = |tables, last_mib, is_low| {
            let levels = [vec![table("a", "z", 1); tables], vec![], vec![table("a", "z", last_mib)]];
            stats(levels, 1, 0).is_merge_premature(&room(9_000, is_low))
        };
        assert_eq!([3, 4, 8, 9].map(|tables| waits(tables, 60, false)), [false, true, true, false]);
        assert_eq!([11, 12].map(|tables| waits(tables, 200, false)), [true, false]);
        assert!(!waits(4, 60, true), "the merge may free space");
    }

    #[test]
    fn merges_use_the_reserve_only_when_the_disk_is_nearly_full() {
        assert_eq!([119, 120, 200].map(|free| room(free, false).merge_bytes_max() / MIB), [0, 0, 80]);
        assert_eq!([200, 80, 40].map(|free| room(free, true).merge_bytes_max() / MIB), [148, 28, 5]);
        assert!(room(0, true).is_enough_for(0));
    }

    #[test]
    fn a_merge_that_does_not_fit_is_done_in_parts() {
        let last = || vec![table("a", "h", 64), table("i", "p", 64), table("q", "z", 64)];
        let fresh = || vec![table("a", "z", 6); 4];
        let slice = Merge::Slice { table_bytes: 24 * MIB / 256, span: 1 };
        let next = |stats: &TableStats, free| stats.next_merge(&room(free, false));
        let whole = stats([fresh(), vec![], last()], 1, 0);
        assert_eq!(
            [336, 335, 145].map(|free| next(&whole, free)),
            [Some(Merge::Regular { level_tables: 4, table_bytes: TABLE_BYTES }), Some(slice), Some(slice)]
        );
        assert_eq!(next(&whole, 144), None);
        let above = vec![table("b", "c", 2), table("d", "k", 2), table("r", "s", 2)];
        let sliced = stats([fresh(), above, last()], 1, 0);
        assert_eq!(
            sliced.next_part(&room(186, false)),
            Some(Merge::Part { table_bytes: 8 * MIB }),
            "b to c, into a to h"
        );
        let all = Merge::Slice { table_bytes: 30 * MIB / 256, span: 1 };
        assert_eq!(sliced.next_part(&room(185, false)), Some(all), "the first level is sliced too");
        let left_over = stats([fresh(), vec![table("x", "zz", 4)], last()], 1, 0);
        assert_eq!(
            left_over.next_part(&room(160, false)),
            Some(Merge::Slice { table_bytes: 28 * MIB / 256, span: 1 })
        );
        let wide = stats([vec![], vec![table("b", "y", 24)], last()], 1, 0);
        let slice = Merge::Slice { table_bytes: 24 * MIB / 96, span: 1 };
        assert_eq!(
            [336, 335, 145].map(|free| wide.next_part(&room(free, false))),
            [Some(Merge::Part { table_bytes: 8 * MIB }), Some(slice), Some(slice)]
        );
        let narrow = stats([vec![], vec![table("b", "c", 1)], last()], 1, 0);
        assert_eq!(narrow.next_part(&room(184, false)), None, "slicing would need as much space");
        let settled = stats([vec![], vec![], last()], 1, 0);
        assert_eq!(settled.next_part(&room(9_000, true)), None, "there is nothing to merge");
    }

    #[test]
    fn upkeep_needs_more_space_for_larger_merges() {
        let needs = |levels| stats(levels, 1, 0).needs().upkeep_bytes(20 * MIB, 0) / MIB;
        assert_eq!(needs([vec![], vec![], vec![]]), 20);
        assert_eq!(needs([vec![table("a", "z", 16)], vec![], vec![table("a", "z", 64)]]), 20 + 64);
        assert_eq!(needs([vec![table("a", "z", 16); 4], vec![], vec![table("a", "z", 64)]]), 20 + 64 + 20);
        assert_eq!(needs([vec![], vec![], vec![table("a", "b", 64), table("c", "d", 60)]]), 20 + 124);
        let above = || vec![table("b", "y", 30)];
        let levels = || [vec![], above(), vec![table("a", "c", 64), table("d", "z", 64)]];
        assert_eq!(needs(levels()), 20 + 128, "and a slice of less than 1 MiB");
        let merging = |merged| stats(levels(), 1, 0).needs().upkeep_bytes(20 * MIB, merged * MIB) / MIB;
        assert_eq!([28, 900].map(merging), [20 + 100, 20], "what a merge has written is not needed any more");
    }

    #[test]
    fn all_tables_are_merged_when_that_frees_much() {
        let settled = || [vec![], vec![], vec![table("a", "z", 64)]];
        let worth = |stats: TableStats, is_low| stats.is_worth_merging(&room(1_000, is_low));
        assert!(worth(stats(settled(), 320_000, 40_000), false));
        assert!(!worth(stats(settled(), 320_001, 39_999), false), "too small a fraction of all rows");
        assert!(!worth(stats(settled(), 300, 100), false), "too few removed rows");
        assert!(worth(stats(settled(), 299, 100), false), "few removed rows, but large ones");
        let small = || [vec![], vec![], vec![table("a", "z", 63)]];
        assert!(!worth(stats(small(), 100, 50), false), "few removed rows, and small ones");
        assert!(
            worth(stats(settled(), 100_000, 1), true),
            "the disk is nearly full, and the row may be large"
        );
        assert!(!worth(stats(settled(), 100, 0), true), "nothing to free");
        assert!(!worth(TableStats::default(), true));
        let hidden = || [vec![table("a", "z", 16)], vec![], vec![table("a", "z", 64)]];
        assert!(worth(stats(hidden(), 100, 0), true) && !worth(stats(hidden(), 100, 0), false));
        let huge = || stats([vec![], vec![], vec![table("a", "z", 5_000)]], 80_000, 80_000);
        assert!(worth(huge(), true) && worth(huge(), false));
    }

    #[test]
    fn rows_move_down_early_if_that_rewrites_little() {
        let last = || vec![table("a", "c", 64), table("d", "f", 64), table("k", "z", 64)];
        let is_cheap = |above, room| stats([vec![], above, last()], 1, 0).cheap_merge(&room).is_some();
        let ascending = || vec![table("b", "c", 1), table("n", "o", 64), table("p", "z", 9)];
        assert!(is_cheap(ascending(), room(9_000, false)));
        assert!(!is_cheap(ascending(), room(200, false)) && !is_cheap(ascending(), room(9_000, true)));
        assert!(is_cheap(vec![table("g", "h", 1)], room(9_000, false)), "it only moves");
        assert!(!is_cheap(vec![table("a", "e", 64), table("f", "z", 64)], room(9_000, false)), "random keys");
        assert!(!is_cheap(vec![], room(9_000, false)));
        let backlog = stats([vec![table("a", "z", 9); 24], ascending(), last()], 1, 0);
        assert_eq!(backlog.cheap_merge(&room(9_000, false)), None);
    }

    #[test]
    fn parts_reach_the_rows_of_all_levels_and_of_wide_tables() {
        let key = |number: u32| Bytes::copy_from_slice(&number.to_be_bytes());
        let extent = |first, last| Extent { first: key(first), last: key(last), bytes: 64 * MIB };
        let next = |upper: Vec<Extent>, above: Vec<Extent>| {
            let last = (0..256).map(|number| extent(number, number)).collect();
            let levels = vec![vec![], upper, vec![], above, last];
            TableStats { levels, rows: 1, removed: 1 }.next_part(&room(90_000, false))
        };
        assert!(matches!(next(vec![extent(0, 9)], vec![extent(0, 49)]), Some(Merge::Part { .. })));
        assert_eq!(next(vec![extent(0, 9)], vec![extent(0, 50)]), Some(Merge::Lower { level: 1 }));
        assert!(matches!(next(vec![], vec![extent(0, 50)]), Some(Merge::Slice { span: 16, .. })));
    }

    #[test]
    fn a_part_of_many_small_tables_is_sliced_if_as_many_large_ones_end_the_search() {
        let key = |number: u32| Bytes::copy_from_slice(&number.to_be_bytes());
        let extent = |first, last, mib| Extent { first: key(first), last: key(last), bytes: mib * MIB };
        let next = |overlapped: u32, free_mib| {
            let last = (0..30).map(|number| extent(number, number, if number < 20 { 8 } else { 64 }));
            let levels = [vec![], vec![extent(0, overlapped - 1, 1)], last.collect()];
            stats(levels, 1, 1).next_part(&room(free_mib, false))
        };
        assert_eq!(next(6, 1_000), Some(Merge::Part { table_bytes: 8 * MIB }));
        assert!(matches!(next(7, 1_000), Some(Merge::Slice { span: 1, .. })));
        assert_eq!(next(20, 9_000), Some(Merge::Part { table_bytes: TABLE_BYTES }));
    }
}
