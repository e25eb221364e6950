//! The log, and the real [`Turns`] before it. An entry is committed as soon as it is admitted.

use std::time::Duration;

use bytes::Bytes;
use raftmap_node::api::{Code, Failure};
use raftmap_raft::LogIndex;
use raftmap_replica::{Admitted, Proposal, TurnTime, Turns};
use raftmap_state::{Answer, Body, Command, MapName, Refusal};
use tokio::sync::{oneshot, watch};

use super::chance::{Case, count};
use super::store::Store;
use super::time::{cluster_time_ms, elapsed_ms};
use super::trace::Trace;

pub(super) type Response = oneshot::Receiver<Result<Answer, Failure>>;

struct Ticket {
    trace: Trace,
    response: oneshot::Sender<Result<Answer, Failure>>,
}

pub(super) struct Logged {
    pub(super) command: Bytes,
    /// The same command without its changes of keys, for the model.
    pub(super) without_writes: Bytes,
    /// The units that it has committed.
    pub(super) committed: Trace,
}

pub(super) struct Leader {
    pub(super) store: Store,
    pub(super) log: Vec<Logged>,
    pub(super) last: watch::Sender<LogIndex>,
    turns: Turns<Ticket>,
    /// Up to when keys may expire, as far as the log says.
    ceilings: Vec<(MapName, u64)>,
}

/// Whether an entry has done what it was sent for. A copy of a write only gets the response to the first one.
fn has_succeeded(answer: &Answer, index: LogIndex) -> bool {
    match answer {
        Answer::Put(put) => put.revision == index,
        Answer::Delete(delete) => delete.revision == index,
        Answer::Txn(txn) => txn.revision == index && txn.succeeded,
        _ => false,
    }
}

/// Encodes a command that lets no time pass.
pub(super) fn encode_without_time(body: Body) -> Bytes {
    Command { stamped_time_ms: None, trace: None, body }.encode_as_leader(None, true)
}

fn turn_time() -> TurnTime {
    TurnTime { monotonic_ms: elapsed_ms(), cluster_ms: cluster_time_ms() }
}

impl Leader {
    pub(super) fn new() -> Self {
        let last = LogIndex::default();
        Self {
            store: Store::new(),
            log: Vec::new(),
            last: watch::Sender::new(last),
            turns: Turns::new(last),
            ceilings: Vec::new(),
        }
    }

    /// Proposes a command. A turn can hold it for up to `time`.
    pub(super) fn propose(&mut self, body: Body, trace: Trace, time: Duration) -> Response {
        let (response, receiver) = oneshot::channel();
        let until_ms = elapsed_ms() + u64::try_from(time.as_millis()).unwrap();
        self.admit(Proposal::new(Ticket { trace, response }, body, None, until_ms));
        self.release();
        receiver
    }

    fn admit(&mut self, proposal: Proposal<Ticket>) {
        self.log_ceilings();
        let index = self.store.applied().next();
        let commit = if let Body::Commit(commit) = &proposal.body { Some(commit) } else { None };
        let is_in_turn = commit.is_some_and(|commit| commit.turn.is_some());
        let overlaps = commit.is_some_and(|commit| commit.predecessors.iter().any(|it| !it.keys.is_empty()));
        let Admitted { ticket, body } = match self.turns.admit(turn_time(), index, proposal) {
            Ok(admitted) => admitted,
            Err(held) => {
                count(Case::HeldWrite, !is_in_turn);
                return self.turns.hold(*held);
            }
        };
        let result = self.append(body, ticket.trace);
        let has_committed = self.log.last().is_some_and(|logged| !logged.committed.is_empty());
        count(Case::Overlap, overlaps && has_committed);
        count(Case::CommitInTurn, is_in_turn && has_committed);
        // The response to a copy is lost.
        drop(ticket.response.send(result.map_err(Failure::from)));
    }

    fn append(&mut self, body: Body, trace: Trace) -> Result<Answer, Refusal> {
        let index = self.store.applied().next();
        let encode = |body| Command { stamped_time_ms: Some(cluster_time_ms()), trace: None, body }.encode();
        let command = encode(body.clone());
        self.turns.proposed(index, &body, &command);
        let writes = matches!(body, Body::Write(_) | Body::Commit(_) | Body::Part(_));
        let without_writes = encode(if writes { Body::Time } else { body });
        let result = self.store.apply(command.clone());
        let has_succeeded = result.as_ref().is_ok_and(|answer| has_succeeded(answer, index));
        let committed = if has_succeeded { trace } else { Trace::new() };
        self.log.push(Logged { command, without_writes, committed });
        self.last.send_replace(index);
        result
    }

    fn log_ceilings(&mut self) {
        let ceilings = self.turns.held_expiry(cluster_time_ms());
        if ceilings != self.ceilings {
            self.ceilings = ceilings.clone();
            self.append(Body::HoldExpiry(ceilings), Trace::new()).unwrap();
        }
    }

    fn release(&mut self) {
        while let released = self.turns.take_released(turn_time(), self.store.applied())
            && !released.is_empty()
        {
            released.into_iter().for_each(|proposal| self.admit(proposal));
        }
    }

    /// Refuses the writes that were held for too long, and lets keys expire.
    pub(super) fn tick(&mut self) {
        for Proposal { ticket, .. } in self.turns.take_overdue(elapsed_ms()) {
            let held = Failure::not_applied(Code::Overloaded, "a turn holds the write");
            drop(ticket.response.send(Err(held.in_field(Failure::HELD))));
        }
        self.release();
        self.log_ceilings();
        let is_due = self.store.next_deadline_ms().is_some_and(|due_ms| due_ms <= cluster_time_ms());
        if is_due {
            drop(self.propose(Body::Time, Trace::new(), Duration::ZERO));
        }
    }

    /// A new leader knows no turns. It gets the writes that they have held.
    pub(super) fn begin_term(&mut self) {
        let held = std::mem::replace(&mut self.turns, Turns::new(self.store.applied())).take_held();
        held.into_iter().for_each(|proposal| self.admit(proposal));
    }
}
