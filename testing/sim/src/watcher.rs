//! Clients that watch the map. Each maintains a copy of the map from the changes it receives. Whenever it has received
//! all changes up to a revision, the copy must equal a scan at that revision. The scan runs on the watcher's own state
//! machine, which applies the committed entries.

use std::collections::BTreeMap;

use bytes::Bytes;
use raftmap_raft::{Entry, GroupId, LogIndex, NodeId};
use raftmap_state::{
    ChangeCause, KeyRange, MapChange, MapName, MemoryEngine, Moment, Record, Scan, StateMachine, Watch,
    WatchFrom, WatchPage, Watcher as Cursor,
};

use crate::oracle::{Checked, Violation, broken};

/// Enough to keep all changes between two requests of a watcher.
const CHANGES_BYTES: usize = 64 << 20;

pub(crate) struct Watcher {
    ranges: Vec<KeyRange>,
    pub(crate) server: NodeId,
    /// The watch at the server, with the server's incarnation (its number of starts) when the watch started.
    pub(crate) cursor: Option<(u64, Cursor)>,
    mirror: BTreeMap<Bytes, Record>,
    /// Changes since the watcher last had everything up to a revision.
    pending: Vec<MapChange>,
    /// Whether the copy must be cleared before `pending` is applied.
    resets: bool,
    pub(crate) through: LogIndex,
    /// The last moment at which the copy was compared.
    compared: Option<Moment>,
    /// Where to resume, if the last page ended within a revision or within the current records.
    next: Option<Bytes>,
    /// Applies the committed entries, for the scans that the copy is compared with.
    reference: StateMachine<MemoryEngine>,
}

impl Watcher {
    pub(crate) fn all() -> Vec<Self> {
        let range =
            |start: &'static str, end: &'static str| KeyRange { start: start.into(), end: end.into() };
        // One watcher of all keys, and one of two ranges.
        [vec![], vec![range("k1", "k2"), range("expires", "k03")]].map(Self::new).into()
    }

    fn new(ranges: Vec<KeyRange>) -> Self {
        let mut reference = StateMachine::open(MemoryEngine::new(), GroupId::DEFAULT).expect("it is new");
        reference.keep_changes(CHANGES_BYTES);
        Self {
            ranges,
            server: NodeId(1),
            cursor: None,
            mirror: BTreeMap::new(),
            pending: Vec::new(),
            resets: false,
            through: LogIndex(0),
            compared: None,
            next: None,
            reference,
        }
    }

    /// Starts a watch at the server, or resumes there.
    pub(crate) fn connect(&mut self, incarnation: u64) -> &mut (u64, Cursor) {
        let from = match (&self.next, self.through) {
            (Some(next), _) => WatchFrom::Place(next.clone()),
            (None, LogIndex(0)) => WatchFrom::Records,
            (None, through) => WatchFrom::After(through),
        };
        let cursor = self.cursor(from).expect("a server gave the position");
        self.cursor.insert((incarnation, cursor))
    }

    fn cursor(&self, from: WatchFrom) -> Option<Cursor> {
        Cursor::new(Watch { ranges: self.ranges.clone(), messages: true, from, ..Watch::default() })
    }

    /// Handles a response of the server.
    pub(crate) fn take(&mut self, page: WatchPage, committed: &[Entry]) -> Checked {
        if page.reset {
            self.pending.clear();
            self.resets = true;
        }
        self.pending.extend(page.changes);
        self.next = page.next;
        match page.through {
            Some(index) => self.check_at(Moment { index, expired_ms: page.expired_ms }, committed),
            None => Ok(()),
        }
    }

    /// Compares the copy with a scan, once the server has sent all changes up to `moment`.
    pub(crate) fn check_at(&mut self, moment: Moment, committed: &[Entry]) -> Checked {
        if moment.index < self.through {
            return broken!("a watch went back from {} to {}", self.through, moment.index);
        }
        // Without changes, the comparison would have the same result again.
        if self.compared == Some(moment) && self.pending.is_empty() && !self.resets {
            return Ok(());
        }
        self.compared = Some(moment);
        let is_published = |change: &MapChange| change.cause == ChangeCause::Published;
        let (messages, changes): (Vec<_>, Vec<_>) = self.pending.drain(..).partition(is_published);
        let has_missed_messages = std::mem::take(&mut self.resets);
        if has_missed_messages {
            self.mirror.clear();
        }
        for MapChange { record, .. } in changes {
            match record.revision {
                LogIndex(0) => drop(self.mirror.remove(&record.key)),
                _ => drop(self.mirror.insert(record.key.clone(), record)),
            }
        }
        self.mirror.retain(|_, record| record.expires_at_ms.is_none_or(|at| at.get() > moment.expired_ms));
        let before = std::mem::replace(&mut self.through, moment.index);
        let [from, to] = [self.reference.applied().index, moment.index]
            .map(|index| usize::try_from(index.0).expect("logs fit into memory"));
        let failed = |error| Violation(format!("the state machine of a watcher fails: {error}"));
        self.reference.apply(&committed[from..to]).map_err(failed)?;
        let reader = self.reference.reader();
        if !has_missed_messages {
            let mut cursor = self.cursor(WatchFrom::After(before)).expect("that is no position");
            let all = cursor.next(&reader, u64::MAX).map_err(failed)?.unwrap_or_default().changes;
            if !messages.iter().eq(all.iter().filter(|change| is_published(change))) {
                return broken!(
                    "a watcher received {messages:?} from {before} to {}, not {all:?}",
                    moment.index
                );
            }
        }
        let mut cursor = reader.scan_map(&MapName::default(), &Scan::default()).map_err(failed)?;
        let scanned = cursor.next_page(u64::MAX).map_err(failed)?.records;
        let is_watched = |record: &&Record| {
            self.ranges.is_empty() || self.ranges.iter().any(|range| range.contains(&record.key))
        };
        if !self.mirror.values().eq(scanned.iter().filter(is_watched)) {
            return broken!(
                "a watcher of {:?} has {:?} at {}, but a scan gives {scanned:?}",
                self.ranges,
                self.mirror.values().collect::<Vec<_>>(),
                moment.index
            );
        }
        Ok(())
    }
}
