//! Reads the changes of the versioned map in order. A watcher is only a revision, so it can continue on any server.

use std::sync::Arc;

use super::events::{Event, Events, Stop};
use crate::engine::Engine;
use crate::error::StateError;
use crate::model::versioned::request::Keys;
use crate::model::versioned::version::Position;
use crate::versioned::change_row::ChangeRows;
use crate::versioned::read::view::View;
use crate::versioned::summaries::Summary;

/// The cost of searching a summary, in bytes.
const SEARCH_BYTES: usize = 256;

/// Which changes a client wants, and how far it has received them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Watcher {
    /// The watched keys.
    pub keys: Keys,
    /// The next revision to read.
    pub next: i64,
    /// Whether to return puts.
    pub puts: bool,
    /// Whether to return deletions.
    pub deletions: bool,
    /// Whether events include the previous values.
    pub previous: bool,
}

/// What a watcher reads next.
#[derive(Clone, Debug)]
pub struct Span {
    /// The last revision.
    pub through: i64,
    /// The only changes to read; `None`: all.
    pub only: Option<Vec<Position>>,
}

impl Span {
    /// All changes up to this revision.
    pub fn all(through: i64) -> Self {
        Self { through, only: None }
    }
}

/// The result of [`Watcher::read`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Page {
    /// The events of some whole revisions, in order; possibly none.
    Events(Vec<Event>),
    /// The next changes are gone, or exceed [`REVISION_BYTES_MAX`](crate::versioned::REVISION_BYTES_MAX). A new watch can start at this revision.
    Compacted(i64),
}

impl Watcher {
    /// Watches all changes of these keys from revision `next` on, without previous values.
    pub fn new(keys: Keys, next: i64) -> Self {
        Self { keys, next, puts: true, deletions: true, previous: false }
    }

    /// Reads the next revisions, at most to the end of `span`. Stops after the revision in which it has read `bytes_max`,
    /// including changes of other keys.
    ///
    /// # Errors
    /// If the engine fails; the node must stop.
    pub fn read<E: Engine>(
        &mut self,
        view: &View<E>,
        span: &Span,
        bytes_max: usize,
    ) -> Result<Page, StateError> {
        Ok(self.read_page(view, span, bytes_max, usize::MAX)?.expect("there is no limit to give up at"))
    }

    /// Like [`Self::read`], but gives up and returns `None` if it would read more than twice `bytes_max`.
    ///
    /// # Errors
    /// If the engine fails; the node must stop.
    pub fn read_if_small<E: Engine>(
        &mut self,
        view: &View<E>,
        span: &Span,
        bytes_max: usize,
    ) -> Result<Option<Page>, StateError> {
        self.read_page(view, span, bytes_max, bytes_max.saturating_mul(2))
    }

    fn read_page<E: Engine>(
        &mut self,
        view: &View<E>,
        span: &Span,
        bytes_max: usize,
        give_up_bytes: usize,
    ) -> Result<Option<Page>, StateError> {
        if self.next < view.counters.kept_from {
            return Ok(Some(Page::Compacted(view.compacted().max(view.counters.kept_from))));
        }
        let end = span.through.min(view.revision()) + 1;
        let Self { keys, puts, deletions, previous, .. } = &*self;
        let mut page = Events {
            view,
            keys,
            puts: *puts,
            deletions: *deletions,
            previous: *previous,
            give_up_bytes,
            events: Vec::new(),
            read_bytes: 0,
            revision_bytes: 0,
        };
        let mut next = self.next;
        while next < end && (next == self.next || page.read_bytes <= bytes_max) {
            let (part_end, only) = match &span.only {
                Some(only) => (end, Some(only.clone())),
                None => {
                    let Some(summary) = page.summary(next, bytes_max)? else { return Ok(None) };
                    (end.min(summary.revisions.end), summary.positions(&keys.to_range()))
                }
            };
            let (start, stop) = (Position::start_of(next), Position::start_of(part_end));
            let changes: ChangeRows<'_> = match only {
                Some(only) => Box::new(
                    only.into_iter().filter(|at| (start..stop).contains(at)).map(|at| view.change(at)),
                ),
                None => view.changes(start, stop),
            };
            match page.add_revisions(changes, bytes_max)? {
                Reached::End => next = part_end,
                Reached::GaveUp => return Ok(None),
                Reached::TooLarge(revision) if page.events.is_empty() => {
                    return Ok(Some(Page::Compacted(revision + 1)));
                }
                Reached::Full(revision) | Reached::TooLarge(revision) => {
                    next = revision;
                    break;
                }
            }
        }
        let events = page.read_values()?;
        self.next = next;
        Ok(Some(Page::Events(events)))
    }
}

/// Why no more revisions were added to a page.
enum Reached {
    End,
    /// The page is full before this revision.
    Full(i64),
    /// This revision has too many events for any page.
    TooLarge(i64),
    GaveUp,
}

impl<E: Engine> Events<'_, E> {
    /// The summary with this revision, which is made if necessary. `None`: that would take too long.
    fn summary(&mut self, revision: i64, bytes_max: usize) -> Result<Option<Arc<Summary>>, StateError> {
        self.read_bytes += SEARCH_BYTES;
        let end = match self.view.summaries.find(revision) {
            Ok(summary) => return Ok(Some(summary)),
            Err(next) => next.min(self.view.revision() + 1),
        };
        let changes = self.view.changes(Position::start_of(revision), Position::start_of(end));
        let mut read_bytes = 0;
        let summary = Summary::of(changes, revision..end, (bytes_max, self.give_up_bytes), &mut read_bytes)?
            .map(Arc::new);
        // Only half counts, so that the page still has room for events.
        self.read_bytes += read_bytes / 2;
        summary.iter().for_each(|summary| self.view.summaries.add(summary));
        Ok(summary)
    }

    /// Adds the events of at least one revision, if there is any.
    fn add_revisions(&mut self, changes: ChangeRows<'_>, bytes_max: usize) -> Result<Reached, StateError> {
        let (mut revision, mut earlier_events) = (None, self.events.len());
        for change in changes {
            let change = change?;
            let at = change.at.revision;
            if revision != Some(at) {
                if revision.is_some() && self.read_bytes > bytes_max {
                    return Ok(Reached::Full(at));
                }
                (revision, earlier_events, self.revision_bytes) = (Some(at), self.events.len(), 0);
            }
            match self.add_change(change) {
                Ok(()) => {}
                Err(Stop::GaveUp) => return Ok(Reached::GaveUp),
                Err(Stop::TooLarge) => {
                    self.events.truncate(earlier_events);
                    return Ok(Reached::TooLarge(at));
                }
                Err(Stop::Failed(error)) => return Err(error),
            }
        }
        Ok(Reached::End)
    }
}
