//! Clients that constantly write and read, and a record of all responses.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use raftmap_client::{Client, Error};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::wait::{TEST_TIMEOUT, soon};
use super::world::World;

/// The timeout of a write or read.
const CALL_TIMEOUT: Duration = Duration::from_secs(20);

/// The pause between two writes, which leaves the servers some processor time.
const PAUSE: Duration = Duration::from_millis(2);

/// After those that a test has waited for, this many writes keep the full rate, so that its next fault meets them.
const FULL_RATE_WRITES: usize = 100;

/// The pause after that. A test that waits for something else leaves the cores to other tests.
const LONG_PAUSE: Duration = Duration::from_millis(40);

/// The prefix of all keys.
const PREFIX: &str = "load/";

/// The outcome of each write. Each has its own key.
#[derive(Clone, Debug, Default)]
pub(crate) struct Ledger {
    /// Acknowledged writes: the keys, with the values and revisions that they must keep.
    acknowledged: BTreeMap<String, (String, u64)>,
    /// Pending writes, and those of unknown outcome.
    pending: BTreeMap<String, String>,
    /// Writes that were not applied.
    refused: BTreeSet<String>,
    /// Violations that were found while the load ran.
    problems: Vec<String>,
    /// Failed calls, with their reasons.
    failed: Vec<String>,
}

impl Ledger {
    /// Checks that no call has failed.
    pub(crate) fn assert_no_failure(&self) {
        assert!(self.failed.is_empty(), "calls failed: {}", describe(&self.failed));
    }

    /// Checks all writes with this client.
    pub(crate) async fn compare(&self, client: &Client, stale: bool) -> Result<(), String> {
        let mut problems = self.problems.clone();
        let found = find_all(client, stale).await.map_err(|error| format!("the scan failed: {error}"))?;
        for (key, (value, revision)) in &self.acknowledged {
            match found.get(key) {
                None => problems.push(format!("{key}: acknowledged at {revision}, and lost")),
                Some(actual) if *actual != (value.clone(), *revision) => {
                    problems.push(format!(
                        "{key}: {value:?} was acknowledged at {revision}, but found {actual:?}"
                    ));
                }
                Some(_) => {}
            }
        }
        for (key, (value, _)) in &found {
            if self.refused.contains(key) {
                problems.push(format!("{key}: reported as not applied, but it exists"));
            } else if !self.acknowledged.contains_key(key) && self.pending.get(key) != Some(value) {
                problems.push(format!("{key}: {value:?} was never written"));
            }
        }
        if problems.is_empty() { Ok(()) } else { Err(describe(&problems)) }
    }
}

fn describe(problems: &[String]) -> String {
    let first: Vec<&str> = problems.iter().take(10).map(String::as_str).collect();
    format!("{} problems:\n{}", problems.len(), first.join("\n"))
}

async fn find_all(client: &Client, stale: bool) -> Result<BTreeMap<String, (String, u64)>, Error> {
    let scan = client.scan().prefix(PREFIX);
    let mut pages = if stale { scan.stale().await? } else { scan.await? };
    let mut found = BTreeMap::new();
    while let Some(page) = pages.next_page().await? {
        for entry in page.entries {
            let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
            found.insert(text(&entry.key), (text(&entry.value), entry.revision));
        }
    }
    Ok(found)
}

/// Writers that each send one write at a time, and read back every fourth one.
pub(crate) struct Load {
    shared: Arc<Shared>,
    tasks: JoinSet<()>,
}

struct Shared {
    client: Client,
    stop: AtomicBool,
    ledger: Mutex<Ledger>,
    acknowledged: watch::Sender<usize>,
    /// The number of acknowledged writes that the test last waited for.
    awaited: AtomicUsize,
}

impl Load {
    /// Starts `writers` clients that write.
    pub(crate) async fn start(world: &World, writers: usize) -> Self {
        let client = Client::builder(world.endpoints(), world.tls("client").unwrap());
        Self::start_with_client(client.timeout(CALL_TIMEOUT).connect().await.unwrap(), writers)
    }

    /// Starts the load with this client.
    pub(crate) fn start_with_client(client: Client, writers: usize) -> Self {
        let shared = Arc::new(Shared {
            client,
            stop: AtomicBool::new(false),
            ledger: Mutex::default(),
            acknowledged: watch::Sender::new(0),
            awaited: AtomicUsize::new(0),
        });
        let mut tasks = JoinSet::new();
        for writer in 0..writers {
            let shared = Arc::clone(&shared);
            tasks.spawn(async move { shared.write(writer).await });
        }
        Self { shared, tasks }
    }

    /// Waits until `count` more writes are acknowledged.
    pub(crate) async fn more(&self, count: usize) {
        let mut acknowledged = self.shared.acknowledged.subscribe();
        let enough = *acknowledged.borrow() + count;
        self.shared.awaited.store(enough, Ordering::Relaxed);
        let what = format!("{count} more writes to be acknowledged");
        soon(&what, acknowledged.wait_for(|now| *now >= enough)).await.unwrap();
    }

    /// Ends the load after the pending calls, and returns the record.
    pub(crate) async fn stop(self) -> Ledger {
        self.shared.stop.store(true, Ordering::Relaxed);
        soon("the load to end", self.tasks.join_all()).await;
        self.shared.ledger.lock().unwrap().clone()
    }
}

impl Shared {
    async fn write(&self, writer: usize) {
        let mut last_revision = 0;
        for number in 0.. {
            if self.stop.load(Ordering::Relaxed) {
                return;
            }
            let (key, value) = (format!("{PREFIX}{writer}/{number:06}"), format!("{number:0>100}"));
            self.ledger.lock().unwrap().pending.insert(key.clone(), value.clone());
            match self.client.put(key.clone(), value.clone()).await {
                Ok(written) => {
                    self.acknowledge(&key, written.revision, last_revision);
                    last_revision = written.revision;
                    if number % 4 == 0 {
                        self.read_back(&key).await;
                    }
                }
                Err(error) => {
                    let mut ledger = self.ledger.lock().unwrap();
                    ledger.failed.push(format!("{key}: {error}"));
                    // Writes of unknown outcome remain pending.
                    if let Error::NotApplied(_) = error {
                        ledger.pending.remove(&key);
                        ledger.refused.insert(key);
                    }
                }
            }
            let is_ahead =
                *self.acknowledged.borrow() > self.awaited.load(Ordering::Relaxed) + FULL_RATE_WRITES;
            tokio::time::sleep(if is_ahead { LONG_PAUSE } else { PAUSE }).await;
        }
    }

    fn acknowledge(&self, key: &str, revision: u64, last_revision: u64) {
        let mut ledger = self.ledger.lock().unwrap();
        if revision <= last_revision {
            ledger
                .problems
                .push(format!("{key}: revision {revision} is not above the previous {last_revision}"));
        }
        let value = ledger.pending.remove(key).expect("it was written");
        ledger.acknowledged.insert(key.to_owned(), (value, revision));
        let acknowledged = ledger.acknowledged.len();
        drop(ledger);
        self.acknowledged.send_replace(acknowledged);
    }

    /// A read that starts after the acknowledgement must return the write, or fail.
    async fn read_back(&self, key: &str) {
        let read = self.client.get(key.to_owned()).await;
        let mut ledger = self.ledger.lock().unwrap();
        match read {
            Ok(Some(_)) => {}
            Ok(None) => ledger.problems.push(format!("{key}: acknowledged, and a later read did not see it")),
            Err(error) => ledger.failed.push(format!("{key}: not read: {error}")),
        }
    }
}

/// Repeats a write until it succeeds, for at most [`TEST_TIMEOUT`].
pub(crate) async fn must_put(client: &Client, key: &str, value: &str) -> u64 {
    let put = client.put(key.to_owned(), value.to_owned()).timeout(TEST_TIMEOUT).await;
    put.unwrap_or_else(|error| panic!("{key} cannot be put: {error}")).revision
}

/// Repeats a read until it succeeds, for at most [`TEST_TIMEOUT`].
pub(crate) async fn must_get(client: &Client, key: &str) -> Option<String> {
    let got = client.get(key.to_owned()).timeout(TEST_TIMEOUT).await;
    let entry = got.unwrap_or_else(|error| panic!("{key} cannot be read: {error}"));
    entry.map(|entry| String::from_utf8_lossy(&entry.value).into_owned())
}
