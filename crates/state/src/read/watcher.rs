//! Watchers: which changes to send next.

use std::ops::ControlFlow::{self, Break, Continue};
use std::sync::Arc;

use bytes::Bytes;
use raftmap_raft::LogIndex;

use super::reader::Reader;
use crate::engine::Engine;
use crate::error::StateError;
use crate::internal::{EVENTS_KEY, is_import_key, is_timer};
use crate::model::key_change::ChangeKind;
use crate::model::key_range::{KeyRange, contains, merged};
use crate::model::map_name::MapName;
use crate::model::request::{Scan, Watch, WatchFrom};
use crate::validate::{InvalidRequest, RequestLimits};
use crate::watch::changes::{Change, ChangeLog, Ended, Moment, map_prefix};
use crate::watch::page::{Draft, WatchPage};
use crate::watch::position::{self, Position, Sent};
use crate::watch::watched::Registration;

/// The state of one watch. It can continue on another state machine of the same log, for example after a snapshot was
/// installed.
#[derive(Clone, Debug)]
pub struct Watcher {
    map: MapName,
    /// Sorted, without overlaps. Shared, so that clones are cheap.
    ranges: Arc<[KeyRange]>,
    keys_only: bool,
    messages: bool,
    /// Which current records were sent.
    sent: Sent,
    /// The position in the change log up to which changes were sent.
    position: Position,
    /// The last log index seen, and the time up to which keys had expired there.
    at: Moment,
    /// Whether the next page tells the client to discard what it has.
    resets: bool,
    registration: Option<Arc<Registration>>,
}

impl RequestLimits {
    /// Checks a watch and creates its watcher. Empty ranges are valid.
    ///
    /// # Errors
    /// The first violation.
    pub fn check_watch(&self, watch: Watch) -> Result<Watcher, InvalidRequest> {
        self.check_watch_sizes(&watch)?;
        Watcher::new(watch).ok_or(InvalidRequest::Number {
            field: "from",
            reason: "must be `next` of an earlier response, as it came",
        })
    }
}

impl Watcher {
    /// Returns `None` if [`WatchFrom::Place`] is invalid.
    pub fn new(watch: Watch) -> Option<Self> {
        let (sent, position) = match watch.from {
            WatchFrom::Records => (Sent::Below(Bytes::new()), Position::default()),
            WatchFrom::After(index) => (Sent::All, Position { index, part: 0 }),
            WatchFrom::Place(bytes) => position::decode(bytes)?,
        };
        let resets = sent == Sent::Below(Bytes::new());
        let Watch { keys_only, messages, .. } = watch;
        let (ranges, at) = (merged(watch.ranges).into(), Moment::default());
        Some(Self {
            map: MapName::default(),
            ranges,
            keys_only,
            messages,
            sent,
            position,
            at,
            resets,
            registration: None,
        })
    }

    /// Watches `map` instead of the default map.
    #[must_use]
    pub fn in_map(self, map: MapName) -> Self {
        Self { map, registration: None, ..self }
    }

    /// The watched ranges, in a form that distinguishes maps, for [`crate::ChangedKeys::since`].
    pub fn qualified_ranges(&self) -> Vec<KeyRange> {
        if self.map.is_default() {
            return self.ranges.to_vec();
        }
        let within =
            |key: &Bytes| map_prefix(&self.map).chain([&key[..]]).collect::<Vec<_>>().concat().into();
        let map_end: Bytes = [self.map.as_bytes(), &[1]].concat().into();
        let qualified = |KeyRange { start, end }: &KeyRange| KeyRange {
            start: within(start),
            end: if end.is_empty() { map_end.clone() } else { within(end) },
        };
        self.ranges.iter().map(qualified).collect()
    }

    /// The log index that a server must have applied before the watch can continue there.
    pub fn min_applied_index(&self) -> LogIndex {
        if self.position.part > 0 { self.position.index.next() } else { self.position.index }
    }

    /// Whether the next page contains current records. Reading them from the engine may block.
    pub fn reads_records(&self) -> bool {
        self.sent != Sent::All
    }

    /// The moment up to which everything has been sent; `None` in the middle of records or of a log entry.
    pub fn sent_through(&self) -> Option<Moment> {
        let is_complete = self.sent == Sent::All && self.position.part == 0;
        is_complete.then_some(Moment { index: self.position.index, expired_ms: self.at.expired_ms })
    }

    /// The watched map.
    pub fn map(&self) -> &MapName {
        &self.map
    }

    /// Skips to `moment` [of its map](crate::ChangedKeys::moment_in). The caller knows that none of the watched keys has
    /// changed up to there.
    pub fn skip_to(&mut self, moment: Moment) {
        if self.sent_through().is_some_and(|through| through.index <= moment.index) {
            self.position = Position { index: moment.index, part: 0 };
            self.update_time(moment);
        }
    }

    /// Advances `self.at`. It takes the maximum of each field, because `expired_ms` is 0 in moments where it is
    /// unknown.
    fn update_time(&mut self, Moment { index, expired_ms }: Moment) {
        self.at = Moment { index: self.at.index.max(index), expired_ms: self.at.expired_ms.max(expired_ms) };
    }

    /// Returns the next page, of about `bytes_max` bytes as counted in [`crate::limits`], but with at least one change.
    /// `None`: there are no new changes.
    ///
    /// # Errors
    /// If the engine fails; the node must stop.
    pub fn next<E: Engine>(
        &mut self,
        reader: &Reader<E>,
        bytes_max: u64,
    ) -> Result<Option<WatchPage>, StateError> {
        let Some((mut draft, mut is_complete)) = self.draft(reader, bytes_max)? else { return Ok(None) };
        if is_complete && !draft.unread.is_empty() {
            is_complete = reader.read_values_of(&self.map, &mut draft.changes, &draft.unread)?;
        }
        Ok(Some(self.finish(reader.changes(), draft, is_complete)))
    }

    /// Like [`Self::next`], unless that would read from the engine. Then it returns `None` and does not advance.
    pub fn next_without_disk<E: Engine>(
        &mut self,
        reader: &Reader<E>,
        bytes_max: u64,
    ) -> Option<Result<Option<WatchPage>, StateError>> {
        if self.reads_records() {
            return None;
        }
        let before = (self.position, self.at);
        match self.draft(reader, bytes_max) {
            Ok(Some((draft, true))) if !draft.unread.is_empty() => {
                (self.position, self.at) = before;
                None
            }
            Ok(next) => {
                Some(Ok(next.map(|(draft, is_complete)| self.finish(reader.changes(), draft, is_complete))))
            }
            Err(error) => Some(Err(error)),
        }
    }

    /// The content of the next page, and whether no changes are missing.
    fn draft<E: Engine>(
        &mut self,
        reader: &Reader<E>,
        bytes_max: u64,
    ) -> Result<Option<(Draft, bool)>, StateError> {
        let log = reader.changes();
        let is_registered = self.registration.as_ref().is_some_and(|it| log.watched().has(it));
        if !is_registered && !self.keys_only && !self.ranges.is_empty() {
            self.registration = Some(log.watched().register(&self.map, &self.ranges));
        }
        let mut draft = Draft::new(self.keys_only, bytes_max);
        let is_complete = if self.reads_records() {
            self.send_records(reader, &mut draft)?
        } else {
            let added = self.add_changes(log, log.applied(), &mut draft)?;
            self.drop_partial_entry(&mut draft);
            if added.is_some() && draft.changes.is_empty() {
                return Ok(None);
            }
            added.is_some()
        };
        Ok(Some((draft, is_complete)))
    }

    fn finish(&mut self, log: &ChangeLog, mut draft: Draft, is_complete: bool) -> WatchPage {
        if !is_complete {
            // Changes are missing, so the next pages send all records. Return an empty page now: reading records may
            // block, so the caller must first see that `reads_records` is true.
            draft = draft.to_empty();
            draft.expired_ms = log.moment_in(&self.map, log.applied()).expired_ms;
            // Keep the index: a server that has not applied it would return older records. Reset `expired_ms`: the time
            // offset may have changed.
            (self.sent, self.position.part, self.resets) = (Sent::Below(Bytes::new()), 0, true);
            self.at = Moment::default();
        }
        self.page(draft)
    }

    fn page(&mut self, draft: Draft) -> WatchPage {
        let through = self.sent_through();
        let expired_ms = self.at.expired_ms;
        WatchPage {
            reset: std::mem::take(&mut self.resets),
            // A page that ends within a log entry has the `expired_ms` of that entry.
            expired_ms: if through.is_some() { expired_ms } else { expired_ms.max(draft.expired_ms) },
            changes: draft.changes,
            through: through.map(|moment| moment.index),
            next: through.is_none().then(|| position::encode(&self.sent, self.position)),
        }
    }

    /// Adds changes up to `to` for keys whose records were sent. Stops when the page is full.
    /// `None`: some changes are missing.
    fn add_changes(
        &mut self,
        log: &ChangeLog,
        to: Moment,
        draft: &mut Draft,
    ) -> Result<Option<Ended>, StateError> {
        let (mut failed, mut was_dropped) = (None, false);
        loop {
            let progress = log.read(self.position, to, |change| {
                was_dropped = change.kind == ChangeKind::MapDropped && change.key_in(&self.map).is_some();
                if was_dropped {
                    return false;
                }
                !self.wants(change)
                    || draft.push_change(change).unwrap_or_else(|error| {
                        failed = Some(error);
                        false
                    })
            });
            if let Some(error) = failed {
                return Err(error.into());
            }
            // The records of a dropped map are gone without a change for each.
            let Some(progress) = progress.filter(|_| !was_dropped) else { return Ok(None) };
            self.position = progress.position;
            self.update_time(log.moment_in(&self.map, progress.at));
            if progress.ended != Ended::LimitReached {
                return Ok(Some(progress.ended));
            }
        }
    }

    /// Whether to send a change: the client must have the record of this key, or know that it is absent. Messages need
    /// no record.
    fn wants(&self, change: &Change) -> bool {
        let Some(key) = change.key_in(&self.map) else { return false };
        let is_wanted = match (change.kind, &self.sent) {
            (ChangeKind::Published, _) => self.messages && key != EVENTS_KEY,
            _ if is_timer(key) || is_import_key(key) => false,
            (_, Sent::Below(end)) => key < &end[..],
            (_, Sent::All) => true,
        };
        is_wanted && contains(&self.ranges, key)
    }

    /// Makes the page end with a complete log entry. Only an entry that does not fit in a page is split.
    fn drop_partial_entry(&mut self, draft: &mut Draft) {
        if self.position.part == 0 {
            return;
        }
        let of_whole_entries = draft.changes.partition_point(|change| change.revision <= self.position.index);
        if of_whole_entries > 0 {
            draft.changes.truncate(of_whole_entries);
            draft.unread.retain(|nth| *nth < of_whole_entries);
            self.position = Position { index: self.at.index, part: 0 };
        }
    }

    /// Adds current records, and changes to those that were sent before. `false`: some of these changes are missing.
    fn send_records<E: Engine>(&mut self, reader: &Reader<E>, draft: &mut Draft) -> Result<bool, StateError> {
        let log = reader.changes();
        while let Some(range) = self.next_range() {
            let has_sent_nothing = self.has_sent_nothing();
            if !has_sent_nothing && let Break(is_complete) = self.catch_up(log, log.applied(), draft)? {
                return Ok(is_complete);
            }
            let KeyRange { start, end } = range;
            let scan = Scan { start, end: end.clone(), keys_only: self.keys_only, ..Scan::default() };
            let mut cursor = reader.scan_map(&self.map, &scan)?;
            let at = Moment::new(cursor.revision, cursor.expiry, cursor.offset);
            // Few entries were applied since the call above, but a single one can fill many pages.
            if !has_sent_nothing && let Break(is_complete) = self.catch_up(log, at, draft)? {
                return Ok(is_complete);
            }
            (self.position, self.at) = (Position { index: at.index, part: 0 }, at);
            let page = cursor.next_page(draft.bytes_left())?;
            self.sent = match page.records.last() {
                Some(last) if page.more => Sent::Below([&last.key[..], &[0]].concat().into()),
                _ if end.is_empty() => Sent::All,
                _ => Sent::Below(end),
            };
            draft.push_records(page.records);
            if page.more {
                return Ok(true);
            }
        }
        if self.has_sent_nothing() {
            // The ranges are empty, so there was nothing to read and everything has been sent.
            let at = log.moment_in(&self.map, log.applied());
            (self.position, self.at) = (Position { index: at.index, part: 0 }, at);
        }
        self.sent = Sent::All;
        Ok(true)
    }

    /// Adds the changes up to `to`. Breaks with `true` if the page is full, and with `false` if changes are missing.
    fn catch_up(
        &mut self,
        log: &ChangeLog,
        to: Moment,
        draft: &mut Draft,
    ) -> Result<ControlFlow<bool>, StateError> {
        Ok(match self.add_changes(log, to, draft)? {
            None => Break(false),
            Some(ended) if ended == Ended::Refused || draft.is_full() => Break(true),
            Some(_) => Continue(()),
        })
    }

    fn has_sent_nothing(&self) -> bool {
        matches!(&self.sent, Sent::Below(key) if key.is_empty())
    }

    /// The next range to read records from; `None`: all were sent.
    fn next_range(&self) -> Option<KeyRange> {
        let Sent::Below(below) = &self.sent else { return None };
        let next = self.ranges.iter().find(|range| range.ends_after(below))?;
        Some(KeyRange { start: next.start.clone().max(below.clone()), end: next.end.clone() })
    }
}
