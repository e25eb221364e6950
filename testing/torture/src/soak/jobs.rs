//! A job queue with the keys that BullMQ has: a hash for each job, lists of waiting and of active jobs, a sorted set of
//! the latest finished ones, and a stream of events.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::sleep;
use std::time::{Duration, Instant};

use redis::{Connection, RedisResult, cmd};
use tokio::task::JoinSet;

use super::meter::Meter;
use crate::error::Failure;
use crate::redis_session::{RETRY_DELAY, Session, Sessions};

/// Each adds a job per [`JOB_INTERVAL`].
const PRODUCERS: u64 = 4;
const JOB_INTERVAL: Duration = Duration::from_millis(20);
/// Enough to catch up soon after a fault.
const WORKERS: u64 = 16;
const DRAIN_TIMEOUT: Duration = Duration::from_secs(60);

const ADD: &str = "
    redis.call('hset', 'job:' .. ARGV[1], 'data', string.rep('x', 1024))
    redis.call('lpush', 'waiting', ARGV[1])
    redis.call('xadd', 'events', 'maxlen', '~', 10000, '*', 'added', ARGV[1])";
const FINISH: &str = "
    if redis.call('lrem', ARGV[2], 1, ARGV[1]) == 0 then return end
    redis.call('set', 'result:' .. ARGV[1], 'done', 'ex', 60)
    redis.call('zadd', 'finished', redis.call('incr', 'count'), ARGV[1])
    redis.call('xadd', 'events', 'maxlen', '~', 10000, '*', 'finished', ARGV[1])
    if redis.call('zcard', 'finished') > 1000 then
        redis.call('del', 'job:' .. redis.call('zpopmin', 'finished')[1])
    end";

/// The jobs that must still run, and when they were added.
#[derive(Clone, Default)]
struct Open(Arc<Mutex<BTreeMap<u64, Instant>>>);

impl Open {
    fn jobs(&self) -> MutexGuard<'_, BTreeMap<u64, Instant>> {
        self.0.lock().expect("no holder panics")
    }
}

pub(super) struct Jobs {
    producers: Sessions,
    workers: Sessions,
    open: Open,
    /// Workers return the number of their jobs.
    threads: JoinSet<Result<u64, String>>,
}

impl Jobs {
    /// `folder` contains the servers' directories.
    pub(super) fn start(folder: &Path, seed: u64, meter: &Meter) -> Self {
        let (mut producers, mut workers) = (Sessions::new(folder, seed), Sessions::new(folder, !seed));
        let (open, mut threads) = (Open::default(), JoinSet::new());
        for number in 0..PRODUCERS {
            let (session, open) = (producers.open(), open.clone());
            threads.spawn_blocking(move || produce(number, session, &open).map(|()| 0));
        }
        for number in 0..WORKERS {
            let (session, open, meter) = (workers.open(), open.clone(), meter.clone());
            threads.spawn_blocking(move || work(&format!("active:{number}"), session, &open, &meter));
        }
        Self { producers, workers, open, threads }
    }

    pub(super) fn has_failed(&self) -> bool {
        // Each thread that still runs has a reference.
        Arc::strong_count(&self.open.0) <= self.threads.len()
    }

    /// Returns the number of jobs if all acknowledged ones have run.
    pub(super) async fn finish(self) -> Result<u64, Failure> {
        drop(self.producers);
        let deadline = Instant::now() + DRAIN_TIMEOUT;
        loop {
            tokio::time::sleep(10 * RETRY_DELAY).await;
            if self.open.jobs().is_empty() || Instant::now() > deadline {
                break;
            }
        }
        drop(self.workers);
        let count =
            self.threads.join_all().await.into_iter().sum::<Result<u64, _>>().map_err(Failure::Redis)?;
        match self.open.jobs().first_key_value() {
            Some((job, _)) => Err(Failure::Redis(format!("job {job} was acknowledged, but never ran"))),
            None => Ok(count),
        }
    }
}

fn produce(mut job: u64, mut session: Session, open: &Open) -> Result<(), String> {
    while session.goes_on() {
        let began = Instant::now();
        job += PRODUCERS;
        open.jobs().insert(job, began);
        if session.call(|redis| cmd("EVAL").arg(ADD).arg(0).arg(job).exec(redis))?.done().is_none() {
            open.jobs().remove(&job);
        }
        sleep(JOB_INTERVAL.saturating_sub(began.elapsed()));
    }
    Ok(())
}

fn work(active: &str, mut session: Session, open: &Open, meter: &Meter) -> Result<u64, String> {
    let mut count = 0;
    while session.goes_on() {
        let Some(&Some((job, has_data))) = session.call(|redis| take(redis, active))?.done() else {
            continue;
        };
        if let Some(added) = open.jobs().remove(&job) {
            if !has_data {
                return Err(format!("the data of job {job} is lost"));
            }
            meter.record(added.elapsed());
            count += 1;
        }
        session.call(|redis| cmd("EVAL").arg(FINISH).arg(0).arg(job).arg(active).exec(redis))?;
    }
    Ok(count)
}

/// The next job, and whether its data exists. A call without a response may have left one in the list `active`.
fn take(redis: &mut Connection, active: &str) -> RedisResult<Option<(u64, bool)>> {
    let job = match cmd("LINDEX").arg(active).arg(0).query(redis)? {
        None => cmd("BLMOVE").arg(&["waiting", active, "RIGHT", "LEFT", "1"]).query(redis)?,
        left => left,
    };
    job.map(|job: u64| Ok((job, cmd("HEXISTS").arg(format!("job:{job}")).arg("data").query(redis)?)))
        .transpose()
}
