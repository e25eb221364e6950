//! Reads and writes the levels of a [skip list](super::skip_list).
//!
//! Each entry of a level is a row, named by the level and a position. Reading these rows is most of the cost of a change.
//! So after enough changes, two parts are copied into memory, and read there:
//!
//! | copy | levels | its changes reach the rows |
//! |---|---|---|
//! | `counts` | 1 to [`TOP`] | in [`Levels::write`], since many changes hit the same count |
//! | `members` | 0, unless the set is large | at once |
//!
//! With 10,000 members, the copy of level 0 makes `ZRANK` 1.4 times as fast.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included, Unbounded};

use bytes::Bytes;
use raftmap_state::redis::row::{ORDER, TOP_RANKS};
pub(crate) use raftmap_state::redis::score::LAST_POSITION;

use crate::collection::rows::Rows;
use crate::source::Pairs;

/// The highest level. It has about 30 rows for a million members.
pub(in crate::collection) const TOP: u8 = TOP_RANKS - ORDER;

/// Loading the counts for this many members takes about as long as one change without them.
const MEMBERS_PER_CHANGE: usize = 1024;
/// The counts of a larger set are never loaded, because that would stall its clients.
const LOADED_LEN_MAX: usize = 4 << 20;
/// Like `MEMBERS_PER_CHANGE` and `LOADED_LEN_MAX`, for level 0.
const MEMBERS_PER_CHANGE_OF_LEVEL_0: usize = 32;
const LOADED_MEMBERS_MAX: usize = 1 << 14;
/// The memory for a loaded row, besides its position.
const ROW_BYTES: usize = 96;

/// The copies for one set at one revision. Without them, all methods use the rows.
#[derive(Default)]
pub(in crate::collection) struct Levels {
    /// The counts of the levels from 1 on, by position.
    counts: Option<[BTreeMap<Bytes, Count>; TOP as usize]>,
    counts_bytes: usize,
    /// The levels and positions of the counts that differ from their rows.
    unwritten: Vec<(u8, Bytes)>,
    /// The [links](Self::links) of level 0, by position.
    members: Option<BTreeMap<Bytes, Bytes>>,
    members_bytes: usize,
    /// The number of changes so far, which tells when a copy pays.
    slow_changes: usize,
}

struct Count {
    members: usize,
    is_unwritten: bool,
}

fn row_name(level: u8, position: &[u8]) -> Bytes {
    [&[ORDER + level], position].concat().into()
}

pub(in crate::collection) fn link_at(rows: &Rows, position: &[u8]) -> Bytes {
    rows.get(&row_name(0, position)).unwrap_or_default()
}

fn decode_count(value: Bytes) -> usize {
    value[..].try_into().map_or(1, |count| usize::try_from(u64::from_le_bytes(count)).unwrap_or(usize::MAX))
}

fn write_count(rows: &mut Rows, level: u8, position: &[u8], count: usize) {
    rows.set(row_name(level, position), Bytes::copy_from_slice(&(count as u64).to_le_bytes()));
}

impl Levels {
    /// The memory for the copies.
    pub(super) fn bytes(&self) -> usize {
        self.counts_bytes + self.members_bytes
    }

    /// The positions of the members from `start` (inclusive) to `end` (exclusive). Each has a *link*: the digest of a long
    /// member, and nothing for others.
    pub(in crate::collection) fn links<'a>(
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
    pub(in crate::collection) fn level<'a>(
        &'a self,
        rows: &'a Rows,
        level: u8,
        (start, end): (&[u8], &[u8]),
        reverse: bool,
    ) -> Box<dyn Iterator<Item = (Bytes, usize)> + 'a> {
        if level == 0 {
            return Box::new(self.links(rows, (start, end), reverse).map(|(position, _)| (position, 1)));
        }
        let Some(loaded) = self.counts.as_ref().filter(|_| start < end) else {
            let rows = rows.range(&row_name(level, start), &row_name(level, end), reverse);
            return Box::new(rows.map(|(name, count)| (name.slice(1..), decode_count(count))));
        };
        let counts = loaded[usize::from(level) - 1].range::<[u8], _>((Included(start), Excluded(end)));
        let counts = counts.map(|(position, count)| (position.clone(), count.members));
        if reverse { Box::new(counts.rev()) } else { Box::new(counts) }
    }

    /// Call this before each change of a set with `len` members. It loads the levels once that pays.
    pub(super) fn prepare(&mut self, rows: &Rows, len: usize) {
        self.slow_changes += 1;
        if self.counts.is_none() && len <= LOADED_LEN_MAX && self.slow_changes > 2 + len / MEMBERS_PER_CHANGE
        {
            self.load_counts(rows);
        }
    }

    /// Call this too before a member is added. It loads level 0 once that pays, which it never does for removals alone.
    pub(in crate::collection) fn prepare_addition(&mut self, rows: &Rows, len: usize) {
        let is_busy = self.counts.is_some() && self.slow_changes > 8 + len / MEMBERS_PER_CHANGE_OF_LEVEL_0;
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
        // Both loads copy the bytes, since slices would keep whole blocks of a table in memory.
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
                (Bytes::copy_from_slice(&position), Count { members, is_unwritten: false })
            });
            counts.collect()
        });
        (self.counts, self.counts_bytes) = (Some(loaded), bytes);
    }

    /// Writes the counts that have changed in memory.
    pub(in crate::collection) fn write(&mut self, rows: &mut Rows) {
        let Some(loaded) = &mut self.counts else { return };
        for (level, position) in self.unwritten.drain(..) {
            if let Some(count) = loaded[usize::from(level) - 1].get_mut(&position) {
                count.is_unwritten = false;
                write_count(rows, level, &position, count.members);
            }
        }
    }

    /// The last row of a level before `position`.
    pub(super) fn before(&self, rows: &Rows, level: u8, position: &[u8]) -> (Bytes, usize) {
        self.level(rows, level, (&[], position), true).next().unwrap_or_default()
    }

    pub(super) fn set_count(&mut self, rows: &mut Rows, level: u8, position: &[u8], members: usize) {
        let Some(loaded) = &mut self.counts else { return write_count(rows, level, position, members) };
        let position = Bytes::copy_from_slice(position);
        self.unwritten.push((level, position.clone()));
        let bytes = ROW_BYTES + position.len();
        let before = loaded[usize::from(level) - 1].insert(position, Count { members, is_unwritten: true });
        self.counts_bytes += if before.is_none() { bytes } else { 0 };
    }

    /// Adds to the count of the last row of a level before `position`.
    pub(super) fn add(&mut self, rows: &mut Rows, level: u8, position: &[u8], change: isize) {
        let before = self.counts.as_mut().and_then(|loaded| {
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

    /// Removes an entry of a level above 0. Returns its count.
    pub(super) fn remove_count(&mut self, rows: &mut Rows, level: u8, position: &[u8]) -> usize {
        let count = match &mut self.counts {
            Some(loaded) => {
                self.counts_bytes = self.counts_bytes.saturating_sub(ROW_BYTES + position.len());
                loaded[usize::from(level) - 1].remove(position).map(|count| count.members)
            }
            None => rows.get(&row_name(level, position)).map(decode_count),
        };
        rows.remove(row_name(level, position));
        count.unwrap_or(0)
    }

    /// Adds an entry to level 0. Drops the copy of that level if the set has outgrown it.
    pub(super) fn insert_member(&mut self, rows: &mut Rows, position: &[u8], link: Bytes) {
        if let Some(members) = &mut self.members {
            members.insert(Bytes::copy_from_slice(position), link.clone());
            self.members_bytes += ROW_BYTES + position.len();
            if members.len() > 2 * LOADED_MEMBERS_MAX {
                (self.members, self.members_bytes) = (None, 0);
            }
        }
        rows.set(row_name(0, position), link);
    }

    pub(super) fn remove_member(&mut self, rows: &mut Rows, position: &[u8]) {
        if self.members.as_mut().is_some_and(|members| members.remove(position).is_some()) {
            self.members_bytes -= ROW_BYTES + position.len();
        }
        rows.remove(row_name(0, position));
    }

    pub(super) fn is_in_memory(&self, level: u8) -> bool {
        if level == 0 { self.members.is_some() } else { self.counts.is_some() }
    }
}
