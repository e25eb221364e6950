//! Lets each of many watchers read only its own changes. One reader [compares](View::compare) each new change with the
//! keys of all watchers, and marks it for those that it concerns.
//!
//! **Invariant:** up to the last compared revision, each unread change of a watcher's keys is marked: either by its
//! position, or as part of a range of revisions that the watcher reads whole.
//!
//! For example, of the revisions 1 to 1,000, only 40 and 900 change a watcher's key. The watcher gets two positions,
//! and reads two changes instead of 1,000. A 65th position would replace all positions by the range from the first to
//! the last.

use std::ops::Range;

use super::watcher::{Span, Watcher};
use crate::engine::Engine;
use crate::error::StateError;
use crate::model::versioned::version::Position;
use crate::versioned::change_row::Changed;
use crate::versioned::read::view::View;

/// The most positions for one watcher. If it has more changes, reading all changes is not much slower.
const POSITIONS_MAX: usize = 64;

/// Where the unread changes of one watcher are, among the compared revisions.
#[derive(Clone, Debug, Default)]
pub struct Marks {
    /// The watcher must read all changes of these revisions.
    unsure: Range<i64>,
    /// The watcher's changes after `unsure`, in order.
    positions: Vec<Position>,
}

/// The result of [`View::compare`].
#[derive(Clone, Debug)]
pub struct Compared {
    /// The last revision that was compared or left out.
    pub through: i64,
    /// These revisions were not compared. The caller must [mark](Marks::add_revisions) them for all watchers.
    pub left_out: Range<i64>,
}

impl Marks {
    /// Marks all revisions up to `compared`, because they were compared before this watcher joined.
    pub fn new(compared: i64) -> Self {
        Self { unsure: 0..compared + 1, positions: Vec::new() }
    }

    /// Marks one change. It must come after all earlier marks.
    pub fn add(&mut self, position: Position) {
        if self.positions.len() == POSITIONS_MAX {
            self.add_revisions(position.revision..position.revision + 1);
        } else if position.revision >= self.unsure.end {
            self.positions.push(position);
        }
    }

    /// Marks all changes from the first mark to the end of `revisions`, which must not begin before the last mark.
    pub fn add_revisions(&mut self, revisions: Range<i64>) {
        self.unsure = self.first().unwrap_or(revisions.start)..revisions.end;
        self.positions.clear();
    }

    /// Removes the marks that the watcher has passed.
    pub fn remove_read(&mut self, watcher: &Watcher) {
        self.unsure.start = self.unsure.start.max(watcher.next);
        self.positions.retain(|position| position.revision >= watcher.next);
    }

    /// Moves the watcher to its first mark, and returns what it reads next. `through` must be a compared revision.
    pub fn skip(&mut self, watcher: &mut Watcher, through: i64) -> Span {
        self.remove_read(watcher);
        watcher.next = watcher.next.max(self.first().unwrap_or(i64::MAX).min(through + 1));
        match self.unsure.is_empty() {
            true => Span { through, only: Some(self.positions.clone()) },
            false => Span::all(through.min(self.unsure.end - 1)),
        }
    }

    /// The first revision that is marked.
    pub fn first(&self) -> Option<i64> {
        self.unsure.clone().next().or(self.positions.first().map(|position| position.revision))
    }
}

impl<E: Engine> View<E> {
    /// Calls `visit` with the keys of each change after the revision `compared`. After `bytes_max`, it stops at the end
    /// of the revision. After twice that, it stops at once and leaves that revision out. It also leaves out the
    /// revisions that are no longer kept.
    pub fn compare(
        &self,
        compared: i64,
        bytes_max: usize,
        mut visit: impl FnMut(Position, &Changed),
    ) -> Result<Compared, StateError> {
        let (start, kept_from) = (Position::after(compared), self.counters.kept_from);
        let whole = |through| Compared { through, left_out: 0..0 };
        if start >= self.end() {
            return Ok(whole(compared));
        }
        if start.revision < kept_from {
            return Ok(Compared { through: kept_from - 1, left_out: start.revision..kept_from });
        }
        let mut bytes = 0;
        for change in self.changes(start, self.end()) {
            let change = change?;
            let Position { revision, step } = change.at;
            if step == 0 && bytes > bytes_max {
                return Ok(whole(revision - 1));
            }
            if bytes / 2 > bytes_max {
                return Ok(Compared { through: revision, left_out: revision..revision + 1 });
            }
            bytes += change.cost_bytes();
            visit(change.at, &change.changed()?);
        }
        Ok(whole(self.revision()))
    }
}
