//! What the workers of a round share: the numbers of their transactions, and the history.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use fastrand::Rng;
use raftmap_lincheck::transactions::{self as history, Step, Transaction};

use super::plan::{self, GROUP_SIZE, Planned, Reply, Via};
use super::range_plan::{self, Action};
use super::report::TransactionsReport;
use crate::redis_session::{Call, Outcome};

pub(super) struct Recorder {
    prefix: String,
    pause_max: Duration,
    began: Instant,
    drawn: AtomicU64,
    is_stopped: AtomicBool,
    recorded: Mutex<Recorded>,
}

#[derive(Default)]
struct Recorded {
    history: Vec<Transaction>,
    report: TransactionsReport,
}

impl Recorder {
    pub(super) fn new(prefix: &str, pause_max: Duration) -> Self {
        Self {
            prefix: prefix.to_owned(),
            pause_max,
            began: Instant::now(),
            drawn: AtomicU64::new(0),
            is_stopped: AtomicBool::new(false),
            recorded: Mutex::default(),
        }
    }

    pub(super) fn stop(&self) {
        self.is_stopped.store(true, Ordering::Relaxed);
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.is_stopped.load(Ordering::Relaxed)
    }

    pub(super) fn draw(&self, via: Via, rng: &mut Rng) -> Vec<Planned> {
        plan::draw(&self.prefix, self.drawn.fetch_add(1, Ordering::Relaxed), via, rng)
    }

    pub(super) fn draw_with_ranges(&self, rng: &mut Rng) -> Vec<Action> {
        range_plan::draw(&self.prefix, self.drawn.fetch_add(1, Ordering::Relaxed), rng)
    }

    /// The pause after a transaction. Half of them have none, so that conflicts also occur at a low rate.
    pub(super) fn pause(&self, rng: &mut Rng) -> Duration {
        if rng.bool() { Duration::ZERO } else { self.pause_max.mul_f64(rng.f64()) }
    }

    /// For each group so far, reads of all its keys.
    pub(super) fn all_reads(&self) -> impl Iterator<Item = Vec<Action>> {
        let groups = self.drawn.load(Ordering::Relaxed).div_ceil(GROUP_SIZE);
        (0..groups).map(|group| range_plan::all_reads(&self.prefix, group))
    }

    pub(super) fn record(&self, client: u64, via: Via, steps: &[Planned], mut call: Call<Vec<Reply>>) {
        let replies =
            if let Outcome::Done(replies) = &mut call.outcome { std::mem::take(replies) } else { Vec::new() };
        let mut replies = replies.into_iter();
        self.record_steps(
            client,
            via,
            steps.iter().map(|step| step.recorded(replies.next())).collect(),
            &call,
        );
    }

    pub(super) fn record_steps<T>(&self, client: u64, via: Via, steps: Vec<Step>, call: &Call<T>) {
        let outcome = match call.outcome {
            Outcome::Done(_) => history::Outcome::Done,
            Outcome::Unknown => history::Outcome::Unknown,
            Outcome::NotApplied => history::Outcome::NotApplied,
        };
        let nanoseconds =
            |at: Instant| u64::try_from((at - self.began).as_nanos()).expect("a round is short");
        let transaction = Transaction {
            client,
            via: via.to_string(),
            call: nanoseconds(call.began),
            end: nanoseconds(call.ended),
            outcome,
            steps,
        };
        let mut recorded = self.lock();
        recorded.report.count(&transaction);
        recorded.history.push(transaction);
    }

    /// Notes how often the function of a typed transaction ran.
    pub(super) fn record_attempts(&self, attempts: u32) {
        self.lock().report.count_attempts(attempts);
    }

    pub(super) fn report(&self) -> TransactionsReport {
        self.lock().report.clone()
    }

    pub(super) fn history(&self) -> Vec<Transaction> {
        self.lock().history.clone()
    }

    fn lock(&self) -> MutexGuard<'_, Recorded> {
        self.recorded.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
