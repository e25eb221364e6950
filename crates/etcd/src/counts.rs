//! Counts the keys that remain after a page of a list.
//!
//! The response with each page has that number. Counting all remaining keys every time would make a list take time in
//! the square of its length. But its pages are at one revision, so the count of an earlier page is still right, less
//! the keys in between. A client may send each page to another server, so that can be any earlier page.

use std::collections::VecDeque;
use std::sync::Mutex;

use bytes::Bytes;
use raftmap_raft::LogIndex;
use raftmap_state::versioned::{Keys, Position, View};
use raftmap_state::{Engine, KeyRange, StateError, locked};

/// How many lists can be in progress at one server before they are counted anew.
const LISTS_MAX: usize = 256;

/// The counts of the latest pages, one for each list; the newest first.
#[derive(Default)]
pub(crate) struct Counts(Mutex<VecDeque<Counted>>);

struct Counted {
    range: KeyRange,
    moment: Moment,
    count: u64,
}

/// Counts of the same moment can be compared.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Moment {
    at: Position,
    /// Only while the current revision is the compacted one. Then an import can change keys without a new revision.
    index: Option<LogIndex>,
}

impl Counts {
    /// Counts the keys of a request whose limit has excluded some.
    pub(crate) fn of_page<E: Engine>(
        &self,
        view: &View<E>,
        keys: &Keys,
        at: Position,
    ) -> Result<u64, StateError> {
        let Keys::Range(range) = keys else { return view.count(keys, at) };
        let moment = Moment { at, index: (view.revision() == view.compacted()).then(|| view.index()) };
        let count = match self.take_earlier_page(range, moment) {
            Some(earlier) if earlier.range.start == range.start => earlier.count,
            Some(earlier) => {
                let between = KeyRange { start: earlier.range.start, end: range.start.clone() };
                earlier.count.saturating_sub(view.count(&Keys::Range(between), at)?)
            }
            None => view.count(keys, at)?,
        };
        // Copied, so that they do not keep the buffer of the request.
        let (start, end) = (Bytes::copy_from_slice(&range.start), Bytes::copy_from_slice(&range.end));
        let mut lists = locked(&self.0);
        lists.truncate(LISTS_MAX - 1);
        lists.push_front(Counted { range: KeyRange { start, end }, moment, count });
        Ok(count)
    }

    /// Removes and returns the closest page that begins at or before `range`.
    fn take_earlier_page(&self, range: &KeyRange, moment: Moment) -> Option<Counted> {
        let mut lists = locked(&self.0);
        let is_earlier = |page: &Counted| {
            page.moment == moment && page.range.end == range.end && page.range.start <= range.start
        };
        let earlier = lists.iter().enumerate().filter(|(_, page)| is_earlier(page));
        let (closest, _) = earlier.max_by_key(|(_, page)| &page.range.start)?;
        lists.remove(closest)
    }
}
