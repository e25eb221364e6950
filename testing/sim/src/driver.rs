//! Runs the replicas of servers, like the driver thread in production, and checks their effects.

use std::time::Duration;

use raftmap_raft::{AppendResult, Body, Ctx, Event as RaftEvent, LogIndex, NodeId, Term, VoteRequest};
use raftmap_replica::{Effect, Event, Failure, Notice, Now, PeerMessage, Reason, Unfit, Unready};
use raftmap_state::Answer;

use crate::clients::Reply;
use crate::events::{Fetch, SimEvent};
use crate::oracle::{Checked, Violation, broken};
use crate::plan::Spread;
use crate::time::Time;
use crate::world::World;

/// The time to persist or open a store.
pub(crate) const PERSIST_TIME: Spread = Spread(Time::ms(1), Time::ms(200));
/// The time to read the state machine or the log.
pub(crate) const READ_TIME: Spread = Spread(Time(10), Time::ms(3));

impl World {
    /// Adds an event to a server's inbox, and schedules a wake-up.
    pub(crate) fn deliver(&mut self, id: NodeId, event: Event) {
        if let (Event::PeerLost(_), Some(txns)) = (&event, &mut self.range_txns) {
            txns.peer_lost_at = self.now;
        }
        let Some(running) = &mut self.server(id).running else { return };
        running.inbox.push(event);
        if !std::mem::replace(&mut running.woken, true) {
            let delay = self.plan.environment.processing.draw(&mut self.rng);
            self.schedule(delay, SimEvent::Wake(id));
        }
    }

    pub(crate) fn timer(&mut self, id: NodeId, timer: u64) -> Checked {
        match &self.servers[&id].running {
            Some(running) if running.timer == timer => self.wake(id),
            _ => Ok(()),
        }
    }

    /// Runs a server's replica in the order of the production driver: ticks that were skipped while it was idle,
    /// events, and the tick that is due. Then executes the effects.
    pub(crate) fn wake(&mut self, id: NodeId) -> Checked {
        let now = self.now;
        let server = self.server(id);
        let clock = server.clock;
        let (clocks, local) = (clock.now(now), clock.local(now).duration());
        let Some(running) = &mut server.running else { return Ok(()) };
        running.woken = false;
        for _ in 0..running.ticks.take_elapsed(local) {
            running.replica.step(clocks, Event::Tick);
        }
        for event in std::mem::take(&mut running.inbox) {
            running.replica.step(clocks, event);
        }
        if running.ticks.is_due(local) {
            running.replica.step(clocks, Event::Tick);
        }
        let mut effects = running.replica.take_effects(clocks);
        let due = running.ticks.due(running.replica.quiet_ticks());
        let wake_at = running.replica.wake_at_ms().map(Duration::from_millis);
        let due = Time::of(wake_at.map_or(due, |wake_at| wake_at.min(due)));
        running.timer += 1;
        let timer = running.timer;
        self.trace.hash_event(now, "wake", &[id.0, effects.len() as u64]);
        // The server may have had several roles since the last wake-up, and made writes in each. The oracle receives a
        // step-down before all of these writes, and a won election after them.
        if effects.iter().any(follows) {
            self.oracle.follows(id);
        }
        let last_role_change = effects.iter().rev().find(|effect| follows(effect) || leads(effect));
        let ends_as_follower = last_role_change.is_some_and(follows);
        effects.sort_by_key(leads);
        for effect in effects {
            self.execute(id, effect)?;
            // A removed server executes no further effects.
            if self.servers[&id].running.is_none() {
                return Ok(());
            }
        }
        // After a long pause, a server can win an election and learn of a later one at the same time.
        if ends_as_follower {
            self.oracle.follows(id);
        }
        let delay = clock.global(due).max(now + Time(1)) - now;
        self.schedule(delay, SimEvent::Timer(id, timer));
        self.check_memory(id)?;
        self.check_waits(id, clocks)
    }

    /// Checks that a leader runs a waiting transaction as soon as its conditions hold. Otherwise another write could
    /// precede it.
    fn check_waits(&self, id: NodeId, clocks: Now) -> Checked {
        let Some(running) = &self.servers[&id].running else { return Ok(()) };
        let (replica, worker) = (&running.replica, &running.worker);
        let untried = replica.untried_conditions(clocks);
        if untried.is_empty() || !running.inbox.is_empty() || running.had_wrong_state {
            return Ok(());
        }
        let status = replica.status();
        let leads = replica.leads() && status.raft.transfer_target.is_none() && status.state.is_usable();
        // A new leader retries the transactions that it had forwarded earlier after the first entry it applies.
        let applied = worker.machine().applied();
        if !leads || status.raft.applied != applied.index || status.raft.term != applied.term {
            return Ok(());
        }
        let failed = |error| Violation(format!("server {id} cannot read: {error}"));
        let view = running.state.open_view().map_err(failed)?;
        for (map, conditions) in untried {
            if view.meets(map, conditions).map_err(failed)? {
                return broken!("server {id} leaves transactions waiting although {conditions:?} hold");
            }
        }
        Ok(())
    }

    fn execute(&mut self, id: NodeId, effect: Effect) -> Checked {
        match effect {
            Effect::Write(write) => self.queue_write(id, write),
            Effect::RecordApplied(position) => self.record_applied(id, position),
            Effect::Probe => {
                let delay = READ_TIME.draw(&mut self.rng)
                    + self.servers[&id].disk_delay
                    + self.servers[&id].read_delay();
                self.schedule(delay, SimEvent::Probed(id));
                Ok(())
            }
            Effect::DropState => self.drop_state(id),
            Effect::Send { to, batch } => {
                for message in &batch.messages {
                    self.check_promise(id, to, message)?;
                }
                let batch = self.drop_wrong_replies(id, batch);
                self.send(id, to, batch);
                Ok(())
            }
            Effect::Apply(entries) => self.start_apply(id, entries),
            Effect::Subscribe { number, awaited } => {
                let Some(running) = &mut self.server(id).running else { return Ok(()) };
                match running.worker.subscribe(number, awaited) {
                    Ok(event) => self.deliver(id, event),
                    Err(error) => return broken!("the state machine of server {id} fails: {error}"),
                }
                Ok(())
            }
            Effect::Unsubscribe { number } => {
                if let Some(running) = &mut self.server(id).running {
                    running.worker.unsubscribe(number);
                }
                Ok(())
            }
            Effect::PersistState => {
                let delay = PERSIST_TIME.draw(&mut self.rng) + self.servers[&id].disk_delay;
                self.schedule(delay, SimEvent::StatePersisted(id));
                Ok(())
            }
            Effect::FetchSnapshot { from, at_least } => self.fetch_snapshot(id, from, at_least),
            Effect::CancelSnapshot => {
                self.cancel_snapshot(id);
                Ok(())
            }
            Effect::Install { state, position: _ } => {
                let delay = PERSIST_TIME.draw(&mut self.rng);
                self.schedule(delay, SimEvent::Installed(id, state));
                Ok(())
            }
            Effect::Discard(state) => {
                self.server(id).engines.remove(&state);
                Ok(())
            }
            Effect::Fetch { purpose, from, to, max_bytes } => {
                let delay = READ_TIME.draw(&mut self.rng)
                    + self.servers[&id].disk_delay
                    + self.servers[&id].read_delay();
                self.schedule(delay, SimEvent::Fetched(id, Box::new(Fetch { purpose, from, to, max_bytes })));
                Ok(())
            }
            Effect::Answer { ctx, result } => {
                self.finish_request(id, ctx)?;
                // A refusal is a result of the state, too: an addition fails on a value that is wrongly no number.
                let is_from_state = matches!(result, Ok(_) | Err(Failure { reason: Reason::Refused(_), .. }));
                if is_from_state && self.budget.is_state_wrong(id) {
                    self.reply_to_client(id, ctx, Reply::Broken);
                    return Ok(());
                }
                if let Ok(response) = &result {
                    self.check_acknowledgement(response)?;
                }
                self.etcd_call_ends(id, ctx, &result)?;
                self.large_write_continues(ctx, &result)?;
                self.turn_begins(ctx, &result);
                self.range_step_ends(ctx, &result)?;
                let reply = match result {
                    Ok(response) => Reply::Answer(response),
                    Err(failure) => Reply::Failed(failure),
                };
                self.reply_to_client(id, ctx, reply);
                Ok(())
            }
            Effect::Read { ctx } => {
                self.finish_request(id, ctx)?;
                self.check_may_read(id)?;
                self.check_recovered(id)?;
                self.range_read_is_ready(id, ctx)?;
                if let Some(attempt) = self.attempts.get(&ctx).cloned() {
                    let delay = READ_TIME.draw(&mut self.rng) + self.servers[&id].read_delay();
                    self.schedule(delay, SimEvent::Read(id, attempt));
                }
                Ok(())
            }
            Effect::RefusePeer { peer, reason, kind } => self.check_rejection(id, peer, &reason, kind),
            Effect::StoreFormation(founders) => {
                let delay = self.plan.environment.disk.draw(&mut self.rng) + self.servers[&id].disk_delay;
                self.schedule(delay, SimEvent::FormationStored(id, founders));
                Ok(())
            }
            // Addresses never change in the simulator.
            Effect::UpdateAddresses { .. } => Ok(()),
            Effect::Serve(serves) => {
                if let Some(running) = &mut self.server(id).running {
                    running.serves = serves;
                }
                Ok(())
            }
            Effect::Stop { reason, kind: _ } => self.check_permanent_exit(id, &reason),
            Effect::Notice(notice) => self.handle_notice(id, &notice),
        }
    }

    fn finish_request(&mut self, id: NodeId, ctx: Ctx) -> Checked {
        let running = self.server(id).running.as_mut();
        match running.and_then(|running| running.requests.remove(&ctx)) {
            Some(_) => Ok(()),
            None => broken!("request {ctx} at server {id} has two responses"),
        }
    }

    fn check_promise(&mut self, id: NodeId, to: NodeId, message: &PeerMessage) -> Checked {
        let PeerMessage::Raft(message) = message else { return Ok(()) };
        match &message.body {
            Body::Vote(VoteRequest { .. }) => self.oracle.votes(id, message.term, id),
            Body::VoteReply(reply) if reply.granted => self.oracle.votes(id, message.term, to),
            Body::AppendReply(reply) => match reply.result {
                AppendResult::Accepted { matched } => {
                    self.oracle.acknowledges_entries(id, message.term, matched, reply.damage.is_some())
                }
                AppendResult::Rejected { .. } => Ok(()),
            },
            _ => Ok(()),
        }
    }

    fn check_acknowledgement(&mut self, response: &Answer) -> Checked {
        let revision = match response {
            Answer::Put(put) => put.revision,
            Answer::Delete(delete) => delete.revision,
            Answer::Txn(txn) => txn.revision,
            Answer::MapDropped(dropped) => dropped.revision,
            Answer::Versioned(answer) => answer.index,
            Answer::SessionOpened(opened) if !opened.session_id.is_random() => LogIndex(opened.session_id.0),
            Answer::SessionOpened(_) | Answer::Done => return Ok(()),
        };
        self.oracle.client_receives(revision, self.budget.damaged())
    }

    fn handle_notice(&mut self, id: NodeId, notice: &Notice) -> Checked {
        self.trace.text(self.now, || format!("server {id}: {notice:?}"));
        self.check_leader_stays(id, notice)?;
        match notice {
            // No simulated disk goes back in time unnoticed.
            Notice::HistoriesDiffer { .. } | Notice::Refusing(Unready::Conflict(_)) => {
                broken!("server {id} finds that committed entries differ: {notice:?}")
            }
            Notice::Raft(RaftEvent::Leading { term, .. }) => self.oracle.leads(id, *term),
            Notice::TimeResumed { .. } => {
                let running = self.servers[&id].running.as_ref();
                self.times.resumed(running.map_or(Term(0), |running| running.replica.term()));
                Ok(())
            }
            Notice::TimeOutdated { late_ms } => {
                let running = self.servers[&id].running.as_ref();
                let term = running.map_or(Term(0), |running| running.replica.term());
                self.times.set_back(term, *late_ms)
            }
            Notice::Raft(RaftEvent::AcknowledgedLost { .. }) => {
                broken!(
                    "server {id} says that a server lost acknowledged entries, sending them again: {notice:?}"
                )
            }
            Notice::Raft(RaftEvent::Repaired { .. }) | Notice::Joined(_) => {
                self.server(id).copy = None;
                self.budget.joined(id);
                self.end_damage_if_complete(id);
                self.oracle.repaired(id);
                Ok(())
            }
            Notice::Diverged { .. } | Notice::StatesDiffer if !self.budget.any_state_was_wrong() => {
                broken!("server {id} reports a state mismatch, but no state is wrong: {notice:?}")
            }
            Notice::Quarantined { .. }
                if !self.budget.is_state_wrong(id) && !self.has_scanned_corruption(id) =>
            {
                broken!("server {id} is quarantined, but its state is right: {notice:?}")
            }
            Notice::GivingWay { reason, .. } => {
                self.count_repair(match reason {
                    Unfit::DiskFull => "leaders that gave way for a full disk",
                    Unfit::DiskSlow { .. } => "leaders that gave way for a slow disk",
                    Unfit::AppliesSlowly => "leaders that gave way for slow applying",
                    Unfit::Lags => "leaders that gave way because they lagged",
                    Unfit::Stalled(_) => "leaders that gave way because they were stuck",
                });
                Ok(())
            }
            Notice::Quarantined { .. } => {
                self.budget.state_is_wrong_again(id);
                self.count_repair("quarantines");
                Ok(())
            }
            _ => Ok(()),
        }
    }
}

fn leads(effect: &Effect) -> bool {
    matches!(effect, Effect::Notice(Notice::Raft(RaftEvent::Leading { .. })))
}

fn follows(effect: &Effect) -> bool {
    matches!(
        effect,
        Effect::Notice(Notice::Raft(RaftEvent::Following { .. } | RaftEvent::SteppedDown { .. }))
    )
}
