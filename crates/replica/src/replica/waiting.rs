//! Moves waiting transactions to the leader, and decides when it tries them; see [`crate::requests::waits`].

use raftmap_raft::{Ctx, NodeId, Outcome};
use raftmap_state::{Body, Refusal, TraceContext, Write, WriteRequest};

use super::Replica;
use crate::cluster::levels::level_of;
use crate::failure::{Failure, Reason};
use crate::interface::event::Now;
use crate::interface::peer::PeerMessage;
use crate::requests::pending::{Origin, Stage};

/// The maximum number of transactions that wait at a leader, for clients of all servers.
const WAITS_MAX: usize = 65_536;

impl Replica {
    /// Queues a transaction that may wait until `until_ms`, or refuses it.
    pub(super) fn admit_wait(&mut self, ctx: Ctx, body: Body, trace: Option<TraceContext>, until_ms: u64) {
        if self.waits.len() >= WAITS_MAX {
            return self.refuse(ctx, Reason::Overloaded { limit: WAITS_MAX as u64 });
        }
        if let Err(reason) = self.limits.check_queue(self.waits.bytes(), &body) {
            return self.refuse(ctx, reason);
        }
        let peer = match self.requests.get(ctx).map(|pending| pending.origin) {
            Some(Origin::Peer { node, sequence }) => Some((node, sequence)),
            _ => None,
        };
        self.waits.add(ctx, body, trace, until_ms, peer);
        self.requests.set_stage(ctx, Stage::Waiting);
    }

    /// Moves waiting transactions to the server where they must wait, and tries those whose conditions hold. Runs
    /// before anything else is proposed.
    pub(super) fn advance_waits(&mut self, now: Now) {
        if self.waits.len() == 0 {
            return;
        }
        for (ctx, wait) in self.waits.take_ended(now.monotonic_ms) {
            self.requests.set_stage(ctx, Stage::Queued);
            self.admit_command(ctx, wait.body, wait.trace);
        }
        let wait_server = self.cluster().reachable_leader();
        if wait_server == Some(self.raft.id()) {
            self.waits.unassigned().into_iter().for_each(|ctx| self.waits.wait_here(ctx));
            self.try_waits(now);
        } else {
            self.waits.waiting_here().into_iter().for_each(|ctx| self.leave_local_wait(ctx));
            // A leader that refused transactions has lost leadership, and the next one will be known soon.
            if let Some(leader) = wait_server.filter(|_| !self.leader_refused_waits) {
                self.forward_waits(now, leader);
            }
        }
    }

    /// Called when a transaction can no longer wait on this server. If another server forwarded it, that server must
    /// send it to the next leader.
    fn leave_local_wait(&mut self, ctx: Ctx) {
        match self.requests.get(ctx).map(|pending| pending.origin) {
            Some(Origin::Client) => {
                self.waits.unassign(ctx);
                self.requests.set_stage(ctx, Stage::Waiting);
            }
            _ => self.refuse(ctx, self.no_leader()),
        }
    }

    /// Whether the feature level is about to rise. Transactions may need the new level, so they wait for it even if
    /// their conditions hold.
    pub(super) fn is_level_due(&self) -> bool {
        if self.raft.is_leader() { self.is_raising_level() } else { self.is_below_level_floor() }
    }

    /// At the leader: proposes the transactions that may succeed now.
    fn try_waits(&mut self, now: Now) {
        // After a leadership transfer, the next leader tries them.
        let is_transferring = self.raft.transfer_target().is_some();
        if self.is_raising_level()
            || is_transferring
            || !self.health().is_usable()
            || !self.knows_log_time(now)
        {
            return;
        }
        // If a transaction is refused, the next one with the same conditions can be tried.
        while let ready = self.waits.take_ready()
            && !ready.is_empty()
        {
            ready.into_iter().for_each(|ctx| self.try_wait(now, ctx));
        }
    }

    fn try_wait(&mut self, now: Now, ctx: Ctx) {
        let Some(wait) = self.waits.get(ctx) else { return };
        let (body, trace) = (awaited(wait.body.clone()), wait.trace.clone());
        let has_space = self.check_space(&body);
        match self.check_level(level_of(&body)).and(has_space) {
            Ok(()) => self.propose(now, ctx, body, trace),
            Err(reason) => self.refuse(ctx, reason),
        }
    }

    fn forward_waits(&mut self, now: Now, leader: NodeId) {
        for ctx in self.waits.unassigned() {
            let Some(wait) = self.waits.get(ctx) else { continue };
            let (body, trace) = (wait.body.clone(), wait.trace.clone());
            let wait_ms = wait.until_ms.saturating_sub(now.monotonic_ms);
            if self.requests.get(ctx).is_some_and(|pending| pending.origin == Origin::Client) {
                self.waits.move_to_leader(ctx);
                self.forward(now, ctx, leader, body, trace, wait_ms);
            } else {
                self.refuse(ctx, Reason::NoLeader);
            }
        }
    }

    /// Whether a transaction continues to wait after this failure. If so, returns it to waiting, or refuses it during
    /// a shutdown.
    pub(super) fn keeps_waiting(&mut self, ctx: Ctx, failure: &Failure) -> bool {
        let Some(wait) = self.waits.get(ctx) else { return false };
        let is_tagged = is_tagged(&wait.body);
        if failure.reason == Reason::Refused(Refusal::ConditionsFail) {
            // A leader reports this only for a guard, which can never hold again.
            let is_outdated = |guard| guard < self.view.users_version || self.waits.is_at_leader(ctx);
            if self.requests.guard(ctx).is_some_and(is_outdated) {
                return false;
            }
            if self.limits.is_shutting_down() {
                self.refuse(ctx, Reason::ShuttingDown);
            } else {
                self.waits.failed(ctx);
                self.requests.set_stage(ctx, Stage::Waiting);
            }
            return true;
        }
        let is_without_leader =
            matches!(failure.reason, Reason::NoLeader | Reason::NoQuorum { .. } | Reason::LeadershipLost);
        let is_repeatable = failure.outcome == Outcome::NotApplied || is_tagged;
        let is_own = self.requests.get(ctx).is_some_and(|pending| pending.origin == Origin::Client);
        if !is_without_leader || !is_repeatable || !is_own || self.limits.is_shutting_down() {
            return false;
        }
        if failure.outcome == Outcome::Unknown {
            self.requests.mark_may_be_applied(ctx);
        }
        self.leader_refused_waits = true;
        self.cancel_at_leader(ctx);
        self.waits.unassign(ctx);
        self.requests.set_stage(ctx, Stage::Waiting);
        true
    }

    /// Whether to wait for a former leader's reply about a transaction. Not needed with a session, since the
    /// transaction can then be repeated safely.
    pub(super) fn awaits_former_leader(&self, ctx: Ctx) -> bool {
        let is_connected =
            |stage| matches!(stage, Stage::Forwarded { to, .. } if self.peers.is_connected(to));
        self.waits.is_at_leader(ctx)
            && self.waits.get(ctx).is_some_and(|wait| !is_tagged(&wait.body))
            && self.requests.get(ctx).is_some_and(|pending| is_connected(pending.stage))
    }

    /// Ends a request whose client is gone, on this server and at the leader.
    pub(super) fn cancel(&mut self, ctx: Ctx) {
        self.cancel_at_leader(ctx);
        self.waits.remove(ctx);
        self.requests.end(ctx);
    }

    /// Tells the leader that a transaction need not wait there any more.
    fn cancel_at_leader(&mut self, ctx: Ctx) {
        let stage = self.requests.get(ctx).map(|pending| pending.stage);
        if let Some(Stage::Forwarded { to, sequence }) = stage.filter(|_| self.waits.is_at_leader(ctx)) {
            self.outbox.send(to, PeerMessage::GiveUp { sequence });
        }
    }

    /// Ends a transaction that another server forwarded and whose client is gone.
    pub(super) fn cancel_forwarded(&mut self, from: NodeId, sequence: u64) {
        if let Some(ctx) = self.waits.forwarded_as(from, sequence) {
            self.cancel(ctx);
        }
    }

    /// Handles a lost connection. The other server forwards its clients' transactions to a leader again, so they end
    /// here. This server does the same with its own transactions that waited there.
    pub(super) fn drop_waits_of(&mut self, peer: NodeId) {
        self.waits.of_peer(peer).into_iter().for_each(|ctx| self.cancel(ctx));
        for ctx in self.requests.forwarded_to(peer) {
            if self.waits.is_at_leader(ctx) {
                let failure = Failure::unknown(Reason::LeadershipLost, self.raft.leader());
                self.respond_or_wait(ctx, Err(failure));
            }
        }
    }

    /// Fails the transactions that wait at a leader, once this server has had no leader for so long that it may be
    /// cut off.
    pub(super) fn fail_waits_at_leader(&mut self) {
        for ctx in self.waits.all() {
            if self.waits.is_at_leader(ctx) {
                self.respond(ctx, Err(Failure::unknown(self.no_leader(), None)));
            }
        }
    }

    /// Ends the waits of a server that is about to stop, so that clients can continue at another one.
    pub(super) fn shut_down_waits(&mut self) {
        for ctx in self.waits.all() {
            let own = self.requests.get(ctx).filter(|pending| pending.origin == Origin::Client);
            match own.map(|pending| pending.stage) {
                Some(Stage::Waiting) => self.refuse(ctx, Reason::ShuttingDown),
                Some(Stage::Forwarded { .. }) if self.waits.is_at_leader(ctx) => {
                    self.cancel_at_leader(ctx);
                    self.respond(ctx, Err(Failure::unknown(Reason::ShuttingDown, self.raft.leader())));
                }
                // It is being tried and ends soon.
                _ => {}
            }
        }
    }
}

/// Converts a transaction into one that is refused, and not recorded in its session, if its conditions do not hold.
fn awaited(body: Body) -> Body {
    match body {
        Body::Write(Write { request: WriteRequest::Txn(txn), map, session, answer_bytes_max }) => {
            Body::Write(Write { request: WriteRequest::AwaitedTxn(txn), map, session, answer_bytes_max })
        }
        body => body,
    }
}

/// Whether the write has a session, so that it is applied only once even if it is repeated.
fn is_tagged(body: &Body) -> bool {
    matches!(body, Body::Write(Write { session: Some(_), .. }))
}
