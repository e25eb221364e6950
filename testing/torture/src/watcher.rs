//! Watches the keys of a round. Each state that the watcher receives is added to the history as a scan.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use raftmap_client::{Changes, Client, Error, Watching};
use raftmap_lincheck::{Operation, Outcome, Record, Response};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::client::{now, record, scan_request};
use crate::error::Failure;

/// The time in which a watch must catch up with a read.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(60);

/// The interval at which the revision is checked, since it can rise without a change.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

pub(crate) struct Watcher {
    /// The revision at which the watch ends.
    until: Arc<AtomicU64>,
    task: JoinHandle<Result<Vec<Operation>, Error>>,
}

impl Watcher {
    pub(crate) async fn start(client: &Client, prefix: &str) -> Result<Self, Failure> {
        let began = now();
        let watching = client.watch().prefix(prefix.to_owned()).await.map_err(watch_failed)?;
        let until = Arc::new(AtomicU64::new(u64::MAX));
        let task = tokio::spawn(watch(watching, prefix.to_owned(), began, Arc::clone(&until)));
        Ok(Self { until, task })
    }

    /// Returns the states, once the watch has reached `revision`.
    pub(crate) async fn finish(self, revision: u64) -> Result<Vec<Operation>, Failure> {
        self.until.store(revision, Ordering::Relaxed);
        let abort = self.task.abort_handle();
        let Ok(ended) = timeout(CATCH_UP_TIMEOUT, self.task).await else {
            abort.abort();
            return Err(Failure::Watch(format!(
                "it has not reached revision {revision} in {CATCH_UP_TIMEOUT:?}"
            )));
        };
        ended.map_err(|panic| Failure::Client(panic.to_string()))?.map_err(watch_failed)
    }
}

fn watch_failed(error: Error) -> Failure {
    Failure::Watch(error.to_string())
}

async fn watch(
    mut watching: Watching,
    prefix: String,
    began: u64,
    until: Arc<AtomicU64>,
) -> Result<Vec<Operation>, Error> {
    let mut seen = BTreeMap::new();
    let mut scans = Vec::new();
    while watching.revision() < until.load(Ordering::Relaxed) {
        let Ok(changes) = timeout(CHECK_INTERVAL, watching.next_changes()).await else { continue };
        let Some(changes) = changes? else { break };
        let revision = changes.revision;
        apply_changes(&mut seen, changes);
        let records = seen.iter().map(|(key, record)| (Bytes::clone(key), Record::clone(record))).collect();
        scans.push(Operation {
            client: 0,
            // A watch can receive an old state, but only one that existed since the watch started.
            call: began,
            end: Some(now()),
            request: scan_request(&prefix),
            outcome: Outcome::Done(Response::Scanned { revision, records }),
        });
    }
    Ok(scans)
}

fn apply_changes(seen: &mut BTreeMap<Bytes, Record>, changes: Changes) {
    if changes.reset {
        seen.clear();
    }
    for change in changes.changes {
        match change.entry {
            Some(entry) => seen.insert(change.key, record(entry)),
            None => seen.remove(&change.key),
        };
    }
}
