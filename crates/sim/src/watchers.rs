//! Clients that watch the map. Each maintains a copy of the map from the changes it receives. Whenever it has received
//! all changes up to a revision, the copy must equal a scan at that revision. The scan runs on the watcher's own state
//! machine, which applies the committed entries.

use std::collections::BTreeMap;

use bytes::Bytes;
use fastrand::Rng;
use raftmap_raft::{Entry, GroupId, LogIndex, NodeId};
use raftmap_state::{
    ChangeCause, KeyRange, MapChange, MemoryEngine, Moment, Record, Scan, StateMachine, Watch, WatchFrom,
    WatchPage, Watcher as Cursor,
};

use crate::events::SimEvent;
use crate::oracle::{Checked, Violation, broken};
use crate::plan::Spread;
use crate::time::Time;
use crate::world::World;

/// Enough to keep all changes between two requests of a watcher.
const CHANGES_BYTES: usize = 64 << 20;

/// The time between two requests of a watcher, which may be paused.
const REQUEST_INTERVAL: Spread = Spread(Time::ms(1), Time::ms(300));

pub(crate) struct Watcher {
    ranges: Vec<KeyRange>,
    server: NodeId,
    /// The watch at the server, with the server's life (its number of starts) when the watch started.
    cursor: Option<(u64, Cursor)>,
    mirror: BTreeMap<Bytes, Record>,
    /// Changes since the watcher last had everything up to a revision.
    pending: Vec<MapChange>,
    /// Whether the copy must be cleared before `pending` is applied.
    resets: bool,
    through: LogIndex,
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
    fn connect(&mut self, life: u64) -> &mut (u64, Cursor) {
        let from = match (&self.next, self.through) {
            (Some(next), _) => WatchFrom::Place(next.clone()),
            (None, LogIndex(0)) => WatchFrom::Entries,
            (None, through) => WatchFrom::After(through),
        };
        let cursor = self.cursor(from).expect("a server gave the place");
        self.cursor.insert((life, cursor))
    }

    fn cursor(&self, from: WatchFrom) -> Option<Cursor> {
        Cursor::new(Watch { ranges: self.ranges.clone(), messages: true, from, ..Watch::default() })
    }

    /// Handles a response of the server.
    fn take(&mut self, page: WatchPage, committed: &[Entry]) -> Checked {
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
    fn check_at(&mut self, moment: Moment, committed: &[Entry]) -> Checked {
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
            let mut cursor = self.cursor(WatchFrom::After(before)).expect("that is no place");
            let all = cursor.next(&reader, u64::MAX).map_err(failed)?.unwrap_or_default().changes;
            if !messages.iter().eq(all.iter().filter(|change| is_published(change))) {
                return broken!(
                    "a watcher received {messages:?} from {before} to {}, not {all:?}",
                    moment.index
                );
            }
        }
        let mut cursor = reader.scan(&Scan::default()).map_err(failed)?;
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

impl World {
    /// Lets a watcher request the next changes.
    pub(crate) fn watch(&mut self, nth: usize) -> Checked {
        let mut rng = self.watchers_rng.fork();
        self.schedule(REQUEST_INTERVAL.draw(&mut rng), SimEvent::Watch(nth));
        let bytes_max = [1, rng.u64(300..3_000)][rng.usize(..2)];
        self.request_changes(nth, bytes_max, &mut rng).map(drop)
    }

    /// Checks that every watcher can receive all changes at the end of a run.
    pub(crate) fn check_watchers(&mut self) -> Checked {
        let mut rng = self.watchers_rng.fork();
        // Some faults last longer than the run, and the other servers may all have had a wrong state.
        self.servers.values_mut().for_each(|server| server.clients_cut = 0);
        for nth in 0..self.watchers.len() {
            // Removed servers do not respond, but all others do by now.
            for _ in 0..10_000 {
                if self.request_changes(nth, u64::MAX, &mut rng)?
                    && self.watchers[nth].through.0 == self.committed.len() as u64
                {
                    break;
                }
            }
            let through = self.watchers[nth].through;
            if through.0 != self.committed.len() as u64 {
                return broken!("watcher {nth} is at {through}, and the end is {}", self.committed.len());
            }
        }
        Ok(())
    }

    /// Requests changes from the watcher's server, or selects another server. Returns whether the watcher has
    /// everything that the server has.
    fn request_changes(&mut self, nth: usize, bytes_max: u64, rng: &mut Rng) -> Result<bool, Violation> {
        let watcher = &mut self.watchers[nth];
        let server = &self.servers[&watcher.server];
        let may_respond = !server.paused && server.clients_cut == 0 && !self.budget.is_state_wrong(server.id);
        let running = server
            .running
            .as_ref()
            .filter(|running| may_respond && running.serves.reads && !running.had_wrong_state);
        let connected = match (running, &mut watcher.cursor) {
            (Some(running), Some(connected)) if connected.0 == server.life => Some((running, connected)),
            (Some(running), _) => Some((running, watcher.connect(server.life))),
            _ => None,
        };
        // A server must have applied everything that the watcher has seen.
        let received = match connected {
            Some((running, (_, cursor)))
                if running.state.changed_keys().moment().index >= cursor.awaits() =>
            {
                let page = cursor.next(&running.state, bytes_max);
                let page = page.map_err(|error| Violation(format!("cannot watch: {error}")))?;
                Some((page, cursor.through()))
            }
            _ => None,
        };
        let is_lost = rng.u32(..12) == 0;
        let Some((page, through)) = received.filter(|_| !is_lost) else {
            watcher.cursor = None;
            watcher.server = NodeId(rng.u64(1..=self.plan.nodes));
            return Ok(false);
        };
        self.trace.hash_event(
            self.now,
            "watch",
            &[nth as u64, watcher.server.0, through.map_or(0, |at| at.index.0)],
        );
        match (page, through) {
            (Some(page), _) => watcher.take(page, &self.committed)?,
            (None, Some(moment)) => watcher.check_at(moment, &self.committed)?,
            (None, None) => {
                return broken!(
                    "watcher {nth} receives neither changes nor the information that it has everything"
                );
            }
        }
        Ok(through.is_some())
    }
}
