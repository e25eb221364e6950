//! Admits the writes that set long keys, whose [index](raftmap_state_disk::IndexSize) takes memory.
//!
//! **Invariant:** a full index holds up no other write. So a write is admitted before it takes a sequence of a shared
//! session, or a permit.
//!
//! For example, the index may take 42 MiB, and has reached that:
//!
//! - With 12 MiB of live keys, a merge is about to drop the rest. Writes of long keys wait for it.
//! - With 42 MiB of live keys, a write that adds a long key is refused. One that overwrites such a key succeeds.
//!
//! All servers store the same keys, so the server that receives a write judges by its own index.

use std::time::{Duration, Instant};

use bytes::Bytes;
use raftmap_state::{Condition, Expected, MapName, StateError};
use raftmap_state_disk::IndexRoom;

use super::Node;
use crate::api::{Code, Failure};
use crate::runtime::StateHandle;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// For clients that have no deadline. Merging a gigabyte of tables can take longer than the timeout of a request.
const MERGE_TIMEOUT: Duration = Duration::from_secs(60);

impl Node {
    pub(super) fn index_room(&self) -> IndexRoom {
        self.shared.state.opened().map_or(IndexRoom::Free, |state| state.engine.index_size().room())
    }

    /// Waits until the index has room for the long keys of a write to `map`.
    pub(super) async fn admit_long_keys(
        &self,
        map: &MapName,
        keys: Vec<Bytes>,
        deadline: Option<Instant>,
    ) -> Result<(), Failure> {
        if keys.is_empty() {
            return Ok(());
        }
        let deadline = deadline.unwrap_or_else(|| Instant::now() + MERGE_TIMEOUT);
        // Boxed, so that the future of other writes is small.
        Box::pin(self.wait_for_index(map.clone(), keys, deadline)).await
    }

    async fn wait_for_index(&self, map: MapName, keys: Vec<Bytes>, deadline: Instant) -> Result<(), Failure> {
        while self.index_room() == IndexRoom::Merging {
            if Instant::now() + 2 * POLL_INTERVAL >= deadline {
                let reason =
                    "the index of the stored keys is waiting for a merge to drop deleted long keys; retry";
                return Err(Failure::not_applied(Code::Overloaded, reason));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        if self.index_room() != IndexRoom::Full {
            return Ok(());
        }
        let is_etcd = map.is_versioned();
        if self.read_state(&self.state()?, move |state| all_exist(state, &map, keys)).await? {
            return Ok(());
        }
        let history = "; a deleted key of etcd clients counts until `etcdctl compact` removes its history";
        let reason = self.index_refusal() + if is_etcd { history } else { "" };
        Err(Failure::not_applied(Code::DiskFull, reason))
    }
}

fn all_exist(state: &StateHandle, map: &MapName, keys: Vec<Bytes>) -> Result<bool, StateError> {
    if !map.is_versioned() {
        let exists = |key| Condition { key, expected: Expected::Exists(true) };
        return state.reader.open_view()?.meets(map, &Vec::from_iter(keys.into_iter().map(exists)));
    }
    let view = state.reader.open_versioned_view()?.without_values();
    for key in keys {
        if view.get(&key, view.end())?.is_none() {
            return Ok(false);
        }
    }
    Ok(true)
}
