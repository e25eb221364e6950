//! The order of a large sorted set, as a skip list in its rows.
//!
//! Level 0 has a row for each member, named by its position: the score, then the member or [what stands for
//! it](super::members). Each higher level has about one in 32 of the rows below it. Such a row counts the members from
//! its position up to the next row of its level. So a rank takes a few short reads, and a change updates one or two rows
//! of each level. Each higher level also has a row with the empty position, which counts the members before its first one.
//!
//! Those reads are most of the cost of a change. So the higher levels of a busy set stay in memory between drafts, and
//! so does level 0 unless the set is large. Drafts that only read borrow them.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::sync::{Arc, PoisonError, RwLock};

use bytes::Bytes;

use super::rows::Rows;
use crate::source::Pairs;

/// The highest level. It has about 30 rows for a million members.
pub(super) const TOP: u8 = 3;
/// Each level has one in 2⁵ of the rows below it.
const BITS_PER_LEVEL: u32 = 5;
/// The first byte of the rows of level 0. The rows of fields come before it.
const FIRST_PREFIX: u8 = 1;

/// Loading the higher levels takes about as long as one change without them for each so many members.
const MEMBERS_PER_CHANGE: usize = 1024;
/// For a larger set, that would stall its clients.
const LOADED_LEN_MAX: usize = 4 << 20;
/// Likewise for level 0.
const MEMBERS_PER_CHANGE_OF_LEVEL_0: usize = 32;
const LOADED_MEMBERS_MAX: usize = 1 << 14;
/// The memory for a loaded row, besides its position.
const ROW_BYTES: usize = 96;

/// Sorts after all positions, because no score has this encoding.
pub(crate) const LAST_POSITION: &[u8] = &[0xff; 8];

/// What is remembered of the ranks of a set at one revision.
#[derive(Default)]
pub(crate) struct Ranks {
    /// The counts of the levels from 1 on, by position.
    loaded: Option<[BTreeMap<Bytes, Count>; TOP as usize]>,
    bytes: usize,
    /// The links of level 0, by position. The rows have them too.
    members: Option<BTreeMap<Bytes, Bytes>>,
    members_bytes: usize,
    /// How many changes had to read them from rows.
    slow_changes: usize,
    /// The loaded counts that differ from their rows.
    unwritten: Vec<(u8, Bytes)>,
    /// Other ranks of the same revision. They are given up with the first change.
    borrowed: Option<SharedRanks>,
}

/// Ranks that any number of drafts read, until one takes them to change them. Then the others read rows again.
#[derive(Clone)]
pub(crate) struct SharedRanks(Arc<RwLock<Ranks>>);

impl SharedRanks {
    pub(crate) fn new(ranks: Ranks) -> Self {
        Self(Arc::new(RwLock::new(Ranks { borrowed: None, ..ranks })))
    }

    pub(crate) fn lend(&self) -> Ranks {
        Ranks { borrowed: Some(self.clone()), ..Ranks::default() }
    }

    pub(crate) fn take(self) -> Ranks {
        std::mem::take(&mut self.0.write().unwrap_or_else(PoisonError::into_inner))
    }
}

struct Count {
    members: usize,
    is_unwritten: bool,
}

/// The highest level that has a row for the member with this digest.
pub(super) fn height(digest: u128) -> u8 {
    u8::try_from(digest.trailing_zeros() / BITS_PER_LEVEL).map_or(TOP, |height| height.min(TOP))
}

fn row_name(level: u8, position: &[u8]) -> Bytes {
    [&[FIRST_PREFIX + level], position].concat().into()
}

pub(super) fn link_at(rows: &Rows, position: &[u8]) -> Bytes {
    rows.get(&row_name(0, position)).unwrap_or_default()
}

fn decode_count(value: Bytes) -> usize {
    value[..].try_into().map_or(1, |count| usize::try_from(u64::from_le_bytes(count)).unwrap_or(usize::MAX))
}

fn write_count(rows: &mut Rows, level: u8, position: &[u8], count: usize) {
    rows.set(row_name(level, position), Bytes::copy_from_slice(&(count as u64).to_le_bytes()));
}

impl Ranks {
    /// The memory that it takes.
    pub(crate) fn bytes(&self) -> usize {
        size_of::<Self>() + self.bytes + self.members_bytes
    }

    /// The positions of the members from `start` (inclusive) to `end` (exclusive). Each has a *link*: the digest of a long
    /// member, and nothing for others.
    pub(super) fn links<'a>(
        &'a self,
        rows: &'a Rows,
        (start, end): (&[u8], &[u8]),
        reverse: bool,
    ) -> Pairs<'a> {
        let Some(members) = self.members.as_ref().filter(|_| start < end) else {
            let rows = rows.range(&row_name(0, start), &row_name(0, end), reverse);
            return Box::new(rows.map(|(name, link)| (name.slice(1..), link)));
        };
        let links = members.range::<[u8], _>((Included(start), Excluded(end)));
        let links = links.map(|(position, link)| (position.clone(), link.clone()));
        if reverse { Box::new(links.rev()) } else { Box::new(links) }
    }

    /// The positions of a level from `start` (inclusive) to `end` (exclusive), with their counts.
    pub(super) fn level<'a>(
        &'a self,
        rows: &'a Rows,
        level: u8,
        (start, end): (&[u8], &[u8]),
        reverse: bool,
    ) -> Box<dyn Iterator<Item = (Bytes, usize)> + 'a> {
        if level == 0 {
            return Box::new(self.links(rows, (start, end), reverse).map(|(position, _)| (position, 1)));
        }
        let Some(loaded) = self.loaded.as_ref().filter(|_| start < end) else {
            let rows = rows.range(&row_name(level, start), &row_name(level, end), reverse);
            return Box::new(rows.map(|(name, count)| (name.slice(1..), decode_count(count))));
        };
        let counts = loaded[usize::from(level) - 1].range::<[u8], _>((Included(start), Excluded(end)));
        let counts = counts.map(|(position, count)| (position.clone(), count.members));
        if reverse { Box::new(counts.rev()) } else { Box::new(counts) }
    }

    /// Call this before each change of a set with `len` members. It loads the levels once that pays.
    pub(super) fn prepare(&mut self, rows: &Rows, len: usize) {
        self.borrowed = None;
        self.slow_changes += 1;
        if self.loaded.is_none() && len <= LOADED_LEN_MAX && self.slow_changes > 2 + len / MEMBERS_PER_CHANGE
        {
            self.load_counts(rows);
        }
    }

    /// Call this too before a member is added. It loads level 0 once that pays, which it never does for removals alone.
    pub(super) fn prepare_addition(&mut self, rows: &Rows, len: usize) {
        let is_busy = self.loaded.is_some() && self.slow_changes > 8 + len / MEMBERS_PER_CHANGE_OF_LEVEL_0;
        if is_busy && self.members.is_none() {
            self.slow_changes = 0;
            // Unlike `len`, this includes hidden members.
            let stored: usize =
                self.level(rows, TOP, (&[], LAST_POSITION), false).map(|(_, count)| count).sum();
            if stored <= LOADED_MEMBERS_MAX {
                self.load_members(rows);
            }
        }
    }

    fn load_members(&mut self, rows: &Rows) {
        // Copies, since slices would keep whole blocks in memory.
        let copy = |(position, link): (Bytes, Bytes)| {
            (Bytes::copy_from_slice(&position), Bytes::copy_from_slice(&link))
        };
        let members: BTreeMap<_, _> = self.links(rows, (&[], LAST_POSITION), false).map(copy).collect();
        self.members_bytes = members.keys().map(|position| ROW_BYTES + position.len()).sum();
        self.members = Some(members);
    }

    fn load_counts(&mut self, rows: &Rows) {
        let mut bytes = 0;
        let loaded = [1, 2, 3].map(|level| {
            let counts = self.level(rows, level, (&[], LAST_POSITION), false).map(|(position, members)| {
                bytes += ROW_BYTES + position.len();
                // A copy, since a slice would keep a whole block in memory.
                (Bytes::copy_from_slice(&position), Count { members, is_unwritten: false })
            });
            counts.collect()
        });
        (self.loaded, self.bytes) = (Some(loaded), bytes);
    }

    /// Writes the counts that have changed in memory.
    pub(super) fn write(&mut self, rows: &mut Rows) {
        let Some(loaded) = &mut self.loaded else { return };
        for (level, position) in self.unwritten.drain(..) {
            if let Some(count) = loaded[usize::from(level) - 1].get_mut(&position) {
                count.is_unwritten = false;
                write_count(rows, level, &position, count.members);
            }
        }
    }

    /// The last row of a level before `position`.
    fn before(&self, rows: &Rows, level: u8, position: &[u8]) -> (Bytes, usize) {
        self.level(rows, level, (&[], position), true).next().unwrap_or_default()
    }

    fn set_count(&mut self, rows: &mut Rows, level: u8, position: &[u8], members: usize) {
        let Some(loaded) = &mut self.loaded else { return write_count(rows, level, position, members) };
        let position = Bytes::copy_from_slice(position);
        self.unwritten.push((level, position.clone()));
        let bytes = ROW_BYTES + position.len();
        let before = loaded[usize::from(level) - 1].insert(position, Count { members, is_unwritten: true });
        self.bytes += if before.is_none() { bytes } else { 0 };
    }

    /// Adds to the count of the last row of a level before `position`.
    fn add(&mut self, rows: &mut Rows, level: u8, position: &[u8], change: isize) {
        let before = self.loaded.as_mut().and_then(|loaded| {
            loaded[usize::from(level) - 1].range_mut::<[u8], _>((Unbounded, Excluded(position))).next_back()
        });
        let Some((previous, count)) = before else {
            let (previous, count) = self.before(rows, level, position);
            return self.set_count(rows, level, &previous, count.saturating_add_signed(change));
        };
        count.members = count.members.saturating_add_signed(change);
        if !std::mem::replace(&mut count.is_unwritten, true) {
            self.unwritten.push((level, previous.clone()));
        }
    }

    pub(super) fn insert(&mut self, rows: &mut Rows, position: &[u8], link: Bytes, height: u8) {
        if let Some(members) = &mut self.members {
            members.insert(Bytes::copy_from_slice(position), link.clone());
            self.members_bytes += ROW_BYTES + position.len();
            if members.len() > 2 * LOADED_MEMBERS_MAX {
                (self.members, self.members_bytes) = (None, 0);
            }
        }
        rows.set(row_name(0, position), link);
        for at in 1..=height {
            // The new row splits the count of the previous one.
            let (previous, count) = self.before(rows, at, position);
            let kept = self.level(rows, at - 1, (&previous, position), false).map(|(_, count)| count).sum();
            self.set_count(rows, at, &previous, kept);
            self.set_count(rows, at, position, (count + 1).saturating_sub(kept));
        }
        (height + 1..=TOP).for_each(|at| self.add(rows, at, position, 1));
    }

    pub(super) fn remove(&mut self, rows: &mut Rows, position: &[u8], height: u8) {
        if self.members.as_mut().is_some_and(|members| members.remove(position).is_some()) {
            self.members_bytes -= ROW_BYTES + position.len();
        }
        rows.remove(row_name(0, position));
        for at in 1..=height {
            let count = match &mut self.loaded {
                Some(loaded) => {
                    self.bytes = self.bytes.saturating_sub(ROW_BYTES + position.len());
                    loaded[usize::from(at) - 1].remove(position).map(|count| count.members)
                }
                None => rows.get(&row_name(at, position)).map(decode_count),
            };
            rows.remove(row_name(at, position));
            self.add(rows, at, position, count.unwrap_or(0).cast_signed() - 1);
        }
        (height + 1..=TOP).for_each(|at| self.add(rows, at, position, -1));
    }

    /// Passes on the ranks that have a level in memory, if any have. No row is read under the lock, so a draft that takes
    /// the borrowed ones waits for microseconds.
    fn with_level<T>(&self, level: u8, read: impl FnOnce(&Self) -> T) -> T {
        let borrowed = self.borrowed.as_ref().map(|it| it.0.read().unwrap_or_else(PoisonError::into_inner));
        let borrowed =
            borrowed.filter(|it| if level == 0 { it.members.is_some() } else { it.loaded.is_some() });
        read(borrowed.as_deref().unwrap_or(self))
    }

    /// The number of members before `position`.
    pub(super) fn rank(&self, rows: &Rows, position: &[u8]) -> usize {
        let (mut start, mut rank) = (Bytes::new(), 0);
        self.with_level(TOP, |ranks| {
            for at in (1..=TOP).rev() {
                // The last row before the position can also count members after it, so the level below splits it.
                let mut last_count = 0;
                for (next, count) in ranks.level(rows, at, (&start.clone(), position), false) {
                    (start, rank, last_count) = (next, rank + last_count, count);
                }
            }
        });
        rank + self.with_level(0, |ranks| ranks.level(rows, 0, (&start, position), false).count())
    }

    /// The position of the member with this rank, which must exist.
    pub(super) fn position_at(&self, rows: &Rows, mut rank: usize) -> Bytes {
        let mut start = Bytes::new();
        for at in (0..=TOP).rev() {
            self.with_level(at, |ranks| {
                for (next, count) in ranks.level(rows, at, (&start.clone(), LAST_POSITION), false) {
                    start = next;
                    if rank < count {
                        break;
                    }
                    rank -= count;
                }
            });
        }
        start
    }
}
