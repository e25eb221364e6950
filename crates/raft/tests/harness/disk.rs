//! The disk of a node: an ordered stream of writes, of which a prefix is synced. A crash loses unsynced writes, and
//! damage loses synced ones. The hard state is stored separately and is never lost.

use std::collections::VecDeque;

use raftmap_raft::{
    Base, Entry, HardState, LogIndex, LogPosition, Membership, NodeId, Payload, Restored, StateId, TermRun,
    Write, WriteId,
};

#[derive(Debug, Default)]
pub(crate) struct Disk {
    hard_state: HardState,
    /// The synced records of the log, in order. Damage removes records from the end, so entries that a lost record
    /// had truncated may reappear.
    records: Vec<Record>,
    /// The log that results from the records.
    log: Content,
    unsynced: VecDeque<Write>,
}

/// The base of the log, and the entries after it.
#[derive(Debug, Default)]
struct Content {
    base: Option<Base>,
    entries: Vec<Entry>,
}

#[derive(Debug)]
struct Record {
    truncate_to: Option<LogIndex>,
    base: Option<Base>,
    entries: Vec<Entry>,
}

impl Disk {
    pub(crate) fn write(&mut self, write: Write) {
        self.unsynced.push_back(write);
    }

    pub(crate) fn unsynced(&self) -> usize {
        self.unsynced.len()
    }

    /// Syncs the first `count` pending writes, and returns the ID of the last one.
    pub(crate) fn sync(&mut self, count: usize) -> Option<WriteId> {
        let mut last = None;
        for write in self.unsynced.drain(..count.min(self.unsynced.len())).collect::<Vec<_>>() {
            let Write { id, hard_state, truncate_to, base, entries } = write;
            self.hard_state = hard_state.unwrap_or(self.hard_state);
            if truncate_to.is_some() || base.is_some() || !entries.is_empty() {
                self.record(Record { truncate_to, base: base.map(|base| *base), entries });
            }
            last = Some(id);
        }
        last
    }

    fn record(&mut self, record: Record) {
        self.log.replay(&record);
        assert!(
            self.last().term <= self.hard_state.term,
            "an entry is durable before its term (scenario 11)"
        );
        self.records.push(record);
    }

    /// Power failure. The first `kept` pending writes were nevertheless written.
    pub(crate) fn crash(&mut self, kept: usize) {
        self.sync(kept);
        self.unsynced.clear();
    }

    /// Loses the record with the entry at `index` and all later ones. If the node notices, the damaged flag is
    /// durable before anything is removed. The latest base record survives.
    pub(crate) fn damage(&mut self, index: LogIndex, noticed: bool) {
        let holds = |record: &Record| record.entries.iter().any(|entry| entry.index == index);
        let Some(lost) = self.records.iter().rposition(holds).filter(|_| index > self.base().index) else {
            return;
        };
        self.hard_state.damaged |= noticed;
        let base = self.records.drain(lost..).filter_map(|record| record.base).next_back();
        let base = base.map(|base| Record { truncate_to: None, base: Some(base), entries: Vec::new() });
        self.records.extend(base);
        self.log = Content::default();
        for record in &self.records {
            self.log.replay(record);
        }
    }

    pub(crate) fn hard_state(&self) -> HardState {
        self.hard_state
    }

    pub(crate) fn last(&self) -> LogPosition {
        self.log.entries.last().map_or(self.base(), Entry::position)
    }

    /// The last compacted entry.
    pub(crate) fn base(&self) -> LogPosition {
        self.log.base.as_ref().map(|base| base.position).unwrap_or_default()
    }

    /// The state machine that the log records, and the last entry that it must have.
    pub(crate) fn state(&self) -> (StateId, LogIndex) {
        self.log.base.as_ref().map(|base| (base.state, base.durable)).unwrap_or_default()
    }

    /// Whether the log has the entry at `position`, or had it before it was compacted.
    pub(crate) fn holds(&self, position: LogPosition) -> bool {
        let base = self.base();
        position.index < base.index
            || position == base
            || self.at(position.index).is_some_and(|entry| entry.term == position.term)
    }

    fn at(&self, index: LogIndex) -> Option<&Entry> {
        self.log.at(index)
    }

    /// Reads synced entries for an `Action::Fetch`: those of the range that still exist.
    pub(crate) fn read(&self, from: LogIndex, to: LogIndex, max_bytes: usize) -> Vec<Entry> {
        let mut bytes = 0;
        let mut read = Vec::new();
        for index in from.0..=to.0 {
            let Some(entry) = self.at(LogIndex(index)) else { break };
            bytes += entry.size_bytes();
            if !read.is_empty() && bytes > max_bytes {
                break;
            }
            read.push(entry.clone());
        }
        read
    }

    /// The data from which a node starts.
    pub(crate) fn restored(&self, applied: LogIndex, voters: impl IntoIterator<Item = NodeId>) -> Restored {
        let mut terms: Vec<TermRun> = Vec::new();
        for entry in &self.log.entries {
            if terms.last().is_none_or(|run| run.term != entry.term) {
                terms.push(TermRun { first: entry.index, term: entry.term });
            }
        }
        let base = self.log.base.as_ref();
        let membership = base.map_or_else(|| Membership::of_voters(voters), |base| base.membership.clone());
        Restored {
            hard_state: self.hard_state,
            base: self.base(),
            terms,
            last: self.last().index,
            state: self.state().0,
            applied,
            state_invalid: base.is_some_and(Base::is_state_invalid),
            memberships: std::iter::once((self.base().index, membership)).chain(self.memberships()).collect(),
        }
    }

    fn memberships(&self) -> impl Iterator<Item = (LogIndex, Membership)> {
        self.log.entries.iter().filter_map(|entry| match &entry.payload {
            Payload::Membership(membership) => Some((entry.index, Membership::clone(membership))),
            _ => None,
        })
    }

    /// The synced entries.
    pub(crate) fn entries(&self) -> &[Entry] {
        &self.log.entries
    }
}

impl Content {
    fn base_index(&self) -> LogIndex {
        self.base.as_ref().map_or(LogIndex(0), |base| base.position.index)
    }

    fn at(&self, index: LogIndex) -> Option<&Entry> {
        let offset = index.0.checked_sub(self.base_index().0 + 1)?;
        self.entries.get(usize::try_from(offset).unwrap())
    }

    fn replay(&mut self, record: &Record) {
        let Record { truncate_to, base, entries } = record;
        if let Some(to) = truncate_to {
            assert!(*to >= self.base_index(), "truncation before the base of the log");
            self.entries.retain(|entry| entry.index <= *to);
        }
        if let Some(base) = base {
            assert!(base.position.index >= self.base_index(), "the base of the log moves backwards");
            let old_base = self.base.as_ref().map(|base| base.position).unwrap_or_default();
            let kept = old_base == base.position
                || self.at(base.position.index).is_some_and(|entry| entry.term == base.position.term);
            self.entries.retain(|entry| kept && entry.index > base.position.index);
            self.base = Some(base.clone());
        }
        for entry in entries {
            let last = self.entries.last().map_or(self.base_index(), |last| last.index);
            assert_eq!(entry.index, last.next(), "a gap in the log on disk");
            self.entries.push(entry.clone());
        }
    }
}
