//! The order of a large sorted set. Members are sorted by their *position*: the score, then the member or [what stands
//! for it](super::members). The *rank* of a member is the number of members before it.
//!
//! [`skip_list`] is the algorithm. [`levels`] stores its entries in rows, and copies those of a busy set into memory.
//! This file passes these copies from draft to draft: one that changes the set takes them, and those that only read
//! borrow them. With 10,000 members, borrowing makes `ZRANK` 1.9 times as fast.

mod levels;
mod skip_list;

use std::sync::{Arc, PoisonError, RwLock};

pub(crate) use self::levels::LAST_POSITION;
use self::levels::Levels;
pub(super) use self::levels::{TOP, link_at};
pub(super) use self::skip_list::height;
use super::rows::Rows;

/// The order of a set in one draft.
#[derive(Default)]
pub(crate) struct Ranks {
    pub(super) levels: Levels,
    /// The levels that an earlier draft has left for the same revision of the set.
    borrowed: Option<SharedRanks>,
}

/// Levels that any number of drafts read, until one takes them to change them. Then the others read rows again.
#[derive(Clone)]
pub(crate) struct SharedRanks(Arc<RwLock<Levels>>);

impl SharedRanks {
    pub(crate) fn new(ranks: Ranks) -> Self {
        Self(Arc::new(RwLock::new(ranks.levels)))
    }

    pub(crate) fn lend(&self) -> Ranks {
        Ranks { levels: Levels::default(), borrowed: Some(self.clone()) }
    }

    pub(crate) fn take(self) -> Ranks {
        let levels = std::mem::take(&mut *self.0.write().unwrap_or_else(PoisonError::into_inner));
        Ranks { levels, borrowed: None }
    }
}

impl Ranks {
    /// The memory that it takes.
    pub(crate) fn bytes(&self) -> usize {
        size_of::<Self>() + self.levels.bytes()
    }

    /// Call this before each change of a set with `len` members. Borrowed levels would not show the change.
    pub(super) fn prepare(&mut self, rows: &Rows, len: usize) {
        self.borrowed = None;
        self.levels.prepare(rows, len);
    }

    /// Calls `read` with the borrowed levels if they have `level` in memory, and otherwise with the draft's own. So no row
    /// is read under the lock, and a draft that takes the borrowed ones waits for microseconds.
    fn with_level<T>(&self, level: u8, read: impl FnOnce(&Levels) -> T) -> T {
        let borrowed = self.borrowed.as_ref().map(|it| it.0.read().unwrap_or_else(PoisonError::into_inner));
        let borrowed = borrowed.filter(|levels| levels.is_in_memory(level));
        read(borrowed.as_deref().unwrap_or(&self.levels))
    }
}
