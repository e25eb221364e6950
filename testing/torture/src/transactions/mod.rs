//! Clients that run transactions on the same keys at once: with `MULTI`, with Lua scripts, and with typed maps.
//!
//! A transaction reads some lists, and appends unique marks to others. Some also read ranges, and add to counters.
//! [`raftmap_lincheck::transactions`] and Porcupine check that the history is strictly serializable.

mod checkers;
mod marks;
mod plan;
mod range_plan;
mod recorder;
mod report;
mod typed_workers;
mod via_ranges;
mod via_redis;
mod via_typed_maps;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use fastrand::Rng;
use raftmap_client::Client;
use tokio::task::JoinSet;
use tokio::time::sleep;

use self::recorder::Recorder;
use crate::client::builder;
use crate::error::{Failure, machine_error};
use crate::redis_session::Sessions;

pub use self::checkers::build_porcupine;
pub use self::report::TransactionsReport;

const REDIS_WORKERS: u64 = 4;
/// The workers of one client wait in its queues, while those of different clients conflict at the leader.
const TYPED_CLIENTS: u64 = 2;
const WORKERS_PER_TYPED_CLIENT: u64 = 2;

/// How long a healthy cluster has for the commits that a round still lacks, and for the last reads.
const TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Where and how fast the transactions of a round run.
pub(crate) struct Workload<'a> {
    pub(crate) endpoints: Vec<String>,
    pub(crate) certs: &'a Path,
    pub(crate) sessions: Sessions,
    /// No key may have this prefix yet.
    pub(crate) prefix: &'a str,
    /// The maximum pause between two transactions of a worker.
    pub(crate) pause_max: Duration,
    pub(crate) seed: u64,
}

pub(crate) struct Transactions {
    certs: PathBuf,
    recorder: Arc<Recorder>,
    sessions: Sessions,
    workers: JoinSet<Result<(), Failure>>,
}

impl Transactions {
    pub(crate) async fn start(workload: Workload<'_>) -> Result<Self, Failure> {
        let Workload { endpoints, certs, mut sessions, prefix, pause_max, seed } = workload;
        let recorder = Arc::new(Recorder::new(prefix, pause_max));
        let mut workers = JoinSet::new();
        let mut rng = Rng::with_seed(seed);
        for _ in 0..TYPED_CLIENTS {
            let client = connect(&endpoints, certs).await?;
            for _ in 0..WORKERS_PER_TYPED_CLIENT {
                let number = workers.len() as u64;
                workers.spawn(typed_workers::work(number, client.clone(), rng.fork(), Arc::clone(&recorder)));
            }
        }
        for _ in 0..REDIS_WORKERS {
            let number = workers.len() as u64;
            let session = sessions.open();
            let recorder = Arc::clone(&recorder);
            workers.spawn_blocking(move || via_redis::work(number, session, &recorder));
        }
        Ok(Self { certs: certs.to_owned(), recorder, sessions, workers })
    }

    /// Stops the workers, reads all keys, and checks the history, which it writes to `folder`. The faults must have
    /// ended, and `endpoints` are those of the remaining servers.
    pub(crate) async fn finish(
        self,
        endpoints: &[String],
        folder: &Path,
        porcupine: Option<&Path>,
    ) -> Result<TransactionsReport, Failure> {
        let Self { certs, recorder, sessions, workers } = self;
        // On a busy machine, faults can have taken the whole round.
        let deadline = Instant::now() + TIMEOUT;
        while recorder.report().shortfall().is_some() && Instant::now() < deadline {
            sleep(POLL_INTERVAL).await;
        }
        recorder.stop();
        drop(sessions);
        workers.join_all().await.into_iter().collect::<Result<(), _>>()?;
        let mut report = recorder.report();
        typed_workers::read_all(&connect(endpoints, &certs).await?, &recorder, TIMEOUT).await?;
        report.unknown_applied = checkers::check(&recorder.history(), folder, porcupine).await?;
        report.has_porcupine = porcupine.is_some();
        match report.shortfall() {
            Some(shortfall) => Err(Failure::Transactions(format!("show too little: {shortfall}"))),
            None => Ok(report),
        }
    }
}

async fn connect(endpoints: &[String], certs: &Path) -> Result<Client, Failure> {
    let builder = builder(endpoints, certs).map_err(machine_error("read the certificates"))?;
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match builder.clone().connect().await {
            Ok(client) => return Ok(client),
            Err(error) if Instant::now() >= deadline => {
                return Err(Failure::Transactions(format!("reach no server: {error}")));
            }
            Err(_) => sleep(POLL_INTERVAL).await,
        }
    }
}
