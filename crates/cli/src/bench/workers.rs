//! Runs a load. Each client waits for a response before its next request, which it sends immediately or at the time
//! set by the pacer.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::try_join_all;
use indicatif::ProgressBar;
use tokio::sync::mpsc::UnboundedReceiver;

use super::keys::{Keys, key};
use super::latencies::Measurements;
use super::load::Load;
use super::pace;
use super::record::{Recorder, progress_line};
use super::report::Report;
use super::target::{Target, Targets};
use crate::exit::Failure;

/// How many requests are in flight while all keys are written for the first time.
const FILLERS: u32 = 8;
/// The maximum number of keys in one of these requests.
const FILL_KEYS: u32 = 128;
/// The maximum size of the values in one of these requests. A single value may be larger.
const FILL_BYTES: u32 = 1 << 20;

/// The pause after a failed request, which prevents a tight loop while servers are down.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_millis(10);

/// The size of the pool of random bytes from which values are cut at random positions.
const POOL_BYTES: usize = 4 << 20;

impl Load {
    /// Runs the load for the configured time.
    pub(super) async fn run(self, targets: &Targets) -> Result<Report, Failure> {
        if self.mix.gets_percent > 0 {
            self.fill(targets).await?;
        }
        // The sleep starts when this future is first polled, which is when the load starts.
        let over = async { tokio::time::sleep(self.warm_up + self.measured).await };
        Ok(self.run_until(targets, over).await?.0)
    }

    /// Runs the load until `event` completes. Also returns its result.
    pub(super) async fn run_until<T>(
        self,
        targets: &Targets,
        event: impl Future<Output = T>,
    ) -> Result<(Report, T), Failure> {
        let (pool, keys) = (pool(), Keys::new(self.distribution, self.keys));
        let (over, clients) = (Arc::new(AtomicBool::new(false)), usize::from(self.clients));
        let mut recorder = Recorder::new(self);
        let mut workers = Vec::new();
        for n in 0..clients {
            let (target, measurements) = (targets.of_client(n).await?, recorder.share(n));
            let (keys, pool) = (keys.clone(), pool.clone());
            workers.push(Worker { load: self, target, keys, pool, due: None, measurements });
        }
        if let Some(rate) = self.rate {
            let due = pace::start(rate, clients, Arc::clone(&over));
            let due =
                due.map_err(|error| Failure::Failed(format!("cannot start the pacer thread: {error}")))?;
            workers.iter_mut().zip(due).for_each(|(worker, due)| worker.due = Some(due));
        }
        let begin = recorder.begin();
        let run = |worker: Worker| tokio::spawn(worker.run(begin, Arc::clone(&over)));
        let tasks: Vec<_> = workers.into_iter().map(run).collect();
        let happened = tokio::select! {
            happened = event => happened,
            never = recorder.every_second() => match never {},
        };
        over.store(true, Ordering::Release);
        let report = recorder.finish();
        for task in tasks {
            task.await.map_err(|error| Failure::Failed(format!("a client failed: {error}")))?;
        }
        Ok((report, happened))
    }

    /// Writes every key once, so that gets find a value.
    pub(super) async fn fill(&self, targets: &Targets) -> Result<(), Failure> {
        let (pool, line) = (pool(), progress_line(*self));
        let filled = try_join_all((0..FILLERS).map(|n| self.fill_share(targets, n, &pool, &line))).await;
        line.finish_and_clear();
        filled.map(drop)
    }

    async fn fill_share(
        &self,
        targets: &Targets,
        n: u32,
        pool: &Bytes,
        line: &ProgressBar,
    ) -> Result<(), Failure> {
        let mut target = targets.of_client(n as usize).await?;
        let step = FILL_KEYS.min(FILL_BYTES / self.value_bytes.max(1)).max(1);
        for from in (n * step..self.keys).step_by((FILLERS * step) as usize) {
            let to = self.keys.min(from + step);
            target.put_many((from..to).map(|number| (key(number), self.value(pool))).collect()).await?;
            line.inc((to - from).into());
            line.set_message(format!("{} of {} keys written", line.position(), self.keys));
        }
        Ok(())
    }

    fn value(&self, pool: &Bytes) -> Bytes {
        let bytes = self.value_bytes as usize;
        let start = fastrand::usize(..=pool.len() - bytes);
        pool.slice(start..start + bytes)
    }
}

fn pool() -> Bytes {
    std::iter::repeat_with(|| fastrand::u8(..)).take(POOL_BYTES).collect()
}

/// One client.
struct Worker {
    load: Load,
    target: Target,
    keys: Keys,
    pool: Bytes,
    /// The times at which its requests are due, if there is a fixed rate.
    due: Option<UnboundedReceiver<Instant>>,
    measurements: Arc<Mutex<Measurements>>,
}

impl Worker {
    /// Sends requests until `over` is set. Only those sent after `begin` and completed before the end count.
    async fn run(mut self, begin: Instant, over: Arc<AtomicBool>) {
        loop {
            let due = match &mut self.due {
                None => Some(Instant::now()),
                Some(due) => due.recv().await,
            };
            let Some(due) = due.filter(|_| !over.load(Ordering::Acquire)) else { return };
            let is_get = fastrand::u8(..100) < self.load.mix.gets_percent;
            let result = match self.load.pipeline {
                1 => self.request(is_get).await,
                _ => self.pipeline(is_get).await,
            };
            let answered = Instant::now();
            if over.load(Ordering::Acquire) {
                return;
            }
            let failed = result.is_err();
            for _ in 0..self.load.pipeline {
                self.note(is_get, result.clone(), (due >= begin).then(|| answered - due));
            }
            if failed {
                tokio::time::sleep(PAUSE_AFTER_FAILURE).await;
            }
        }
    }

    async fn request(&mut self, is_get: bool) -> Result<(), String> {
        let key = self.keys.pick();
        match is_get {
            true => self.target.get(key).await,
            false => self.target.put(key, self.load.value(&self.pool)).await,
        }
    }

    /// Sends several requests at once. If one of them fails, all count as failed.
    async fn pipeline(&mut self, is_get: bool) -> Result<(), String> {
        let keys: Vec<Bytes> = (0..self.load.pipeline).map(|_| self.keys.pick()).collect();
        match is_get {
            true => self.target.get_each(&keys).await,
            false => {
                let entries =
                    keys.into_iter().map(|key| (key, self.load.value(&self.pool))).collect::<Vec<_>>();
                self.target.put_each(&entries).await
            }
        }
    }

    /// Records the result of a request, and its latency if it counts.
    fn note(&self, is_get: bool, result: Result<(), String>, latency: Option<Duration>) {
        let mut measurements = self.measurements.lock().unwrap_or_else(PoisonError::into_inner);
        let calls = if is_get { &mut measurements.gets } else { &mut measurements.puts };
        match result {
            Ok(()) => latency.into_iter().for_each(|latency| calls.record(latency)),
            Err(error) => calls.fail(error),
        }
    }
}
