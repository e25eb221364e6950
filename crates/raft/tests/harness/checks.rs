//! Checks the guarantees between nodes while they run (Raft paper, figure 3, and the guarantees for clients).

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use raftmap_raft::{
    Action, AppendResult, Body, Ctx, Entry, Event, LogIndex, LogPosition, Membership, Message, NodeId,
    Outcome, Payload, StateId, Term, Write,
};

use super::node::Node;

/// Everything seen so far.
#[derive(Debug, Default)]
pub(crate) struct Checks {
    leaders: BTreeMap<Term, NodeId>,
    /// Every entry that any node ever wrote, with the one before it.
    written: BTreeMap<LogPosition, (LogPosition, Payload)>,
    /// The committed entries, from index 1.
    committed: Vec<Committed>,
    /// The entries that any node has applied, from index 1.
    applied: Vec<Entry>,
    waiting: BTreeMap<Ctx, Request>,
    /// Commands that failed as not applied.
    refused: BTreeSet<Bytes>,
    /// The last index whose proposal was answered.
    acknowledged: LogIndex,
    /// Whether a disk lost entries without its node noticing.
    has_unnoticed_loss: bool,
    initial_membership: Membership,
}

#[derive(Clone, Copy, Debug)]
struct Committed {
    term: Term,
    /// The term of the leader that committed it.
    by: Term,
}

#[derive(Debug)]
enum Request {
    Proposal { node: NodeId, command: Bytes },
    Read { node: NodeId, not_before: LogIndex },
    Change { node: NodeId },
}

impl Checks {
    pub(crate) fn new(voters: impl IntoIterator<Item = NodeId>) -> Self {
        Self { initial_membership: Membership::of_voters(voters), ..Self::default() }
    }

    pub(crate) fn proposed(&mut self, node: NodeId, ctx: Ctx, command: Bytes) {
        self.waiting.insert(ctx, Request::Proposal { node, command });
    }

    pub(crate) fn change_began(&mut self, node: NodeId, ctx: Ctx) {
        self.waiting.insert(ctx, Request::Change { node });
    }

    pub(crate) fn read_began(&mut self, node: NodeId, ctx: Ctx) {
        self.waiting.insert(ctx, Request::Read { node, not_before: self.acknowledged });
    }

    /// The clients of a crashed node stop waiting.
    pub(crate) fn crashed(&mut self, node: NodeId) {
        self.waiting.retain(|_, request| match request {
            Request::Proposal { node: at, .. }
            | Request::Read { node: at, .. }
            | Request::Change { node: at } => *at != node,
        });
    }

    /// From now on, a follower may lack acknowledged entries without knowing.
    pub(crate) fn note_unnoticed_loss(&mut self) {
        self.has_unnoticed_loss = true;
    }

    /// The number of pending requests.
    pub(crate) fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// The highest commit index of all nodes.
    pub(crate) fn committed(&self) -> LogIndex {
        LogIndex(self.committed.len().try_into().unwrap())
    }

    /// Registers the entries with which a node starts.
    pub(crate) fn restored(&mut self, base: LogPosition, entries: &[Entry]) {
        let mut before = base;
        for entry in entries {
            self.check_log_matching(before, entry);
            before = entry.position();
        }
    }

    /// Checks an action that `node` is about to carry out.
    pub(crate) fn action(&mut self, node: &Node, action: &Action) {
        match action {
            Action::Write(write) => self.check_write(node, write),
            Action::Send { to, message } => check_promise_is_durable(node, *to, message),
            Action::Apply { entries, proposals } => self.check_apply(node, entries, proposals),
            Action::ReadReady { ctx, index } => self.check_read(*ctx, *index),
            Action::Failed { ctx, reason: _, outcome } => self.check_failure(*ctx, *outcome),
            Action::Event(Event::Leading { term, votes: _ }) => self.check_new_leader(node, *term),
            Action::Event(Event::AcknowledgedLost { by, acknowledged }) => {
                assert!(self.has_unnoticed_loss, "n{by} is wrongly reported to have lost {acknowledged}");
            }
            Action::Event(Event::Contradicted { by }) => {
                assert!(self.has_unnoticed_loss, "n{by} contradicts what n{} has committed", node.id);
            }
            Action::Install { state, position } => self.check_install(node, *state, *position),
            Action::Fetch { .. }
            | Action::FetchSnapshot { .. }
            | Action::Discard { .. }
            | Action::Event(_) => {}
        }
    }

    /// Log matching (section 5.3): an index and a term identify an entry and all entries before it.
    fn check_write(&mut self, node: &Node, write: &Write) {
        let raft = node.raft.as_ref().unwrap();
        let before = |entry: &Entry| {
            let index = entry.index.previous();
            raft.term_at(index).map(|term| LogPosition { index, term })
        };
        let mut before = write.entries.first().and_then(before);
        for entry in &write.entries {
            // Entries that a later write of the same step compacts need no check.
            if let Some(before) = before {
                self.check_log_matching(before, entry);
            }
            before = Some(entry.position());
        }
    }

    /// The content of a state machine that has applied everything up to `index`.
    pub(crate) fn state_at(&self, index: LogIndex) -> (LogPosition, Membership) {
        let applied = &self.applied[..usize::try_from(index.0).unwrap()];
        let membership = applied.iter().rev().find_map(|entry| match &entry.payload {
            Payload::Membership(membership) => Some(Membership::clone(membership)),
            _ => None,
        });
        let position = applied.last().map(Entry::position).unwrap_or_default();
        (position, membership.unwrap_or_else(|| self.initial_membership.clone()))
    }

    /// Scenario 37: a snapshot undoes no applied entry, and the log on disk records its ID before it is installed.
    fn check_install(&mut self, node: &Node, state: StateId, position: LogPosition) {
        assert!(position.index >= node.applied, "n{} installs {position:?} but has applied more", node.id);
        assert!(node.applying.is_none(), "n{} installs while it applies (scenario 38)", node.id);
        assert_eq!(
            node.disk.state().0,
            state,
            "n{} installs a snapshot that its log does not record",
            node.id
        );
        let committed = self.committed.get(offset_of(position.index)).map(|committed| committed.term);
        assert_eq!(committed, Some(position.term), "n{} installs an uncommitted snapshot", node.id);
    }

    fn check_log_matching(&mut self, before: LogPosition, entry: &Entry) {
        let known = self.written.entry(entry.position()).or_insert_with(|| (before, entry.payload.clone()));
        assert_eq!(*known, (before, entry.payload.clone()), "two logs at {:?}", entry.position());
    }

    /// State machine safety (section 5.4.3). Each proposal is answered once, by its own entry.
    fn check_apply(&mut self, node: &Node, entries: &[Entry], proposals: &[(LogIndex, Ctx)]) {
        let mut expected = node.applied.next();
        for entry in entries {
            assert_eq!(entry.index, expected, "n{} skips entries or applies them twice", node.id);
            expected = expected.next();
            if let Payload::Command(command) = &entry.payload {
                assert!(
                    !self.refused.contains(command),
                    "{command:?} is applied, but was reported as not applied"
                );
            }
            match self.applied.get(offset_of(entry.index)) {
                Some(known) => assert_eq!(known, entry, "state machines diverge at {}", entry.index),
                None => self.applied.push(entry.clone()),
            }
            assert!(node.disk.holds(entry.position()), "n{} applies an entry that is not durable", node.id);
            let committed = self.committed.get(offset_of(entry.index)).map(|committed| committed.term);
            assert_eq!(committed, Some(entry.term), "n{} applies an uncommitted entry", node.id);
        }
        for (index, ctx) in proposals {
            let entry =
                entries.iter().find(|entry| entry.index == *index).expect("the proposal is in the batch");
            let at = match self.waiting.remove(ctx) {
                Some(Request::Proposal { node: at, command }) => {
                    assert_eq!(
                        entry.payload,
                        Payload::Command(command),
                        "c{ctx} is answered for another command"
                    );
                    at
                }
                Some(Request::Change { node: at }) => {
                    assert!(
                        matches!(entry.payload, Payload::Membership(_)),
                        "c{ctx} is not a membership change"
                    );
                    at
                }
                _ => panic!("c{ctx} does not wait for an entry"),
            };
            assert_eq!(at, node.id, "c{ctx} is answered by another node");
            self.acknowledged = self.acknowledged.max(*index);
        }
    }

    /// Linearizability: a read sees everything that was acknowledged before it started.
    fn check_read(&mut self, ctx: Ctx, index: LogIndex) {
        let Some(Request::Read { node: _, not_before }) = self.waiting.remove(&ctx) else {
            panic!("c{ctx} is not a pending read");
        };
        assert!(
            index >= not_before,
            "c{ctx} is stale: it reads at {index}, but {not_before} was acknowledged"
        );
        assert!(index <= self.committed(), "c{ctx} reads at {index}, which is not committed");
    }

    fn check_failure(&mut self, ctx: Ctx, outcome: Outcome) {
        match self.waiting.remove(&ctx).unwrap_or_else(|| panic!("c{ctx} ends twice")) {
            Request::Proposal { command, .. } if outcome == Outcome::NotApplied => {
                let applied =
                    self.applied.iter().any(|entry| entry.payload == Payload::Command(command.clone()));
                assert!(!applied, "{command:?} was applied");
                self.refused.insert(command);
            }
            Request::Proposal { .. } | Request::Change { .. } => {}
            Request::Read { .. } => assert_eq!(outcome, Outcome::NotApplied, "a read changes nothing"),
        }
    }

    /// Election safety (section 5.2) and leader completeness (section 5.4).
    fn check_new_leader(&mut self, node: &Node, term: Term) {
        let leader = *self.leaders.entry(term).or_insert(node.id);
        assert_eq!(leader, node.id, "two leaders in term {term}");
        let raft = node.raft.as_ref().unwrap();
        for (index, committed) in (1..).map(LogIndex).zip(&self.committed) {
            let held = committed.by >= term
                || index < raft.base().index
                || raft.term_at(index) == Some(committed.term);
            assert!(held, "n{} leads term {term} without {index}, committed in {}", node.id, committed.by);
        }
    }

    /// Checks after a step of `id` that its committed entries match those of the others and are durable on a quorum.
    pub(crate) fn check_commits(&mut self, nodes: &BTreeMap<NodeId, Node>, id: NodeId) {
        let raft = nodes[&id].raft.as_ref().unwrap();
        let status = raft.status();
        if status.damaged {
            return;
        }
        for index in (1..=status.commit.0).map(LogIndex).skip(already_checked(&self.committed, status.commit))
        {
            let term = raft.term_at(index).expect("committed entries are in the log");
            match self.committed.get(offset_of(index)) {
                Some(known) => assert_eq!(known.term, term, "n{id} commits another entry at {index}"),
                None => {
                    let position = LogPosition { index, term };
                    let durable = |node: &&Node| node.disk.hard_state().damaged || node.disk.holds(position);
                    let membership = raft.membership();
                    for voters in [&membership.voters, &membership.voters_outgoing] {
                        let held =
                            nodes.values().filter(|node| voters.contains(&node.id)).filter(durable).count();
                        assert!(
                            voters.is_empty() || 2 * held > voters.len(),
                            "n{id} commits {index}, which {held} of {voters:?} hold"
                        );
                    }
                    self.committed.push(Committed { term, by: status.term });
                }
            }
        }
    }
}

/// The number of committed entries that need no check: all but the last known one, since logs that agree on an entry
/// agree on all entries before it.
fn already_checked(committed: &[Committed], commit: LogIndex) -> usize {
    committed.len().min(usize::try_from(commit.0).unwrap()).saturating_sub(1)
}

fn offset_of(index: LogIndex) -> usize {
    usize::try_from(index.0 - 1).unwrap()
}

/// Scenarios 1 and 21: a message that depends on a write is sent only after that is durable.
fn check_promise_is_durable(node: &Node, to: NodeId, message: &Message) {
    let (disk, raft) = (&node.disk, node.raft.as_ref().unwrap());
    let voted = |vote: Option<NodeId>| {
        let state = disk.hard_state();
        state.term == message.term && (vote.is_none() || state.vote == vote)
    };
    match &message.body {
        Body::Vote(_) => assert!(voted(None), "a candidate's own vote is not durable"),
        Body::VoteReply(reply) if reply.granted => assert!(voted(Some(to)), "a vote is not durable"),
        Body::AppendReply(reply) => {
            if let AppendResult::Accepted { matched } = reply.result {
                // The term of an entry is unknown if it is about to be compacted.
                let durable = match raft.term_at(matched) {
                    Some(term) => disk.holds(LogPosition { index: matched, term }),
                    None => disk.last().index >= matched,
                };
                assert!(durable, "{matched} is acknowledged and not durable");
                assert!(voted(None), "the term of an acknowledgement is not durable");
            }
        }
        _ => {}
    }
}
