//! Pending requests. [`Requests`] tracks the stage of each one; a request ends exactly once, when it is removed from
//! there. The [`Queue`] holds those that wait to be proposed, forwarded or confirmed.
//!
//! A follower forwards writes to the leader over the peer connection and not to the leader's client port. So the
//! simulator covers the whole path, and the client port need not trust other servers to check the permissions of
//! their clients. Each write is forwarded at most once: a server that is not the leader refuses it, and a repeated
//! sequence number is ignored. Only a transaction that waits is sent again, to the next leader; see
//! `Pending::final_result` for what its client then learns.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};

use foldhash::fast::FixedState;
use raftmap_raft::{Ctx, LogIndex, NodeId, Outcome};
use raftmap_state::{Body, Command, Operation, Refusal, TraceContext, Write, WriteRequest, versioned};

use crate::failure::{Failure, Reason};

/// The first ID of requests that do not come from clients of this server.
const FIRST_OWN_ID: u64 = 1 << 63;

/// While the servers work on a batch, another one is proposed only if it has at least this many commands or bytes. A
/// smaller one waits for more commands, since a batch costs the servers as much time as about 15 commands.
const OVERLAPPING_COMMANDS_MIN: usize = 64;
const OVERLAPPING_BYTES_MIN: usize = 256 << 10;

/// A pending request.
#[derive(Debug)]
pub(crate) struct Pending {
    pub(crate) origin: Origin,
    pub(crate) stage: Stage,
    /// See [`crate::RequestKind::Guarded`].
    pub(crate) guard: Option<LogIndex>,
    pub(crate) deadline_ms: u64,
    /// Whether an earlier attempt may have been applied.
    may_be_applied: bool,
    /// When it arrived, if it is a client's linearizable read.
    read_since_ms: Option<u64>,
}

/// Who receives the response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// A client of this server.
    Client,
    /// Another server, which forwarded a client's request.
    Peer { node: NodeId, sequence: u64 },
    /// No response is sent: this replica created the request.
    Itself,
}

/// The stage of a request, which determines the outcome to report if it fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// In the queue, so this attempt was certainly not applied.
    Queued,
    /// A transaction that waits for its conditions or for a leader.
    Waiting,
    /// In the log of this server, which is the leader.
    Proposed,
    /// Forwarded to another server.
    Forwarded { to: NodeId, sequence: u64 },
    /// A read that waits for the read index.
    Confirming { min_revision: LogIndex },
    /// A read that waits until this index is applied on this server.
    Awaiting { index: LogIndex },
    /// A read that can be served.
    Readable,
}

impl Pending {
    /// The final result, given that of the last attempt.
    pub(crate) fn final_result<T>(&self, result: Result<T, Failure>) -> Result<T, Failure> {
        result.map_err(|failure| match failure.reason {
            _ if !self.may_be_applied => failure,
            // To a client, this refusal means that its attempt was not applied, so it would repeat the write in a new
            // session. It must learn that the outcome was lost with the earlier leader.
            Reason::Refused(Refusal::SessionUnknown { .. }) => {
                Failure::unknown(Reason::LeadershipLost, failure.leader)
            }
            _ => Failure { outcome: Outcome::Unknown, ..failure },
        })
    }
}

/// All pending requests by ID, whatever their stage.
#[derive(Debug)]
pub(crate) struct Requests {
    /// Unordered. Code that iterates over it must sort, to keep the simulator deterministic.
    pending: HashMap<Ctx, Pending, FixedState>,
    /// A lower bound of all deadlines.
    earliest_ms: u64,
    awaiting: BTreeSet<(LogIndex, Ctx)>,
    /// In order of arrival.
    readable: Vec<Ctx>,
    /// By sequence number.
    forwarded: BTreeMap<u64, Ctx>,
    next_sequence: u64,
    next_own: u64,
    proposed: usize,
    confirming: usize,
}

impl Requests {
    /// `first_sequence` is the first number for forwarded requests. It must differ at each start, so that a late
    /// reply to an earlier run matches no request.
    pub(crate) fn new(first_sequence: u64) -> Self {
        Self {
            pending: HashMap::default(),
            earliest_ms: u64::MAX,
            awaiting: BTreeSet::new(),
            readable: Vec::new(),
            forwarded: BTreeMap::new(),
            next_sequence: first_sequence,
            next_own: 1,
            proposed: 0,
            confirming: 0,
        }
    }

    /// Adds a request that does not come from a client of this server, and returns its ID.
    pub(crate) fn insert_own(&mut self, origin: Origin, deadline_ms: u64) -> Ctx {
        let ctx = Ctx(FIRST_OWN_ID | self.next_own);
        self.next_own += 1;
        self.insert(ctx, origin, deadline_ms);
        ctx
    }

    /// Adds a request of a client of this server.
    pub(crate) fn insert_client(&mut self, ctx: Ctx, deadline_ms: u64) {
        assert!(ctx.0 < FIRST_OWN_ID, "the upper half of the IDs is reserved for the replica");
        self.insert(ctx, Origin::Client, deadline_ms);
    }

    fn insert(&mut self, ctx: Ctx, origin: Origin, deadline_ms: u64) {
        let earlier = self.pending.insert(
            ctx,
            Pending {
                origin,
                stage: Stage::Queued,
                guard: None,
                deadline_ms,
                may_be_applied: false,
                read_since_ms: None,
            },
        );
        assert!(earlier.is_none(), "request {ctx} is already pending");
        self.earliest_ms = self.earliest_ms.min(deadline_ms);
    }

    pub(crate) fn get(&self, ctx: Ctx) -> Option<&Pending> {
        self.pending.get(&ctx)
    }

    pub(crate) fn set_guard(&mut self, ctx: Ctx, guard: LogIndex) {
        self.pending.entry(ctx).and_modify(|pending| pending.guard = Some(guard));
    }

    pub(crate) fn guard(&self, ctx: Ctx) -> Option<LogIndex> {
        self.get(ctx)?.guard
    }

    /// The time until the deadline, in milliseconds.
    pub(crate) fn remaining_ms(&self, ctx: Ctx, monotonic_ms: u64) -> u64 {
        self.pending.get(&ctx).map_or(0, |pending| pending.deadline_ms.saturating_sub(monotonic_ms))
    }

    /// Changes the stage of a request, if it is still pending.
    pub(crate) fn set_stage(&mut self, ctx: Ctx, stage: Stage) {
        let Some(pending) = self.pending.get_mut(&ctx) else { return };
        let before = std::mem::replace(&mut pending.stage, stage);
        self.leave(ctx, before);
        match stage {
            Stage::Awaiting { index } => {
                self.awaiting.insert((index, ctx));
            }
            Stage::Forwarded { sequence, .. } => {
                self.forwarded.insert(sequence, ctx);
            }
            Stage::Proposed => self.proposed += 1,
            Stage::Confirming { .. } => self.confirming += 1,
            Stage::Readable => self.readable.push(ctx),
            Stage::Queued | Stage::Waiting => {}
        }
    }

    /// Marks a request as forwarded to `to`, and returns its sequence number.
    pub(crate) fn forward(&mut self, ctx: Ctx, to: NodeId) -> u64 {
        assert!(
            self.get(ctx).is_some_and(|it| it.origin == Origin::Client),
            "only a client's request is forwarded"
        );
        let sequence = self.next_sequence;
        self.next_sequence += 1;
        self.set_stage(ctx, Stage::Forwarded { to, sequence });
        sequence
    }

    /// Removes a request from the index or the count of its previous stage.
    fn leave(&mut self, ctx: Ctx, stage: Stage) {
        match stage {
            Stage::Awaiting { index } => {
                self.awaiting.remove(&(index, ctx));
            }
            Stage::Forwarded { sequence, .. } => {
                self.forwarded.remove(&sequence);
            }
            Stage::Proposed => self.proposed -= 1,
            Stage::Confirming { .. } => self.confirming -= 1,
            Stage::Queued | Stage::Waiting | Stage::Readable => {}
        }
    }

    /// Called when an attempt ended with an unknown outcome and the request continues.
    pub(crate) fn mark_may_be_applied(&mut self, ctx: Ctx) {
        if let Some(pending) = self.pending.get_mut(&ctx) {
            pending.may_be_applied = true;
        }
    }

    /// Removes a request. Returns `None` if it has already ended.
    pub(crate) fn end(&mut self, ctx: Ctx) -> Option<Pending> {
        let pending = self.pending.remove(&ctx)?;
        self.leave(ctx, pending.stage);
        Some(pending)
    }

    /// The requests whose deadlines have passed, with their failures.
    pub(crate) fn overdue(
        &mut self,
        monotonic_ms: u64,
        applied: LogIndex,
        leader: Option<NodeId>,
    ) -> Vec<(Ctx, Failure)> {
        if self.earliest_ms > monotonic_ms {
            return Vec::new();
        }
        let (mut overdue, mut earliest_ms) = (Vec::new(), u64::MAX);
        for (ctx, Pending { stage, deadline_ms, .. }) in &self.pending {
            if *deadline_ms > monotonic_ms {
                earliest_ms = earliest_ms.min(*deadline_ms);
                continue;
            }
            let failure = match stage {
                Stage::Proposed | Stage::Forwarded { .. } => Failure::unknown(Reason::Deadline, leader),
                Stage::Awaiting { index } if *index > applied => {
                    Failure::not_applied(Reason::Behind { applied }, leader)
                }
                _ => Failure::not_applied(Reason::Deadline, leader),
            };
            overdue.push((*deadline_ms, *ctx, failure));
        }
        self.earliest_ms = earliest_ms;
        overdue.sort_unstable_by_key(|(deadline_ms, ctx, _)| (*deadline_ms, *ctx));
        overdue.into_iter().map(|(_, ctx, failure)| (ctx, failure)).collect()
    }

    /// Lets a read wait until `index` is applied on this server. `applied` is the last applied index.
    pub(crate) fn wait_for(&mut self, ctx: Ctx, index: LogIndex, applied: LogIndex) {
        let stage = if index > applied { Stage::Awaiting { index } } else { Stage::Readable };
        self.set_stage(ctx, stage);
    }

    /// Called when the leader confirmed a read at `index`. `applied` is the last applied index.
    pub(crate) fn confirmed(&mut self, ctx: Ctx, index: LogIndex, applied: LogIndex) {
        if let Some(Stage::Confirming { min_revision }) = self.get(ctx).map(|pending| pending.stage) {
            self.wait_for(ctx, index.max(min_revision), applied);
        }
    }

    /// Resets a read to [`Stage::Queued`], because the leader changed before confirming it. Returns its minimum
    /// revision, with which the caller queues it again, or
    /// `None` if it is not such a read.
    pub(crate) fn unconfirmed(&mut self, ctx: Ctx) -> Option<LogIndex> {
        let Stage::Confirming { min_revision } = self.get(ctx)?.stage else { return None };
        self.set_stage(ctx, Stage::Queued);
        Some(min_revision)
    }

    /// Returns the reads that can be served. `applied` is the last applied index.
    pub(crate) fn take_readable(&mut self, applied: LogIndex) -> Vec<Ctx> {
        while let Some((_, ctx)) = self.awaiting.first().copied().filter(|first| first.0 <= applied) {
            self.set_stage(ctx, Stage::Readable);
        }
        std::mem::take(&mut self.readable)
    }

    /// The request that was forwarded to `node` with this sequence number, if still pending.
    pub(crate) fn forwarded_as(&self, node: NodeId, sequence: u64) -> Option<Ctx> {
        let ctx = *self.forwarded.get(&sequence)?;
        let stage = Stage::Forwarded { to: node, sequence };
        self.get(ctx).filter(|pending| pending.stage == stage).map(|_| ctx)
    }

    pub(crate) fn forwarded_to(&self, node: NodeId) -> Vec<Ctx> {
        self.forwarded_where(|to| to == node)
    }

    /// The requests that were forwarded to any server but `node`.
    pub(crate) fn not_forwarded_to(&self, node: Option<NodeId>) -> Vec<Ctx> {
        self.forwarded_where(|to| Some(to) != node)
    }

    fn forwarded_where(&self, is_target: impl Fn(NodeId) -> bool) -> Vec<Ctx> {
        let was_forwarded = |ctx: &Ctx| {
            let stage = self.get(*ctx).map(|pending| pending.stage);
            matches!(stage, Some(Stage::Forwarded { to, .. }) if is_target(to))
        };
        self.forwarded.values().copied().filter(was_forwarded).collect()
    }

    /// The failures to report if this server's state is unusable. Reads in progress and waiting transactions fail as
    /// not applied. Writes that this server proposed may still be applied.
    pub(crate) fn failures_without_state(
        &self,
        reason: Reason,
        leader: Option<NodeId>,
    ) -> Vec<(Ctx, Failure)> {
        let failure = |stage| match stage {
            Stage::Proposed => Some(Failure::unknown(reason, leader)),
            Stage::Waiting | Stage::Confirming { .. } | Stage::Awaiting { .. } | Stage::Readable => {
                Some(Failure::not_applied(reason, leader))
            }
            Stage::Queued | Stage::Forwarded { .. } => None,
        };
        let failed = |(ctx, pending): (&Ctx, &Pending)| Some((*ctx, failure(pending.stage)?));
        let mut failures: Vec<_> = self.pending.iter().filter_map(failed).collect();
        failures.sort_unstable_by_key(|(ctx, _)| *ctx);
        failures
    }

    pub(crate) fn set_linearizable(&mut self, ctx: Ctx, now_ms: u64) {
        self.pending.entry(ctx).and_modify(|pending| pending.read_since_ms = Some(now_ms));
    }

    /// The reads that wait for the leader, or for the entry that it has named, and since when. The oldest is first.
    pub(crate) fn linearizable_reads(&self) -> Vec<(u64, Ctx)> {
        let waiting = self.pending.iter().filter(|(_, pending)| pending.stage != Stage::Readable);
        let mut reads: Vec<_> =
            waiting.filter_map(|(ctx, pending)| Some((pending.read_since_ms?, *ctx))).collect();
        reads.sort_unstable();
        reads
    }

    /// The number of requests in the log of this server, which is the leader.
    pub(crate) fn proposed(&self) -> usize {
        self.proposed
    }

    /// The number of reads that wait for the read index.
    pub(crate) fn confirming(&self) -> usize {
        self.confirming
    }

    pub(crate) fn len(&self) -> usize {
        self.pending.len()
    }

    /// Each request is counted or indexed for one stage at most.
    pub(crate) fn check_invariants(&self) {
        let counts = [self.proposed, self.confirming, self.awaiting.len(), self.forwarded.len()];
        let counted = counts.into_iter().fold(0, usize::saturating_add);
        assert!(counted <= self.len(), "the stages count {counts:?} of {} requests", self.len());
    }
}

/// Requests that wait to be proposed, forwarded or confirmed. Reads have their own queue, since they need no space in
/// the log.
#[derive(Debug, Default)]
pub(crate) struct Queue {
    commands: VecDeque<(Ctx, Command)>,
    /// Renewals that go before the other commands, because writes are slowed.
    urgent: VecDeque<(Ctx, Command)>,
    /// The size of the commands of both kinds.
    command_bytes: usize,
    urgent_bytes: usize,
    reads: VecDeque<(Ctx, LogIndex)>,
}

impl Queue {
    pub(crate) fn push_command(&mut self, ctx: Ctx, body: Body, trace: Option<TraceContext>) {
        self.command_bytes += body.size_bytes();
        self.commands.push_back((ctx, Command { stamped_time_ms: None, trace, body }));
    }

    pub(crate) fn push_urgent(&mut self, ctx: Ctx, body: Body, trace: Option<TraceContext>) {
        self.command_bytes += body.size_bytes();
        self.urgent_bytes += body.size_bytes();
        self.urgent.push_back((ctx, Command { stamped_time_ms: None, trace, body }));
    }

    pub(crate) fn pop_command(&mut self) -> Option<(Ctx, Command)> {
        let urgent = self.urgent.pop_front();
        self.urgent_bytes -= urgent.as_ref().map_or(0, |(_, command)| command.body.size_bytes());
        let (ctx, command) = urgent.or_else(|| self.commands.pop_front())?;
        self.command_bytes -= command.body.size_bytes();
        Some((ctx, command))
    }

    pub(crate) fn has_urgent(&self) -> bool {
        !self.urgent.is_empty()
    }

    pub(crate) fn urgent_bytes(&self) -> usize {
        self.urgent_bytes
    }

    pub(crate) fn push_read(&mut self, ctx: Ctx, min_revision: LogIndex) {
        self.reads.push_back((ctx, min_revision));
    }

    pub(crate) fn pop_read(&mut self) -> Option<(Ctx, LogIndex)> {
        self.reads.pop_front()
    }

    pub(crate) fn commands(&self) -> usize {
        self.urgent.len() + self.commands.len()
    }

    pub(crate) fn reads(&self) -> usize {
        self.reads.len()
    }

    /// Whether the queue is large enough for a batch while the servers work on another one.
    pub(crate) fn may_overlap(&self) -> bool {
        self.commands() >= OVERLAPPING_COMMANDS_MIN || self.command_bytes >= OVERLAPPING_BYTES_MIN
    }

    /// The size of the queued keys and values.
    pub(crate) fn command_bytes(&self) -> usize {
        self.command_bytes
    }

    pub(crate) fn check_invariants(&self) {
        assert!(self.commands() > 0 || self.command_bytes == 0, "an empty queue counts bytes");
        assert!(self.urgent_bytes <= self.command_bytes, "the urgent commands are larger than all commands");
    }

    /// Removes and returns all requests.
    pub(crate) fn drain(&mut self) -> Vec<Ctx> {
        let queue = std::mem::take(self);
        let reads = queue.reads.into_iter().map(|read| read.0);
        queue.urgent.into_iter().chain(queue.commands).map(|(ctx, _)| ctx).chain(reads).collect()
    }
}

/// Whether a command only renews a lease or a lock, which would expire if the command waited for long.
pub(crate) fn is_renewal(body: &Body) -> bool {
    let Body::Write(Write { request, .. }) = body else {
        return matches!(body, Body::Commit(commit) if commit.is_renewal);
    };
    match request {
        WriteRequest::Versioned(write) => matches!(write.request, versioned::Request::Renew(_)),
        WriteRequest::Txn(txn) => {
            matches!(txn.then[..], [Operation::Extend(_)])
                && txn.otherwise.iter().all(|operation| matches!(operation, Operation::Get(_)))
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEADER: NodeId = NodeId(2);

    /// One request in each stage, in this order.
    fn one_in_each_stage() -> (Requests, [Ctx; 5]) {
        let mut requests = Requests::new(100);
        let all = [1, 2, 3, 4, 5].map(Ctx);
        all.iter().for_each(|ctx| requests.insert_client(*ctx, 1_000 + ctx.0));
        let [_queued, proposed, forwarded, confirming, awaiting] = all;
        requests.set_stage(proposed, Stage::Proposed);
        assert_eq!(requests.forward(forwarded, LEADER), 100);
        requests.set_stage(confirming, Stage::Confirming { min_revision: LogIndex(7) });
        requests.set_stage(awaiting, Stage::Awaiting { index: LogIndex(9) });
        (requests, all)
    }

    #[test]
    fn the_outcome_after_a_deadline_depends_on_the_stage() {
        let (mut requests, all) = one_in_each_stage();
        assert_eq!(requests.overdue(1_000, LogIndex(8), None), []);
        assert_eq!(requests.overdue(1_001, LogIndex(8), None).len(), 1);
        let mut outcomes = Vec::new();
        for (ctx, Failure { reason, outcome, .. }) in requests.overdue(2_000, LogIndex(8), None) {
            assert!(requests.end(ctx).is_some());
            outcomes.push((ctx, reason, outcome));
        }
        let [queued, proposed, forwarded, confirming, awaiting] = all;
        assert_eq!(
            outcomes,
            [
                (queued, Reason::Deadline, Outcome::NotApplied),
                (proposed, Reason::Deadline, Outcome::Unknown),
                (forwarded, Reason::Deadline, Outcome::Unknown),
                (confirming, Reason::Deadline, Outcome::NotApplied),
                (awaiting, Reason::Behind { applied: LogIndex(8) }, Outcome::NotApplied),
            ]
        );
        assert_eq!(requests.len(), 0);
    }

    #[test]
    fn reads_and_proposals_fail_without_a_state() {
        let (requests, [_, proposed, _, confirming, awaiting]) = one_in_each_stage();
        let failures = requests.failures_without_state(Reason::Quarantined, Some(LEADER));
        let outcomes: Vec<_> = failures.iter().map(|(ctx, failure)| (*ctx, failure.outcome)).collect();
        let expected = [
            (proposed, Outcome::Unknown),
            (confirming, Outcome::NotApplied),
            (awaiting, Outcome::NotApplied),
        ];
        assert_eq!(outcomes, expected);
    }

    #[test]
    fn a_read_waits_for_the_read_index_and_its_minimum_revision() {
        let (mut requests, [queued, _, _, confirming, awaiting]) = one_in_each_stage();
        assert_eq!(requests.unconfirmed(queued), None);
        assert_eq!(requests.unconfirmed(confirming), Some(LogIndex(7)));
        requests.confirmed(confirming, LogIndex(3), LogIndex(6));
        assert_eq!(requests.take_readable(LogIndex(8)), [], "it is in the queue again");
        requests.set_stage(confirming, Stage::Confirming { min_revision: LogIndex(7) });
        requests.confirmed(confirming, LogIndex(3), LogIndex(6));
        let readable = [6, 7, 8, 9].map(|applied| requests.take_readable(LogIndex(applied)));
        assert_eq!(readable, [vec![], vec![confirming], vec![], vec![awaiting]]);
        requests.set_stage(queued, Stage::Confirming { min_revision: LogIndex(7) });
        requests.confirmed(queued, LogIndex(3), LogIndex(9));
        assert_eq!(requests.take_readable(LogIndex(9)), [queued], "it need not wait");
    }

    #[test]
    fn a_reply_must_come_from_the_server_that_received_the_request() {
        let (mut requests, [_, _, forwarded, ..]) = one_in_each_stage();
        assert_eq!(requests.forwarded_as(LEADER, 100), Some(forwarded));
        assert_eq!(requests.forwarded_as(NodeId(3), 100), None);
        assert_eq!(requests.forwarded_as(LEADER, 101), None);
        assert_eq!(requests.not_forwarded_to(Some(LEADER)), []);
        assert_eq!(requests.not_forwarded_to(None), [forwarded]);
        requests.end(forwarded);
        assert_eq!(requests.forwarded_as(LEADER, 100), None);
    }
}
