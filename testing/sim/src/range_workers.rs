//! Runs the clients of [`crate::range_txns`] in the world.

use raftmap_raft::{Ctx, NodeId, Outcome};
use raftmap_replica::{Failure, Reason, RequestKind};
use raftmap_state::{Answer, LEVEL_OF_RANGE_TXNS, Refusal, SessionId, TurnId};

use crate::events::SimEvent;
use crate::oracle::{Checked, broken};
use crate::plan::Spread;
use crate::range_txns::attempt::{Attempt, Step};
use crate::range_txns::program::{Program, draw_plain_write};
use crate::range_txns::{
    PLAIN_WRITE_INTERVAL, RETRIES_MAX, RangeTxns, STEP_DELAY, STEP_TIMEOUT, THINK_TIME, Worker,
};
use crate::world::World;

impl World {
    fn range_txns(&mut self) -> &mut RangeTxns {
        self.range_txns.as_mut().expect("the run has them")
    }

    fn draw_running_server(&mut self) -> Option<NodeId> {
        let running: Vec<_> =
            self.ids().into_iter().filter(|id| self.servers[id].running.is_some()).collect();
        self.range_txns().rng.choice(running)
    }

    fn wake_worker(&mut self, nth: usize, after: Spread) {
        let txns = self.range_txns();
        txns.workers[nth].timer += 1;
        let (delay, timer) = (after.draw(&mut txns.rng), txns.workers[nth].timer);
        self.schedule(delay, SimEvent::RangeTxn(nth, timer));
    }

    /// Makes a plain write, or opens the session of the workers.
    pub(crate) fn write_to_ranges(&mut self) -> Checked {
        if self.faults_ended {
            return Ok(());
        }
        let delay = PLAIN_WRITE_INTERVAL.draw(&mut self.range_txns().rng);
        self.schedule(delay, SimEvent::RangeWrite);
        let Some(id) = self.draw_running_server() else { return Ok(()) };
        let txns = self.range_txns();
        if txns.session.is_none() && txns.rng.u8(..10) == 0 {
            let open = RequestKind::OpenSession(SessionId::random(txns.rng.u64(..)));
            self.range_txns().opening = Some(self.request(id, open));
        } else {
            let write = draw_plain_write(&mut txns.rng);
            self.request(id, RequestKind::Write(write));
        }
        Ok(())
    }

    /// Sends the next request of a worker, unless its last one has timed out.
    pub(crate) fn continue_range_txn(&mut self, nth: usize, timer: u64) -> Checked {
        if self.faults_ended || self.range_txns().workers[nth].timer != timer {
            return Ok(());
        }
        if self.range_txns().workers[nth].waits_for.take().is_some() {
            return self.range_step_fails(nth, Outcome::Unknown);
        }
        let Some(any) = self.draw_running_server() else {
            self.wake_worker(nth, THINK_TIME);
            return Ok(());
        };
        if self.range_txns().workers[nth].attempt.is_none() {
            self.begin_attempt(nth, any)?;
        }
        let txns = self.range_txns();
        let Worker { attempt: Some(attempt), server, .. } = &mut txns.workers[nth] else { return Ok(()) };
        if matches!(attempt.step, Step::Read | Step::Compare(_)) {
            *server = Some(any);
        }
        if matches!(attempt.step, Step::Commit(_)) && attempt.retries == 0 {
            txns.model.may_commit(attempt.number, attempt.program.clone(), attempt.reads.found.clone());
        }
        let (id, kind, number) = (*server.get_or_insert(any), attempt.request(), attempt.number);
        self.trace.text(self.now, || format!("transaction {number} → server {id}: {kind:?}"));
        self.range_txns().workers[nth].waits_for = Some(self.request(id, kind));
        self.wake_worker(nth, Spread(STEP_TIMEOUT, STEP_TIMEOUT));
        Ok(())
    }

    /// Without a turn, it also runs below its feature level, where the replica must refuse it.
    fn begin_attempt(&mut self, nth: usize, id: NodeId) -> Checked {
        let (Some(txns), Some(running)) = (&mut self.range_txns, &self.servers[&id].running) else {
            return Ok(());
        };
        let lost = txns.workers[nth].lost.take();
        let wants_turn = lost.is_some() || txns.rng.u8(..5) == 0;
        txns.attempts += 1;
        let mut attempt = Attempt::new(txns.attempts, lost.unwrap_or_else(|| Program::draw(&mut txns.rng)));
        if wants_turn && running.worker.view().level >= LEVEL_OF_RANGE_TXNS {
            attempt.take_turn(TurnId(txns.rng.u64(..)), &running.state, self.now)?;
        }
        (txns.workers[nth].attempt, txns.workers[nth].server) = (Some(attempt), Some(id));
        Ok(())
    }

    /// Lets a worker read the state of a server, if the request is one of theirs.
    pub(crate) fn range_read_is_ready(&mut self, id: NodeId, ctx: Ctx) -> Checked {
        let (Some(txns), Some(running)) = (&mut self.range_txns, &self.servers[&id].running) else {
            return Ok(());
        };
        let Some(nth) = txns.take_waiting(ctx) else { return Ok(()) };
        if self.budget.is_state_wrong(id) {
            return self.range_step_fails(nth, Outcome::NotApplied);
        }
        let tag = txns.tag(nth);
        if let Some(attempt) = &mut txns.workers[nth].attempt {
            attempt.read(&running.state, tag, &mut txns.rng)?;
        }
        self.wake_worker(nth, STEP_DELAY);
        Ok(())
    }

    /// Handles the response of a server, if it is for one of these transactions.
    pub(crate) fn range_step_ends(&mut self, ctx: Ctx, result: &Result<Answer, Failure>) -> Checked {
        let Some(txns) = &mut self.range_txns else { return Ok(()) };
        if let (true, Ok(Answer::SessionOpened(opened))) = (txns.opening == Some(ctx), result) {
            txns.session = Some(opened.session_id);
        }
        let Some(nth) = txns.take_waiting(ctx) else { return Ok(()) };
        let answer = match result {
            Ok(Answer::Txn(answer)) => Some(answer),
            Ok(_) => None,
            Err(Failure { reason: Reason::Refused(refusal @ Refusal::SequenceReused { .. }), .. }) => {
                return broken!("ranges: a retry counts as another request: {refusal}");
            }
            Err(failure) => {
                txns.session.take_if(|id| {
                    failure.reason == Reason::Refused(Refusal::SessionUnknown { session_id: *id })
                });
                return self.range_step_fails(nth, failure.outcome);
            }
        };
        let worker = &mut txns.workers[nth];
        let Some((attempt, answer)) =
            worker.attempt.take_if(|it| matches!(it.step, Step::Commit(_))).zip(answer)
        else {
            worker.attempt.iter_mut().for_each(|attempt| attempt.written(answer.map(|it| it.revision)));
            self.wake_worker(nth, STEP_DELAY);
            return Ok(());
        };
        worker.lost = (!answer.succeeded).then(|| attempt.program.clone());
        let kind = txns.check_commit(&attempt, answer, self.now)?;
        self.count_repair(kind);
        self.wake_worker(nth, if answer.succeeded { THINK_TIME } else { STEP_DELAY });
        Ok(())
    }

    /// Retries a commit with a session tag, whose ranges another server then compares. Otherwise the attempt ends.
    fn range_step_fails(&mut self, nth: usize, outcome: Outcome) -> Checked {
        self.wake_worker(nth, THINK_TIME);
        let txns = self.range_txns();
        let Some(mut attempt) = txns.workers[nth].attempt.take() else { return Ok(()) };
        match &attempt.step {
            Step::Commit(_) if outcome == Outcome::NotApplied && attempt.retries == 0 => {
                txns.model.check_outcome(attempt.number, None)?;
            }
            Step::Commit(commit) if commit.session.is_some() && attempt.retries < RETRIES_MAX => {
                (attempt.step, attempt.retries) = (Step::Compare(commit.clone()), attempt.retries + 1);
                txns.workers[nth].attempt = Some(attempt);
                return Ok(());
            }
            _ => {}
        }
        if let (Some(end), Some(id)) = (attempt.end_of_turn(), self.draw_running_server()) {
            self.request(id, end);
        }
        Ok(())
    }
}
