//! The number of keys, for `INFO`. Counting reads all of them, and monitors ask every few seconds, so a count is reused
//! for some time that depends on how long it took.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use raftmap_client::Code;
use tokio::time::timeout;
use tracing::debug;

use crate::map::MapError;
use crate::map::databases::Databases;

/// A count is reused for this multiple of the time that counting took.
const REUSE_FACTOR: u32 = 20;
/// How long a client waits for a new count. After that, it gets the previous one.
const WAIT: Duration = Duration::from_secs(1);

/// The number of keys in a database.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DatabaseKeys {
    pub(crate) database: usize,
    pub(crate) keys: u64,
    /// Those with an expiry time.
    pub(crate) expiring: u64,
}

#[derive(Clone, Debug)]
pub(crate) struct Counted {
    /// The databases with keys.
    pub(crate) databases: Vec<DatabaseKeys>,
    at: Instant,
    took: Duration,
}

#[derive(Default)]
pub(crate) struct KeyCount {
    last: Mutex<Option<Counted>>,
    /// Held by the running count.
    running: tokio::sync::Mutex<()>,
}

impl KeyCount {
    fn last(&self) -> Option<Counted> {
        self.last.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The last count, if it is recent enough.
    fn recent(&self) -> Option<Counted> {
        self.last().filter(|last| last.at.elapsed() < REUSE_FACTOR * last.took)
    }
}

/// The number of keys in each database. `None` if it is not known yet.
pub(crate) async fn key_count(counts: &Arc<KeyCount>, databases: &Databases) -> Option<Counted> {
    if let Some(recent) = counts.recent() {
        return Some(recent);
    }
    let (shared, databases) = (Arc::clone(counts), databases.clone());
    let counting = tokio::spawn(async move {
        let _running = shared.running.lock().await;
        // Another client may have counted meanwhile.
        if shared.recent().is_none() {
            match count(&databases).await {
                Ok(counted) => {
                    *shared.last.lock().unwrap_or_else(PoisonError::into_inner) = Some(counted);
                }
                Err(error) => debug!(?error, "cannot count the keys"),
            }
        }
    });
    // A slow count continues in the background.
    let _late = timeout(WAIT, counting).await;
    counts.last()
}

async fn count(maps: &Databases) -> Result<Counted, MapError> {
    let (at, mut databases) = (Instant::now(), Vec::new());
    for map in maps.iter() {
        let (mut keys, mut expiring) = (0, 0);
        let mut pages = match map.client.scan().keys_only().await {
            // Until all servers of the cluster support named maps, there is only the default one.
            Err(error) if error.cause().code == Some(Code::UNSUPPORTED) => break,
            pages => pages?,
        };
        while let Some(page) = pages.next_page().await? {
            keys += page.entries.len() as u64;
            expiring += page.entries.iter().filter(|entry| entry.expires_at_ms.is_some()).count() as u64;
        }
        if keys > 0 {
            databases.push(DatabaseKeys { database: map.database, keys, expiring });
        }
    }
    Ok(Counted { databases, at, took: at.elapsed() })
}
