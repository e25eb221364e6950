//! Says what a server stores, for `raftmap status`, `top` and the console.
//!
//! Ordinary maps have no counter of their keys: it would cost each put a read. So the keys are counted in the
//! background, only while somebody asks, and in at most a fiftieth of the time.

use std::sync::Arc;
use std::time::Duration;

use raftmap_proto::v1;
use raftmap_raft::LogIndex;
use raftmap_state::{MapName, Scan, StateError};

use super::Node;
use super::describe::millis;
use super::tallies::{Count, Keys};
use crate::runtime::StateHandle;

const PAUSE_FACTOR: u32 = 50;
/// A count that is faster than this is repeated for each call.
const CHEAP: Duration = Duration::from_millis(20);
/// How long a call waits for a count or a measurement that it has started.
const WAIT: Duration = Duration::from_millis(500);
/// Each page has a view of its own, so that a long count keeps no old data.
const PAGE_KEYS: u32 = 10_000;
const PAGE_BYTES: u64 = 1 << 20;

impl Node {
    pub(super) async fn summarize(&self, applied: LogIndex) -> v1::SummaryResponse {
        let (count, bytes) = tokio::join!(self.count_keys(applied), self.shared.directory_size.bytes(WAIT));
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

    async fn count_keys(&self, applied: LogIndex) -> Option<Count<Keys>> {
        let (counter, state) = (&self.shared.key_counter, self.shared.state.get());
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
        let held = Arc::clone(&state);
        let maps = self.blocking(move || held.reader.maps()).await.ok()?;
        let mut keys = 0;
        for map in maps.map_err(|error| self.state_failed(error)).ok()? {
            let mut next = Some(Scan { limit: PAGE_KEYS, keys_only: true, ..Scan::default() });
            while let Some(scan) = next.filter(|_| !self.is_shut_down()) {
                let (state, map) = (Arc::clone(&state), map.clone());
                let page = self.blocking(move || count_page(&state, &map, scan)).await.ok()?;
                let (counted, rest) = page.map_err(|error| self.state_failed(error)).ok()?;
                (keys, next) = (keys + counted, rest);
            }
        }
        (!self.is_shut_down()).then_some(keys)
    }
}

/// Returns the number of keys in the first page of `scan`, and the scan of the rest.
fn count_page(state: &StateHandle, map: &MapName, scan: Scan) -> Result<(u64, Option<Scan>), StateError> {
    let page = state.reader.scan_map(map, &scan)?.next_page(PAGE_BYTES)?;
    let last = page.records.last().filter(|_| page.more);
    let rest = last.map(|last| Scan { start: [&last.key[..], &[0]].concat().into(), ..scan });
    Ok((page.records.len() as u64, rest))
}
