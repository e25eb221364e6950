//! The number of keys, for `INFO`. Counting reads all of them, and monitors ask every few seconds, so a count is reused.

use std::time::Duration;

use raftmap::node::Tally;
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

pub(crate) type KeyCount = Tally<Vec<DatabaseKeys>>;

/// The databases with keys; none until the first count has finished.
pub(crate) async fn key_count(counts: &KeyCount, databases: &Databases) -> Vec<DatabaseKeys> {
    let maps = databases.clone();
    let count =
        async move { count(&maps).await.map_err(|error| debug!(?error, "cannot count the keys")).ok() };
    counts.refresh(WAIT, |last| last.began.elapsed() >= REUSE_FACTOR * last.took, count).await;
    counts.last().map(|last| last.value).unwrap_or_default()
}

async fn count(maps: &Databases) -> Result<Vec<DatabaseKeys>, MapError> {
    let mut databases = Vec::new();
    for map in maps.iter() {
        let raftmap::state::KeyCount { keys, expiring, .. } = map.count_keys().await?;
        if keys > 0 {
            databases.push(DatabaseKeys { database: map.database, keys, expiring });
        }
    }
    Ok(databases)
}
