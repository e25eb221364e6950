//! The invariants of consensus, and what they must remember of the past. docs/raft.md explains them.

use std::collections::BTreeSet;

use raftmap_raft::{Entry, Membership, NodeId, Term};

use super::server::{Output, Server};
use crate::search::Violation;

#[derive(Clone, Default, Hash)]
pub(super) struct History {
    /// The terms that have had a leader.
    led: BTreeSet<Term>,
    /// Each committed entry, after the term in which it was committed.
    pub(super) committed: Vec<(Term, Entry)>,
}

impl History {
    /// Checks a step of a server against the past. Returns the new history, if it changes.
    pub(super) fn after(&self, output: &Output) -> Result<Option<Self>, Violation> {
        if let Some(term) = output.elected.filter(|term| self.led.contains(term)) {
            return Err(format!("two leaders: term {term} has had one already"));
        }
        if let Some((committed, index)) = output.reads.iter().find(|(committed, index)| index < committed) {
            return Err(format!(
                "stale read: it sees index {index}, but began after the commit of {committed}"
            ));
        }
        let (term, entries) =
            output.committed.as_ref().map_or((Term(0), &[][..]), |(term, entries)| (*term, entries));
        if let Some(((_, earlier), entry)) = self.committed.iter().zip(entries).find(|((_, a), b)| a != *b) {
            return Err(format!("changed entry: {} is committed, and then {}", name(earlier), name(entry)));
        }
        let added = entries.get(self.committed.len()..).unwrap_or_default();
        if output.elected.is_none() && added.is_empty() {
            return Ok(None);
        }
        let mut next = self.clone();
        next.led.extend(output.elected);
        next.committed.extend(added.iter().map(|entry| (term, entry.clone())));
        Ok(Some(next))
    }

    /// Checks that no leader lacks an entry that was committed up to its term, and that no future leader can.
    pub(super) fn check<'a>(
        &self,
        servers: impl Iterator<Item = &'a Server> + Clone,
        founders: &Membership,
    ) -> Result<(), Violation> {
        for Server { raft, .. } in servers.clone().filter(|server| server.raft.is_leader()) {
            let due = self.committed.iter().rfind(|(term, _)| *term <= raft.term());
            if let Some((_, entry)) = due.filter(|(_, entry)| raft.term_at(entry.index) != Some(entry.term)) {
                return Err(format!(
                    "lost entry: n{} leads without the committed {}",
                    raft.id(),
                    name(entry)
                ));
            }
        }
        // If all servers lost power now, their disks would decide an election. This check saves the search those steps.
        let Some((_, entry)) = self.committed.last() else { return Ok(()) };
        let intact = servers.filter(|server| !server.disk.hard_state.damaged);
        for Server { raft, disk, .. } in intact.clone().filter(|server| !server.disk.has(entry.position())) {
            let would_vote =
                |id: NodeId| intact.clone().any(|it| it.raft.id() == id && it.disk.last() <= disk.last());
            if disk.memberships().last().map_or(founders, |(_, it)| it).is_quorum(would_vote) {
                return Err(format!(
                    "lost entry: n{} can be elected without the committed {}",
                    raft.id(),
                    name(entry)
                ));
            }
        }
        Ok(())
    }
}

/// The index and the term, as in the golden scripts.
fn name(entry: &Entry) -> String {
    format!("{}@{}", entry.index, entry.term)
}
