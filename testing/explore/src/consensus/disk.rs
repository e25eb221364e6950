//! What a server has synced, and the ways to lose it.

use raftmap_raft::{Entry, HardState, LogIndex, LogPosition, Membership, Payload, Restored, TermRun, Write};

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Disk {
    pub(super) hard_state: HardState,
    pub(super) entries: Vec<Entry>,
    /// The entries before the last truncation. The log stores a truncation as a record, which damage can remove.
    pub(super) before_truncation: Option<Vec<Entry>>,
}

impl Disk {
    pub(super) fn write(&mut self, write: Write) {
        let Write { id: _, hard_state, truncate_to, base, entries } = write;
        assert!(base.is_none(), "the search does not compact logs");
        self.hard_state = hard_state.unwrap_or(self.hard_state);
        if let Some(to) = truncate_to {
            self.before_truncation = Some(self.entries.clone());
            self.entries.retain(|entry| entry.index <= to);
        }
        for entry in entries {
            assert!(entry.index == self.last().index.next(), "a gap in the log on disk");
            self.entries.push(entry);
        }
    }

    pub(super) fn last(&self) -> LogPosition {
        self.entries.last().map(Entry::position).unwrap_or_default()
    }

    pub(super) fn has(&self, position: LogPosition) -> bool {
        self.entries.iter().any(|entry| entry.position() == position)
    }

    pub(super) fn read(&self, from: LogIndex, to: LogIndex) -> impl Iterator<Item = &Entry> {
        self.entries.iter().filter(move |entry| (from..=to).contains(&entry.index))
    }

    pub(super) fn memberships(&self) -> impl Iterator<Item = (LogIndex, &Membership)> {
        self.entries.iter().filter_map(|entry| match &entry.payload {
            Payload::Membership(membership) => Some((entry.index, &**membership)),
            Payload::Noop | Payload::Command(_) => None,
        })
    }

    pub(super) fn restored(&self, founders: &Membership, applied: LogIndex) -> Restored {
        let runs = self.entries.chunk_by(|a, b| a.term == b.term);
        let memberships = std::iter::once((LogIndex(0), founders)).chain(self.memberships());
        Restored {
            hard_state: self.hard_state,
            terms: runs.map(|run| TermRun { first: run[0].index, term: run[0].term }).collect(),
            last: self.last().index,
            applied,
            memberships: memberships.map(|(index, membership)| (index, membership.clone())).collect(),
            ..Restored::default()
        }
    }
}
