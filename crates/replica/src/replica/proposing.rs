//! The last step before the log: a leader's commands pass the [turns](crate::turns), and get their time.

use raftmap_raft::{Ctx, Input};
use raftmap_state::{Body, Command, MapName, Outcome, TraceContext, Write};

use super::Replica;
use super::turns_of_term::{Leading, Ticket};
use crate::failure::{Failure, Reason};
use crate::interface::event::Now;
use crate::requests::pending::{Origin, Stage, is_renewal};
use crate::turns::{Admitted, Proposal, TurnTime, Turns};

/// A held command is refused this long before its deadline. If a follower reached the deadline first, it would have to
/// report an unknown outcome.
const REFUSAL_AHEAD_MS: u64 = 300;

impl Replica {
    /// Proposes a command, at once or after the turn that holds it.
    pub(super) fn propose(&mut self, now: Now, ctx: Ctx, body: Body, trace: Option<TraceContext>) {
        if let Some(write) = self.joinable(ctx, &body)
            && self.retries.join(ctx, write, self.requests.guard(ctx))
        {
            return self.requests.set_stage(ctx, Stage::Proposed);
        }
        let now_ms = now.monotonic_ms;
        let (peer, until_ms) = self.requests.get(ctx).map_or((None, now_ms), |pending| {
            let peer = if let Origin::Peer { node, .. } = pending.origin { Some(node) } else { None };
            (peer, pending.deadline_ms.saturating_sub(REFUSAL_AHEAD_MS))
        });
        self.propose_or_hold(now, Proposal::new((ctx, trace), body, peer, until_ms));
        if self.turns.are_active() {
            self.advance_turns(now);
        }
    }

    /// The write of a command, if its [retries](crate::requests::retries) share an entry.
    fn joinable<'a>(&self, ctx: Ctx, body: &'a Body) -> Option<&'a Write> {
        let Body::Write(write @ Write { session: Some(_), .. }) = body else { return None };
        (body.size_bytes() >= self.config.joined_retry_bytes_min && self.waits.get(ctx).is_none())
            .then_some(write)
    }

    /// Gives the result of an entry to the retries that have waited for it.
    pub(super) fn answer_retries(&mut self, outcome: &Outcome) {
        for ctx in self.retries.applied(outcome.index) {
            let refused = |refusal| Failure::not_applied(Reason::Refused(refusal), None);
            self.respond(ctx, outcome.result.clone().map_err(refused));
        }
    }

    fn leading(&mut self) -> &mut Leading {
        self.end_earlier_turns();
        let (term, last) = (self.raft.term(), self.raft.last_index());
        self.turns.0.get_or_insert_with(|| Leading::new(term, last))
    }

    fn turns(&mut self) -> &mut Turns<Ticket> {
        &mut self.leading().turns
    }

    pub(super) fn turn_time(&self, now: Now) -> TurnTime {
        // Without a time to stamp, nothing expires.
        let log_time_ms = self.log_time_to_send_ms(now).unwrap_or(self.view.log_time_ms);
        TurnTime {
            monotonic_ms: now.monotonic_ms,
            cluster_ms: self.view.time_offset.cluster_time_ms(log_time_ms),
        }
    }

    /// The maps whose expiry a command must hold now, with their ceilings in log time.
    fn held_expiry(&self, now: Now) -> Vec<(MapName, u64)> {
        let Some(leading) = self.turns.0.as_ref().filter(|it| it.turns.is_active()) else {
            return Vec::new();
        };
        let mut held = leading.turns.held_expiry(self.turn_time(now).cluster_ms);
        held.iter_mut().for_each(|(_, time_ms)| *time_ms = self.view.time_offset.log_time_ms(*time_ms));
        held
    }

    /// Logs the ceilings that time has passed or turns have lifted, so that they precede the next stamp.
    fn log_ceilings(&mut self, now: Now) {
        if !self.turns.are_active() {
            return;
        }
        let ceilings = self.held_expiry(now);
        let cluster_ms = self.turn_time(now).cluster_ms;
        if ceilings == self.leading().logged_ceilings && !self.turns().has_unlogged_ceiling(cluster_ms) {
            return;
        }
        let (ctx, index) = (self.own_request(now), self.raft.last_index().next());
        let body = Body::HoldExpiry(ceilings.clone());
        let command = Command { stamped_time_ms: self.log_time_to_send_ms(now), trace: None, body };
        self.requests.set_stage(ctx, Stage::Proposed);
        self.raft.step(Input::Propose { ctx, command: command.encode() });
        if self.raft.last_index() >= index {
            self.leading().logged_ceilings = ceilings;
            self.turns().ceilings_logged(cluster_ms);
        }
    }

    fn propose_or_hold(&mut self, now: Now, proposal: Proposal<Ticket>) {
        debug_assert!(self.raft.is_leader(), "only a leader proposes");
        self.end_earlier_turns();
        self.log_ceilings(now);
        let (index, time) = (self.raft.last_index().next(), self.turn_time(now));
        let Admitted { ticket: (ctx, trace), body } = match self.turns().admit(time, index, proposal) {
            Ok(admitted) => admitted,
            Err(proposal) => return self.hold(*proposal),
        };
        self.pacing.proposed(body.size_bytes(), !is_renewal(&body));
        let command = Command { stamped_time_ms: self.log_time_to_send_ms(now), trace, body };
        let encoded = command.encode_guarded(self.requests.guard(ctx));
        self.requests.set_stage(ctx, Stage::Proposed);
        self.raft.step(Input::Propose { ctx, command: encoded.clone() });
        if self.raft.last_index() >= index {
            let index = self.raft.last_index();
            self.turns().proposed(index, &command.body, &encoded);
            if let Some(write) = self.joinable(ctx, &command.body) {
                self.retries.proposed(index, write.clone(), self.requests.guard(ctx));
            }
        }
    }

    fn hold(&mut self, proposal: Proposal<Ticket>) {
        let (ctx, held_bytes) = (proposal.ticket.0, self.turns().held_bytes());
        match self.limits.check_queue(held_bytes, &proposal.body) {
            Ok(()) => self.turns().hold(proposal),
            Err(reason) => self.refuse(ctx, reason),
        }
    }

    /// Proposes the commands that no turn holds any longer, and refuses those that cannot wait.
    pub(super) fn advance_turns(&mut self, now: Now) {
        self.end_earlier_turns();
        if !self.turns.are_active() {
            return;
        }
        let (time, applied) = (self.turn_time(now), self.view.applied);
        while let released = self.turns().take_released(time, applied)
            && !released.is_empty()
        {
            for proposal in released {
                if self.requests.get(proposal.ticket.0).is_some() {
                    self.propose_or_hold(now, proposal);
                }
            }
        }
        self.log_ceilings(now);
    }

    /// Called with each tick.
    pub(super) fn refuse_long_held(&mut self, now: Now) {
        let Some(Leading { turns, .. }) = &mut self.turns.0 else { return };
        for Proposal { ticket: (ctx, _), .. } in turns.take_overdue(now.monotonic_ms) {
            self.refuse(ctx, Reason::Held);
        }
    }

    /// Forgets the turns of a term in which this server no longer leads. Their held commands go to the next leader.
    fn end_earlier_turns(&mut self) {
        let leading = self.raft.is_leader().then(|| self.raft.term());
        let Some(Leading { mut turns, .. }) = self.turns.0.take_if(|it| Some(it.term) != leading) else {
            return;
        };
        for Proposal { ticket: (ctx, trace), body, .. } in turns.take_held() {
            if self.waits.get(ctx).is_some() {
                self.respond_or_wait(ctx, Err(Failure::not_applied(Reason::NoLeader, self.raft.leader())));
            } else {
                self.queue.push_command(ctx, body, trace);
            }
        }
    }
}
