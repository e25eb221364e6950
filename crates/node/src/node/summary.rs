//! Says what a server stores, for `raftmap status`, `top` and the console.
//!
//! A count reads all keys. So it runs in the background, only while somebody asks, and in at most a fiftieth of the
//! time.

use std::sync::Arc;
use std::time::Duration;

use raftmap_proto::v1;
use raftmap_raft::LogIndex;

use super::Node;
use super::tallies::{Count, Keys};
use crate::runtime::{StateHandle, millis};

const PAUSE_FACTOR: u32 = 50;
/// A count that is faster than this is repeated for each call.
const CHEAP: Duration = Duration::from_millis(20);
/// How long a call waits for a count or a measurement that it has started.
const WAIT: Duration = Duration::from_millis(500);

impl Node {
    pub(super) async fn summarize(&self, applied: LogIndex) -> v1::SummaryResponse {
        let (count, bytes) = tokio::join!(self.tally_keys(applied), self.shared.directory_size.bytes(WAIT));
        let age = |count: Count<Keys>| {
            if count.value.applied == applied { Duration::ZERO } else { count.began.elapsed() }
        };
        let backups = self.shared.backups.borrow().clone();
        v1::SummaryResponse {
            request_id: String::new(),
            cluster: self.shared.cluster_name.clone(),
            keys: count.map(|count| count.value.keys),
            keys_age_ms: count.map(age).map_or(0, millis),
            bytes,
            backup_every_ms: millis(backups.every),
            backup_age_ms: backups.age().map(millis),
            backup_failure: backups.failure.unwrap_or_default(),
        }
    }

    async fn tally_keys(&self, applied: LogIndex) -> Option<Count<Keys>> {
        let (counter, state) = (&self.shared.key_counter, self.shared.state.opened()?);
        if !state.is_readable() {
            return None;
        }
        let is_outdated = |Count { value, began, took }: Count<Keys>| {
            value.applied != applied && (took < CHEAP || began.elapsed() > took * PAUSE_FACTOR)
        };
        if !counter.is_running() {
            let node = self.clone();
            let count = async move { Some(Keys { keys: node.count_all(state).await?, applied }) };
            counter.refresh(WAIT, is_outdated, count).await;
        }
        counter.last()
    }

    /// `None` if a read has failed, or the node has stopped.
    async fn count_all(&self, state: Arc<StateHandle>) -> Option<u64> {
        let maps = self.read_state(&state, |state| state.reader.maps()).await.ok()?;
        drop(state);
        let mut keys = 0;
        for map in maps {
            keys += self.count_local_keys(map).await.ok()?.keys;
        }
        Some(keys)
    }
}
