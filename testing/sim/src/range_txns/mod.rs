//! Transactions over two maps that read ranges and add to numbers, while other writes change, renew and drop their keys.
//!
//! After a conflict, a transaction takes a turn. Its commit must then succeed, unless a fault has ended that turn.
//!
//! | file | has |
//! |---|---|
//! | `program` | what a transaction reads and writes |
//! | `attempt` | its requests |
//! | `model` | the check that no commit has a phantom |

pub(crate) mod attempt;
mod model;
pub(crate) mod program;

use fastrand::Rng;
use raftmap_raft::{Ctx, Entry, NodeId};
use raftmap_state::{SessionId, SessionTag, TxnAnswer};

use self::attempt::Attempt;
use self::model::Model;
use self::program::Program;
use crate::oracle::{Checked, Violation, broken};
use crate::plan::Spread;
use crate::time::Time;

pub(crate) const WORKERS: usize = 3;
pub(crate) const PLAIN_WRITE_INTERVAL: Spread = Spread(Time::ms(1), Time::ms(400));
pub(crate) const THINK_TIME: Spread = Spread(Time::ms(1), Time::ms(600));
/// Between two requests of an attempt.
pub(crate) const STEP_DELAY: Spread = Spread(Time(50), Time::ms(40));
pub(crate) const STEP_TIMEOUT: Time = Time::secs(3);
pub(crate) const RETRIES_MAX: u32 = 2;
/// Even a leader with a fast clock keeps a silent turn for this long.
pub(crate) const TURN_TIME: Time = Time::secs(4);

pub(crate) struct RangeTxns {
    pub(crate) rng: Rng,
    pub(crate) model: Model,
    pub(crate) workers: [Worker; WORKERS],
    pub(crate) attempts: u32,
    pub(crate) session: Option<SessionId>,
    pub(crate) opening: Option<Ctx>,
    /// When a server has last lost its connection to another, which ends the turns of that one.
    pub(crate) peer_lost_at: Time,
}

#[derive(Default)]
pub(crate) struct Worker {
    pub(crate) attempt: Option<Attempt>,
    /// The program of the last attempt, if that has had a conflict.
    pub(crate) lost: Option<Program>,
    pub(crate) server: Option<NodeId>,
    pub(crate) waits_for: Option<Ctx>,
    /// The number of its latest timer. Earlier ones are ignored.
    pub(crate) timer: u64,
}

impl RangeTxns {
    pub(crate) fn new(rng: Rng) -> Self {
        let (model, workers) = (Model::new(), Default::default());
        Self { rng, model, workers, attempts: 0, session: None, opening: None, peer_lost_at: Time(0) }
    }

    /// Checks the next committed entry.
    pub(crate) fn commit(&mut self, entry: &Entry) -> Checked {
        self.model.commit(entry)
    }

    pub(crate) fn take_waiting(&mut self, ctx: Ctx) -> Option<usize> {
        self.workers.iter_mut().position(|worker| worker.waits_for.take_if(|it| *it == ctx).is_some())
    }

    pub(crate) fn tag(&self, nth: usize) -> Option<SessionTag> {
        let number = |worker: &Worker| worker.attempt.as_ref().map(|it| u64::from(it.number));
        let acknowledged_below = self.workers.iter().filter_map(number).min()?;
        Some(SessionTag {
            session_id: self.session?,
            sequence: number(&self.workers[nth])?,
            acknowledged_below,
        })
    }

    /// Checks the response to the commit of an attempt. Returns what to count it as.
    pub(crate) fn check_commit(
        &mut self,
        attempt: &Attempt,
        answer: &TxnAnswer,
        now: Time,
    ) -> Result<&'static str, Violation> {
        let Attempt { number, program, .. } = attempt;
        self.model.check_outcome(*number, answer.succeeded.then_some(answer.revision))?;
        let has_lasted = attempt.turn.as_ref().is_some_and(|turn| {
            attempt.retries == 0
                && self.peer_lost_at < turn.asked_at
                && now < turn.asked_at + TURN_TIME
                && self.model.is_undisturbed(turn.began, answer.revision)
        });
        match (answer.succeeded, has_lasted) {
            (false, true) => {
                broken!(
                    "ranges: transaction {number} loses in its turn, at entry {}: {program:?}",
                    answer.revision
                )
            }
            (false, false) => Ok("conflicts of transactions with ranges"),
            (true, true) => Ok("transactions with ranges in a turn"),
            (true, false) if attempt.retries > 0 => Ok("retried transactions with ranges"),
            (true, false) => Ok("transactions with ranges"),
        }
    }
}
