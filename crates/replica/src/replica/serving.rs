//! The path of a request: it is admitted, proposed or forwarded to the leader, and answered.

use bytes::Bytes;
use raftmap_raft::{Ctx, FailReason, Input, LogIndex, NodeId, Outcome};
use raftmap_state::validate::check_member_address;
use raftmap_state::{Answer, Body, Command, DecodedCommand, NewSession, TraceContext};

use super::Replica;
use crate::batching::pacing::FollowerRole;
use crate::cluster::levels::level_of;
use crate::cluster::member_call::MemberCall;
use crate::failure::{Failure, Reason};
use crate::interface::event::{Effect, Now, Request, RequestKind};
use crate::interface::peer::{Forward, ForwardReply, ForwardedCall, PeerMessage};
use crate::requests::pending::{Origin, Stage, is_renewal};

impl Replica {
    /// Queues a client's request, or refuses it.
    pub(super) fn admit(&mut self, now: Now, request: Request) {
        let Request { ctx, deadline_ms, kind, trace } = request;
        self.requests.insert_client(ctx, deadline_ms);
        let state = match kind {
            RequestKind::Read { linearizable, .. } => {
                let state = self.health().check_read().and(self.check_stall(linearizable));
                state.and(self.check_refusal(!linearizable))
            }
            // Always allowed: if the servers' states differ, a membership change can create a majority for one of them.
            RequestKind::AddMember(_) | RequestKind::RemoveMember(_) | RequestKind::Members(_) => Ok(()),
            _ => self.health().check_write().and(self.check_refusal(false)),
        };
        if let Err(reason) = self.limits.check_requests(self.active_requests()).and(state) {
            return self.refuse(ctx, reason);
        }
        match kind {
            RequestKind::Write(write) => self.admit_command(ctx, Body::Write(write), trace),
            RequestKind::Guarded(write, guard) => {
                self.requests.set_guard(ctx, guard);
                self.admit_command(ctx, Body::Write(write), trace);
            }
            RequestKind::Part(part) => self.admit_command(ctx, Body::Part(part), trace),
            RequestKind::Commit(commit, guard) => {
                if let Some(guard) = guard {
                    self.requests.set_guard(ctx, guard);
                }
                self.admit_command(ctx, Body::Commit(commit), trace);
            }
            RequestKind::Await { write, wait_ms } => {
                self.admit_wait(ctx, Body::Write(write), trace, now.monotonic_ms.saturating_add(wait_ms));
            }
            RequestKind::GuardedAwait { write, wait_ms, guard } => {
                self.requests.set_guard(ctx, guard);
                self.admit_wait(ctx, Body::Write(write), trace, now.monotonic_ms.saturating_add(wait_ms));
            }
            RequestKind::OpenSession(session_id) => {
                let (limits, in_use_ms) = (self.config.session_limits, self.config.session_in_use_ms);
                let session = NewSession { session_id, limits, in_use_ms };
                self.queue.push_command(ctx, Body::OpenDrawnSession(session), trace);
            }
            RequestKind::AddMember(member_address) => self.add_member(now, ctx, member_address),
            RequestKind::RemoveMember(id) => self.remove_member(ctx, id),
            RequestKind::Members(call) => self.call_members(now, ctx, call),
            RequestKind::Read { linearizable: true, min_revision } => {
                self.requests.set_linearizable(ctx, now.monotonic_ms);
                self.queue.push_read(ctx, min_revision);
            }
            // The map of a new server may be empty although other servers have data.
            RequestKind::Read { linearizable: false, .. } if self.formation.is_new() => {
                self.refuse(ctx, Reason::New);
            }
            // Only a leader knows how much of the log was committed before the restart.
            RequestKind::Read { linearizable: false, min_revision }
                if self.recovery.target() > Some(self.raft.commit()) =>
            {
                self.queue.push_read(ctx, min_revision);
            }
            RequestKind::Read { linearizable: false, min_revision } => {
                let min_revision = min_revision.max(self.recovery.target().unwrap_or_default());
                self.requests.wait_for(ctx, min_revision, self.view.applied);
                if min_revision > self.view.applied && !self.raft.is_leader() && self.queue.reads() == 0 {
                    self.ask_for_commit(deadline_ms);
                }
            }
        }
    }

    /// Requests a read that no client waits for, so that the leader sends its commit index at once. Otherwise the
    /// leader may delay it; see [`raftmap_raft::Config::max_follower_lag`].
    fn ask_for_commit(&mut self, deadline_ms: u64) {
        let ctx = self.requests.insert_own(Origin::Itself, deadline_ms);
        self.queue.push_read(ctx, LogIndex(0));
    }

    pub(super) fn admit_command(&mut self, ctx: Ctx, body: Body, trace: Option<TraceContext>) {
        let is_urgent = self.pacing.is_limited() && is_renewal(&body);
        let queued_bytes = if is_urgent { self.queue.urgent_bytes() } else { self.queue.command_bytes() };
        let queue = self.limits.check_queue(queued_bytes, &body);
        match queue.and(self.check_space(&body)) {
            Ok(()) if is_urgent => self.queue.push_urgent(ctx, body, trace),
            Ok(()) => self.queue.push_command(ctx, body, trace),
            Err(reason) => self.refuse(ctx, reason),
        }
    }

    /// Queues a command that another server forwarded, or refuses it if this server is not the leader. A forwarded
    /// command is never passed on to a third server.
    pub(super) fn admit_forwarded(&mut self, now: Now, from: NodeId, forward: Forward) {
        let Forward { sequence, timeout_ms, wait_ms, command } = forward;
        if !self.peers.is_new_forward(from, sequence) {
            return;
        }
        let deadline_ms = now.monotonic_ms.saturating_add(timeout_ms);
        // A copy, so that a waiting command does not keep the whole message in memory.
        let command = if wait_ms > 0 { Bytes::copy_from_slice(&command) } else { command };
        match self.check_forwarded(from, command) {
            Ok(decoded) => {
                let ctx = self.requests.insert_own(Origin::Peer { node: from, sequence }, deadline_ms);
                if let Some(guard) = decoded.guard() {
                    self.requests.set_guard(ctx, guard);
                }
                let Command { body, trace, .. } = decoded.command;
                match wait_ms {
                    0 => self.admit_command(ctx, body, trace),
                    _ => self.admit_wait(ctx, body, trace, now.monotonic_ms.saturating_add(wait_ms)),
                }
            }
            Err(reason) => self.refuse_forwarded(from, sequence, reason),
        }
    }

    /// Starts a change of members that another server forwarded, or refuses it if this server is not the leader.
    pub(super) fn admit_forwarded_call(&mut self, now: Now, from: NodeId, forwarded: ForwardedCall) {
        let ForwardedCall { sequence, timeout_ms, call } = forwarded;
        if !self.peers.is_new_forward(from, sequence) {
            return;
        }
        if !self.leads_member(from) {
            return self.refuse_forwarded(from, sequence, self.no_leader());
        }
        if matches!(&call, MemberCall::Add(address) if check_member_address(address).is_err()) {
            return self.refuse_forwarded(from, sequence, Reason::Unsupported);
        }
        let deadline_ms = now.monotonic_ms.saturating_add(timeout_ms);
        let ctx = self.requests.insert_own(Origin::Peer { node: from, sequence }, deadline_ms);
        self.call_members(now, ctx, call);
    }

    fn refuse_forwarded(&mut self, from: NodeId, sequence: u64, reason: Reason) {
        let result = Err(Failure::not_applied(reason, self.raft.leader()));
        self.outbox.send(from, PeerMessage::ForwardReply(ForwardReply { sequence, result }));
    }

    /// Whether the cluster has the feature level that a command needs, and the minimum level.
    pub(super) fn check_level(&self, level: u8) -> Result<(), Reason> {
        if level.max(self.config.level_min) <= self.view.level { Ok(()) } else { Err(Reason::Unsupported) }
    }

    fn leads_member(&self, id: NodeId) -> bool {
        self.raft.is_leader() && self.raft.membership().all().contains(&id)
    }

    fn check_forwarded(&self, from: NodeId, command: Bytes) -> Result<DecodedCommand, Reason> {
        if !self.leads_member(from) {
            return Err(self.no_leader());
        }
        let level = Command::level_at_least(&command);
        let decoded = Command::decode(command).map_err(|_| Reason::Unsupported)?;
        // The sender may already have applied a higher feature level than this server. The command then waits until
        // this server has applied it too.
        if level > self.view.level && !self.is_raising_level() {
            return Err(Reason::Unsupported);
        }
        self.health().check_write()?;
        self.limits.check_requests(self.active_requests())?;
        Ok(decoded)
    }

    /// Processes the queue. A leader proposes writes and confirms reads; a follower sends both to the leader. Without
    /// a leader, they stay in the queue.
    pub(super) fn process_queue(&mut self, now: Now) {
        self.advance_turns(now);
        self.advance_waits(now);
        self.read_rounds.end_wait();
        self.raft.overlap_reads(self.is_quorum_distant());
        if self.raft.is_leader() {
            self.submit_reads(now);
            return self.propose_batch(now);
        }
        self.gathering_reads.end();
        self.gathering_writes.end();
        if let Some(leader) = self.cluster().reachable_leader() {
            self.submit_reads(now);
            // A leader of the previous release would refuse them, or convert them to the old level.
            if !self.is_below_level_floor() {
                self.forward_all(now, leader);
            }
        }
    }

    /// A follower sends no heartbeats, so it judges by its reads.
    fn is_quorum_distant(&self) -> bool {
        if self.raft.is_leader() { self.batches.is_distant() } else { self.read_rounds.are_slow() }
    }

    /// Whether to confirm the queued reads now, or to wait for more that can share a round of heartbeats. A single
    /// server needs no round. At a follower of a near leader, reads gather during the previous request.
    fn may_confirm_reads(&mut self, now: Now) -> bool {
        let (waiting, in_flight) = (self.queue.reads(), self.requests.confirming());
        if waiting > 0 && self.is_quorum_distant() {
            self.gathering_reads.end();
            return self.read_rounds.try_begin(now.monotonic_ms);
        }
        waiting == 0
            || !self.raft.is_leader()
            || self.raft.membership().is_quorum(|id| id == self.raft.id())
            || self.gathering_reads.is_over(waiting, in_flight, now.monotonic_ms)
    }

    fn submit_reads(&mut self, now: Now) {
        if !self.may_confirm_reads(now) {
            return;
        }
        self.gathering_reads.end();
        while let Some((ctx, min_revision)) = self.queue.pop_read() {
            if self.requests.get(ctx).is_some() {
                self.requests.set_stage(ctx, Stage::Confirming { min_revision });
                self.read_rounds.submitted(ctx, now.monotonic_ms);
                self.raft.step(Input::Read { ctx });
            }
        }
    }

    /// Proposes the queued commands as one batch, unless they must wait for earlier batches or lagging servers.
    fn propose_batch(&mut self, now: Now) {
        let (commands, now_ms) = (self.queue.commands(), now.monotonic_ms);
        self.batches.advance(self.raft.durable(), self.raft.commit(), now_ms);
        // A slow sync of the leader delays applying at any rate of writes, so it does not count as lag.
        self.pacing.committed(self.raft.commit().min(self.raft.durable()), now_ms);
        // During a leadership transfer, and if this server's state is unusable, commands wait for the next leader.
        let may_propose = commands > 0
            && self.may_take_command()
            && self.batches.have_room(self.queue.may_overlap(), now_ms)
            && !self.is_raising_level()
            && self.raft.transfer_target().is_none()
            && self.health().is_usable();
        if !may_propose || !self.knows_log_time(now) {
            return self.gathering_writes.end();
        }
        // Clients that wait for the network will not send their next commands soon.
        let in_flight = self.requests.proposed().saturating_sub(self.batches.commands_in_transit(now_ms));
        if !self.queue.may_overlap() && !self.gathering_writes.is_over(commands, in_flight, now_ms) {
            return;
        }
        self.gathering_writes.end();
        let before = self.raft.last_index();
        let queued_bytes = self.queue.command_bytes();
        while queued_bytes - self.queue.command_bytes() < self.config.batch_bytes_max
            && self.may_take_command()
            && let Some((ctx, Command { body, trace, .. })) = self.queue.pop_command()
        {
            if self.requests.get(ctx).is_none() {
                continue;
            }
            if let Err(reason) = self.check_level(level_of(&body)) {
                self.refuse(ctx, reason);
                continue;
            }
            self.propose(now, ctx, body, trace);
        }
        let last = self.raft.last_index();
        if last > before {
            let bytes = queued_bytes - self.queue.command_bytes();
            self.batches.proposed(last, commands - self.queue.commands(), bytes, now_ms);
            self.fitness.proposed(last, now_ms);
        }
    }

    /// Adapts batches to the distance of the followers, and the rate of writes to their lag. Called with each tick.
    pub(super) fn adapt_to_followers(&mut self, now: Now) {
        let (raft, round_trips) = (&self.raft, &self.round_trips);
        let is_near = |id| id == raft.id() || round_trips.is_near(id, now.monotonic_ms);
        self.batches.set_distant(!raft.membership().is_quorum(is_near));
        self.gathering_writes.set_sync_ms(self.batches.sync_ms());
        let (peers, reports) = (&self.peers, &self.reports);
        let follower = |id| FollowerRole {
            round_trip_ms: round_trips.ms(id),
            has_watchers: raft.is_subscriber(id),
            may_succeed: raft.membership().is_voter(id)
                && peers.is_connected(id)
                && !reports.vitals(id).is_stalled,
        };
        self.pacing.tick(self.view.applied, follower, now.monotonic_ms);
    }

    fn may_take_command(&self) -> bool {
        self.pacing.has_credit() || self.queue.has_urgent()
    }

    fn forward_all(&mut self, now: Now, leader: NodeId) {
        while let Some((ctx, Command { body, trace, .. })) = self.queue.pop_command() {
            let Some(pending) = self.requests.get(ctx) else { continue };
            if pending.origin != Origin::Client {
                self.refuse(ctx, Reason::NoLeader);
                continue;
            }
            self.forward(now, ctx, leader, body, trace, 0);
        }
    }

    /// Forwards a command to the leader. With `wait_ms`, it is a transaction that waits there for its conditions, at
    /// most that long.
    pub(super) fn forward(
        &mut self,
        now: Now,
        ctx: Ctx,
        leader: NodeId,
        body: Body,
        trace: Option<TraceContext>,
        wait_ms: u64,
    ) {
        let command = Command { stamped_time_ms: None, trace, body };
        let command = command.encode_guarded(self.requests.guard(ctx));
        let timeout_ms = self.requests.remaining_ms(ctx, now.monotonic_ms);
        let sequence = self.requests.forward(ctx, leader);
        let forward = Forward { sequence, timeout_ms, wait_ms, command };
        self.outbox.send(leader, PeerMessage::Forward(forward));
    }

    pub(super) fn forward_call(&mut self, now: Now, ctx: Ctx, leader: NodeId, call: MemberCall) {
        let timeout_ms = self.requests.remaining_ms(ctx, now.monotonic_ms);
        let sequence = self.requests.forward(ctx, leader);
        let forwarded = ForwardedCall { sequence, timeout_ms, call };
        self.outbox.send(leader, PeerMessage::MemberCall(Box::new(forwarded)));
    }

    /// As leader, proposes a command without a client's request.
    pub(super) fn propose_own(&mut self, now: Now, body: Body) -> Ctx {
        let ctx = self.own_request(now);
        self.propose(now, ctx, body, None);
        ctx
    }

    /// Creates a request without a client.
    pub(super) fn own_request(&mut self, now: Now) -> Ctx {
        const REQUEST_TIMEOUT_MS: u64 = 60_000;
        self.requests.insert_own(Origin::Itself, now.monotonic_ms + REQUEST_TIMEOUT_MS)
    }

    /// Handles the failure of a proposal or read in consensus.
    pub(super) fn raft_failed(&mut self, ctx: Ctx, reason: FailReason, outcome: Outcome) {
        self.read_rounds.failed(ctx);
        if matches!(reason, FailReason::NotLeader { .. } | FailReason::LeadershipLost)
            && let Some(min_revision) = self.requests.unconfirmed(ctx)
        {
            // Reads have no effect, so they can wait for the next leader.
            return self.queue.push_read(ctx, min_revision);
        }
        let reason = match reason {
            FailReason::NotLeader { .. } | FailReason::TransferringLeadership { .. } => self.no_leader(),
            FailReason::LeadershipLost => Reason::LeadershipLost,
            FailReason::Members(refusal) => Reason::Members(refusal),
            FailReason::Overloaded => {
                Reason::Overloaded { limit: self.config.raft.max_uncommitted_bytes as u64 }
            }
            FailReason::TooLarge { limit_bytes } => Reason::TooLarge { limit: limit_bytes as u64 },
        };
        self.respond_or_wait(ctx, Err(Failure { reason, outcome, leader: self.raft.leader() }));
    }

    /// Fails requests that were forwarded to a former leader: they may have been applied, and the reply may never
    /// arrive.
    pub(super) fn fail_forwards_except_to(&mut self, leader: Option<NodeId>) {
        for ctx in self.requests.not_forwarded_to(leader) {
            if self.awaits_former_leader(ctx) {
                continue;
            }
            self.respond_or_wait(ctx, Err(Failure::unknown(Reason::LeadershipLost, leader)));
        }
    }

    /// Fails the queued requests, and the transactions that wait for a leader.
    pub(super) fn fail_queued(&mut self, failure: &Failure) {
        for ctx in self.queue.drain().into_iter().chain(self.waits.unassigned()) {
            self.respond(ctx, Err(failure.clone()));
        }
    }

    pub(super) fn answer_reads(&mut self) {
        let readable = self.requests.take_readable(self.view.applied);
        if readable.is_empty() {
            return;
        }
        let state = self.health().check_read();
        for ctx in readable {
            if let Err(reason) = state {
                self.refuse(ctx, reason);
                continue;
            }
            if self.requests.end(ctx).is_some_and(|pending| pending.origin == Origin::Client) {
                self.outbox.effect(Effect::Read { ctx });
            }
        }
    }

    /// Fails a request that was certainly not applied.
    pub(super) fn refuse(&mut self, ctx: Ctx, reason: Reason) {
        self.respond(ctx, Err(Failure::not_applied(reason, self.raft.leader())));
    }

    /// Ends a request, unless it is a transaction that can continue to wait.
    pub(super) fn respond_or_wait(&mut self, ctx: Ctx, result: Result<Answer, Failure>) {
        if !result.as_ref().is_err_and(|failure| self.keeps_waiting(ctx, failure)) {
            self.respond(ctx, result);
        }
    }

    /// Ends a request, if it is still pending, and answers the client or server that sent it.
    pub(super) fn respond(&mut self, ctx: Ctx, result: Result<Answer, Failure>) {
        self.waits.remove(ctx);
        let Some(pending) = self.requests.end(ctx) else { return };
        let result = pending.final_result(result);
        match pending.origin {
            Origin::Client => self.outbox.effect(Effect::Answer { ctx, result }),
            Origin::Peer { node, sequence } => {
                self.outbox.send(node, PeerMessage::ForwardReply(ForwardReply { sequence, result }));
            }
            Origin::Itself if self.own_command == Some(ctx) => self.own_command = None,
            Origin::Itself => {}
        }
    }
}
