//! A client process: workers that constantly read and write a few keys, and record the history.

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use fastrand::Rng;
use raftmap_client::{Builder, Client, Entry, Error, Expected, Tls};
use raftmap_lincheck::{self as history, Condition, Operation, Outcome, Record, Request, Response, Step};
use rustix::time::{ClockId, clock_gettime};

/// The timeout of a request, and of one attempt.
const TIMEOUT: Duration = Duration::from_secs(2);
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(500);

/// The line that a client process prints once it is connected.
pub(crate) const CONNECTED: &str = "connected\n";

/// The most additional bytes of a few large values, so that state machines also write tables and value files.
const LARGE_BYTES: usize = 64 << 10;

/// The maximum pause between two requests of a worker.
const PAUSE_MAX: Duration = Duration::from_millis(20);

#[derive(Debug, clap::Args)]
pub struct ClientArguments {
    /// Endpoints of the servers
    #[arg(long, value_delimiter = ',', required = true)]
    endpoints: Vec<String>,

    /// The folder with `ca.pem`, `client.pem` and `client.key`
    #[arg(long)]
    certs: PathBuf,

    /// Prefix of all keys; its last byte is not 255
    #[arg(long)]
    prefix: String,

    /// Number of keys
    #[arg(long)]
    keys: u32,

    /// Number of concurrent requests
    #[arg(long)]
    workers: u32,

    /// Number of this process, from which its workers' numbers are derived
    #[arg(long)]
    number: u64,

    /// Seed of the random requests
    #[arg(long)]
    seed: u64,

    /// File for the history, which is written when standard input ends
    #[arg(long)]
    history: PathBuf,
}

/// Sends requests until standard input ends, then writes the history.
///
/// # Errors
/// Returns an error if no server can be reached at the start, or if the history cannot be written.
pub async fn run(arguments: ClientArguments) -> Result<(), Box<dyn std::error::Error>> {
    let client = builder(&arguments.endpoints, &arguments.certs)?.connect().await?;
    print!("{CONNECTED}");
    io::stdout().flush()?;
    let stop = Arc::new(AtomicBool::new(false));
    let mut workers = tokio::task::JoinSet::new();
    for worker in 0..u64::from(arguments.workers) {
        let number = arguments.number * u64::from(arguments.workers) + worker;
        workers.spawn(
            Worker {
                client: client.clone(),
                number,
                rng: Rng::with_seed(arguments.seed.wrapping_add(number)),
                prefix: arguments.prefix.clone(),
                keys: arguments.keys,
                values_written: 0,
                seen: None,
                history: Vec::new(),
            }
            .run(Arc::clone(&stop)),
        );
    }
    tokio::task::spawn_blocking(|| io::copy(&mut io::stdin(), &mut io::sink())).await??;
    stop.store(true, Ordering::Relaxed);
    let histories = workers.join_all().await;
    let file = BufWriter::new(File::create(&arguments.history)?);
    history::write_history(file, &histories.concat())?;
    Ok(())
}

/// Configures a client whose timeouts are shorter than many faults, so that some outcomes are unknown.
pub(crate) fn builder(endpoints: &[String], certs: &Path) -> io::Result<Builder> {
    let read = |name: &str| std::fs::read(certs.join(name));
    let tls = Tls::new(read("ca.pem")?, read("client.pem")?, read("client.key")?);
    Ok(Client::builder(endpoints, tls).timeout(TIMEOUT).attempt_timeout(ATTEMPT_TIMEOUT))
}

/// The time in nanoseconds, from a clock that all processes of a machine share.
pub(crate) fn now() -> u64 {
    let now = clock_gettime(ClockId::Monotonic);
    u64::try_from(now.tv_sec).unwrap_or(0) * 1_000_000_000 + u64::try_from(now.tv_nsec).unwrap_or(0)
}

struct Worker {
    client: Client,
    number: u64,
    rng: Rng,
    prefix: String,
    keys: u32,
    /// The number of values written so far. It is part of each value, to make it unique.
    values_written: u64,
    /// A record that this worker has read, for conditions that are likely to hold.
    seen: Option<(Bytes, Record)>,
    history: Vec<Operation>,
}

impl Worker {
    async fn run(mut self, stop: Arc<AtomicBool>) -> Vec<Operation> {
        while !stop.load(Ordering::Relaxed) {
            let request = self.random_request();
            let call = now();
            let outcome = send(&self.client, &request).await;
            let end = Some(now());
            self.remember(&request, &outcome);
            self.history.push(Operation { client: self.number, call, end, request, outcome });
            let pause = self.rng.u64(..u64::try_from(PAUSE_MAX.as_micros()).unwrap_or(1));
            tokio::time::sleep(Duration::from_micros(pause)).await;
        }
        self.history
    }

    fn key(&mut self) -> Bytes {
        Bytes::from(format!("{}{:03}", self.prefix, self.rng.u32(..self.keys)))
    }

    fn random_keys(&mut self) -> Vec<Bytes> {
        let mut keys: Vec<Bytes> = (0..self.rng.usize(1..=3)).map(|_| self.key()).collect();
        keys.sort_unstable();
        keys.dedup();
        keys
    }

    fn value(&mut self) -> Bytes {
        self.values_written += 1;
        let padding = if self.rng.u32(..16) == 0 { self.rng.usize(..=LARGE_BYTES) } else { 0 };
        Bytes::from(format!("{}.{}{}", self.number, self.values_written, ".".repeat(padding)))
    }

    fn random_request(&mut self) -> Request {
        match self.rng.u32(..100) {
            0..35 => Request::Get { keys: self.random_keys() },
            35..65 => {
                let keys = self.random_keys();
                Request::Put { entries: keys.into_iter().map(|key| (key, self.value())).collect() }
            }
            65..73 => Request::Delete { keys: self.random_keys() },
            73..95 => self.random_txn(),
            _ => scan_request(&self.prefix),
        }
    }

    fn random_txn(&mut self) -> Request {
        let (key, expected) = match (self.rng.u32(..4), self.seen.clone()) {
            (0, Some((key, seen))) => (key, history::Expected::Value(seen.value)),
            (1 | 2, Some((key, seen))) => (key, history::Expected::Revision(seen.revision)),
            _ => (self.key(), history::Expected::Exists(self.rng.bool())),
        };
        let conditions = vec![Condition { key: key.clone(), expected }];
        let then = match self.rng.u32(..3) {
            0 => vec![Step::Delete(key)],
            1 => vec![Step::Put(key, self.value()), Step::Put(self.key(), self.value())],
            _ => vec![Step::Put(key.clone(), self.value()), Step::Get(key)],
        };
        Request::Txn { conditions, then, otherwise: vec![Step::Get(self.key())] }
    }

    fn remember(&mut self, request: &Request, outcome: &Outcome) {
        if let (Request::Get { keys }, Outcome::Done(Response::Got { records, .. })) = (request, outcome) {
            let found = keys.iter().zip(records).find_map(|(key, record)| Some((key, record.as_ref()?)));
            self.seen = found.map(|(key, record)| (key.clone(), record.clone())).or(self.seen.take());
        }
    }
}

/// A scan of all keys with this prefix, whose last byte is not 255.
pub(crate) fn scan_request(prefix: &str) -> Request {
    let mut end = prefix.as_bytes().to_vec();
    end.last_mut().into_iter().for_each(|last| *last += 1);
    Request::Scan { start: Bytes::copy_from_slice(prefix.as_bytes()), end: Bytes::from(end), limit: 0 }
}

pub(crate) async fn send(client: &Client, request: &Request) -> Outcome {
    match try_send(client, request).await {
        Ok(response) => Outcome::Done(response),
        Err(Error::NotApplied(_)) => Outcome::NotApplied,
        Err(Error::OutcomeUnknown(_)) => Outcome::Unknown,
    }
}

async fn try_send(client: &Client, request: &Request) -> Result<Response, Error> {
    Ok(match request.clone() {
        Request::Get { keys } => {
            let values = client.get_many(keys).await?;
            let records = values.entries.into_iter().map(|entry| entry.map(record)).collect();
            Response::Got { revision: values.revision, records }
        }
        Request::Put { entries } => Response::Put { revision: client.put_many(entries).await?.revision },
        Request::Delete { keys } => {
            let deleted = client.delete_many(keys).await?;
            Response::Deleted { revision: deleted.revision, existed: deleted.deleted }
        }
        Request::Txn { conditions, then, otherwise } => {
            let mut txn = client.txn();
            for Condition { key, expected } in conditions {
                txn = txn.when(key, to_client_expected(expected));
            }
            for step in then {
                txn = txn.then(operation(step));
            }
            for step in otherwise {
                txn = txn.otherwise(operation(step));
            }
            let response = txn.await?;
            let seen_record =
                |result: raftmap_client::OperationResult| result.entry.or(result.previous).map(record);
            let results = response.results.into_iter().map(seen_record).collect();
            Response::Txn { revision: response.revision, succeeded: response.succeeded, results }
        }
        Request::DropMap { map } => Response::Put { revision: client.map(map).clear().await?.revision },
        Request::Scan { start, end, .. } => {
            let mut pages = client.scan().start(start).end(end).await?;
            let (mut revision, mut records) = (0, Vec::new());
            while let Some(page) = pages.next_page().await? {
                revision = page.revision;
                records.extend(page.entries.into_iter().map(|entry| (entry.key.clone(), record(entry))));
            }
            Response::Scanned { revision, records }
        }
    })
}

pub(crate) fn record(entry: Entry) -> Record {
    Record { value: entry.value, revision: entry.revision }
}

fn to_client_expected(expected: history::Expected) -> Expected {
    match expected {
        history::Expected::Exists(true) => Expected::Present,
        history::Expected::Exists(false) => Expected::Absent,
        history::Expected::Revision(revision) => Expected::Revision(revision),
        history::Expected::Value(value) => Expected::Value(value),
    }
}

fn operation(step: Step) -> raftmap_client::Operation {
    match step {
        Step::Put(key, value) => raftmap_client::Operation::put(key, value),
        Step::Delete(key) => raftmap_client::Operation::delete(key),
        Step::Get(key) => raftmap_client::Operation::get(key),
    }
}

/// Reads the histories of several client processes.
pub(crate) fn read_histories(paths: &[PathBuf]) -> io::Result<Vec<Operation>> {
    let mut all = Vec::new();
    for path in paths {
        let file = io::BufReader::new(File::open(path)?);
        let history = history::read_history(file);
        all.extend(history.map_err(|error| io::Error::other(format!("{}: {error}", path.display())))?);
    }
    Ok(all)
}
