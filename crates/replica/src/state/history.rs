//! Finds the servers whose applied entries contradict this server's, which a rolled-back disk can cause.
//!
//! **Invariant:** once two servers know that their histories contradict each other, they ignore each other's messages.
//!
//! For example, server 1 has applied entry 90 in term 2. Server 2 reports that term 3 began at entry 41, so it lacks
//! the entries 41 to 90 of server 1. If server 2 leads the cluster, server 1 *withdraws*: it stops serving and keeps
//! its data.
//!
//! Consensus notices a contradiction only in entries that both logs still have. So servers also send each other their
//! [`TermHistory`]: when they connect, when a term begins, and with each offer of a snapshot.

use std::collections::BTreeMap;

use raftmap_raft::{LogIndex, LogPosition, NodeId};
use raftmap_state::TermHistory;

/// The terms of the entries that a server has applied, and the last of these entries.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History {
    pub terms: TermHistory,
    pub last: LogPosition,
}

/// Why a server has withdrawn from its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the log of server {with} contradicts entries that this server has committed (up to {committed}), probably because a \
     disk was rolled back; this server serves nothing and keeps its data, which may have writes that the cluster has \
     lost: stop it and save them with `raftmap recover` (docs/copies.md, \"After a rollback\")"
)]
pub struct HistoryConflict {
    /// The leader, or the source of a snapshot.
    pub with: NodeId,
    /// The last entry that this server has committed.
    pub committed: LogIndex,
}

/// What this server knows to be committed.
pub(crate) struct Committed {
    pub(crate) applied: History,
    /// The last committed entry, which this server may not have applied yet.
    pub(crate) last: LogPosition,
}

impl Committed {
    /// Whether one server has an entry that the other can never have, or two leaders began the same term.
    fn contradicts(&self, other: &History) -> bool {
        let History { terms, last: applied } = &self.applied;
        other.terms.excludes(other.last, self.last)
            || other.terms.excludes(other.last, *applied)
            || terms.excludes(*applied, other.last)
            || terms.differs_within_a_term(&other.terms)
    }
}

/// The latest history of each connected server, and whether it contradicts this server's.
#[derive(Debug, Default)]
pub(crate) struct Histories(BTreeMap<NodeId, (History, bool)>);

impl Histories {
    pub(crate) fn set(&mut self, peer: NodeId, history: History) {
        self.0.entry(peer).or_default().0 = history;
    }

    pub(crate) fn forget(&mut self, peer: NodeId) {
        self.0.remove(&peer);
    }

    pub(crate) fn contradicts(&self, peer: NodeId) -> bool {
        self.0.get(&peer).is_some_and(|(_, contradicts)| *contradicts)
    }

    pub(crate) fn agrees(&self, peer: NodeId) -> bool {
        self.0.get(&peer).is_some_and(|(_, contradicts)| !contradicts)
    }

    /// Compares all histories with `own`, and returns the servers that contradict it for the first time.
    pub(crate) fn compare(&mut self, own: &Committed) -> Vec<NodeId> {
        let mut found = Vec::new();
        for (peer, (history, contradicts)) in &mut self.0 {
            if !*contradicts && own.contradicts(history) {
                *contradicts = true;
                found.push(*peer);
            }
        }
        found
    }
}
