//! Reads the changes of the versioned map in order. A watcher is only a revision, so it can continue on any server.

use bytes::Bytes;

use super::request::Keys;
use super::version::{Change, KeyValue, Position, Version};
use super::view::View;
use crate::engine::{Engine, Snapshot};
use crate::error::StateError;
use crate::format::versioned::key as row_key;

/// The cost of reading a change besides its key and values, in bytes.
pub(super) const CHANGE_BYTES: usize = 64;

/// The most bytes of events that a watcher gets for one revision. They are all in memory at once.
pub const REVISION_BYTES_MAX: usize = 64 << 20;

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

/// A change of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The key after a put. After a deletion, only `key` and `mod_revision` are set.
    pub current: KeyValue,
    /// The key before the change, if it existed and the watcher wants it.
    pub previous: Option<KeyValue>,
}

/// The result of [`Watcher::read`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Page {
    /// The events of some whole revisions, in order; possibly none.
    Events(Vec<Event>),
    /// The next changes are gone, or exceed [`REVISION_BYTES_MAX`]. A new watch can start at this revision.
    Compacted(i64),
}

impl Event {
    /// Whether the key was deleted.
    pub fn is_deletion(&self) -> bool {
        self.current.version == 0
    }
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
            return Ok(Some(Page::Compacted(view.compacted())));
        }
        let (start, mut end) =
            (Position::start_of(self.next), Position::after(span.through.min(view.revision())));
        let (mut events, mut bytes) = (Vec::new(), 0);
        // The number of events before the current revision, and the bytes of those in it.
        let (mut earlier_events, mut revision_bytes) = (0, 0);
        let mut revision = 0;
        for row in view.change_rows(start, end, span.only.as_deref()) {
            let (position, row) = row?;
            if std::mem::replace(&mut revision, position.revision) != position.revision {
                if bytes > bytes_max {
                    end = position;
                    break;
                }
                (earlier_events, revision_bytes) = (events.len(), 0);
            }
            let row_bytes = CHANGE_BYTES + row.len();
            bytes += row_bytes;
            if let Some(event) = self.event(view, position, Change::decode(row)?)? {
                let previous_bytes = event.previous.as_ref().map_or(0, |previous| previous.value.len());
                bytes += previous_bytes;
                revision_bytes += row_bytes + previous_bytes;
                events.push(event);
            }
            if bytes > give_up_bytes {
                return Ok(None);
            }
            if revision_bytes > REVISION_BYTES_MAX {
                if earlier_events == 0 {
                    return Ok(Some(Page::Compacted(position.revision + 1)));
                }
                events.truncate(earlier_events);
                end = Position::start_of(position.revision);
                break;
            }
        }
        self.next = self.next.max(end.revision);
        Ok(Some(Page::Events(events)))
    }

    fn event<E: Engine>(
        &self,
        view: &View<E>,
        at: Position,
        change: Change,
    ) -> Result<Option<Event>, StateError> {
        let Change { key, previous, version, .. } = change;
        let is_wanted = if version.is_some() { self.puts } else { self.deletions };
        if !is_wanted || !self.keys.contains(&key) {
            return Ok(None);
        }
        let previous = match previous.filter(|_| self.previous) {
            Some(written) => Some(view.replaced_by(at, written)?.into_key_value(key.clone())),
            None => None,
        };
        let current = match version {
            Some(version) => version.into_key_value(key),
            None => KeyValue { key, mod_revision: at.revision, ..KeyValue::default() },
        };
        Ok(Some(Event { current, previous }))
    }
}

type ChangeRows<'a> = Box<dyn Iterator<Item = Result<(Position, Bytes), StateError>> + 'a>;

impl<E: Engine> View<E> {
    /// The version that was `written` before this change of its key.
    fn replaced_by(&self, change: Position, written: Position) -> Result<Version, StateError> {
        self.replaced.by(change).map_or_else(|| Ok(self.load(written)?.1), Ok)
    }

    /// The rows of the changes from `start` to before `end`: all of them, or `only` some.
    fn change_rows<'a>(
        &'a self,
        start: Position,
        end: Position,
        only: Option<&'a [Position]>,
    ) -> ChangeRows<'a> {
        let Some(positions) = only else {
            return Box::new(self.snapshot.range(&row_key::change(start), &row_key::change(end)).map(
                |row| {
                    let (key, row) = row?;
                    Ok((row_key::decode_position(&key)?, row))
                },
            ));
        };
        Box::new(positions.iter().filter(move |at| (start..end).contains(at)).map(|at| {
            let row = self.snapshot.get(&row_key::change(*at))?;
            Ok((*at, row.ok_or(StateError::Inconsistent("a marked change is missing"))?))
        }))
    }
}
