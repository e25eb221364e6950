//! Runs `GET` and `MGET` without a draft, which would take longer than their reads.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use raftmap::ReadAndWrite;
use raftmap::node::StateView;
use raftmap::state::{KeyHead, MapId};
use raftmap_redis_data::collection::Type;
use raftmap_redis_data::reply::Reply;

use super::{Map, MapError, Snapshot};
use crate::unit::{Direct, Task, Unit};

/// For more, a draft checks the limit of replies, and divides the work.
const BYTES_MAX: usize = 256 << 10;
const KEYS_MAX: usize = 1024;

/// The number of keys, if the units only get some strings.
fn keys_of(units: &[Arc<Unit>]) -> Option<usize> {
    let of_task = |task: &Task| match task {
        Task::Command(step) if matches!(step.direct, Some(Direct::Get | Direct::GetAll)) => {
            Some(step.words.len())
        }
        _ => None,
    };
    let keys: usize = units.iter().flat_map(|unit| &unit.tasks).map(of_task).sum::<Option<_>>()?;
    (keys <= KEYS_MAX && units.iter().all(|unit| unit.watched.is_empty())).then_some(keys)
}

struct Gets<'a> {
    view: &'a StateView,
    map: MapId,
    key_bytes_max: usize,
    now_ms: u64,
    bytes: usize,
}

impl Gets<'_> {
    /// The string of a key, if it exists. `None`: it is a case for a draft, which also reports errors.
    fn get(&mut self, key: &Bytes) -> Option<Option<Bytes>> {
        (1..=self.key_bytes_max).contains(&key.len()).then_some(())?;
        let Some(KeyHead { record, unread, .. }) = self.view.head(self.map, key).ok()? else {
            return Some(None);
        };
        self.bytes += unread.as_ref().map_or(record.value.len(), |unread| unread.bytes());
        let is_overdue = record.expires_at_ms.is_some_and(|time_ms| time_ms.get() <= self.now_ms);
        (!is_overdue && self.bytes <= BYTES_MAX && Type::of(&record.value) == Type::String).then_some(())?;
        unread.map_or(Some(record.value), |unread| self.view.read(&unread).ok()).map(Some)
    }

    fn run(&mut self, unit: &Unit) -> Option<Vec<Reply>> {
        let replies = unit.steps().map(|step| {
            let mut is_complete = true;
            let mut values = step.words.iter().map_while(|key| {
                self.get(key).or_else(|| {
                    is_complete = false;
                    None
                })
            });
            let reply = step.direct?.reply(&step.words, &mut values);
            is_complete.then_some(reply)
        });
        replies.collect()
    }
}

impl Map {
    /// Runs `read`, which gets `keys` keys, on a thread where it blocks no other clients.
    async fn read_strings<T: Send + 'static>(
        &self,
        snapshot: &Snapshot,
        keys: usize,
        read: impl Fn(&mut Gets) -> Option<T> + Send + 'static,
    ) -> Result<Option<T>, MapError> {
        let (snapshot, name) = (snapshot.clone(), self.name.clone());
        let (key_bytes_max, now_ms) = (self.node.limits().key_bytes_max, self.node.cluster_clock().now_ms());
        let read = move || {
            let view = &snapshot.0.view;
            read(&mut Gets { view, map: view.map(&name).ok()?, key_bytes_max, now_ms, bytes: 0 })
        };
        Ok(self.node.read_keys(keys, Instant::now() + self.timeout, read).await?)
    }

    /// The reply to `GET`, unless it needs a draft.
    pub(crate) async fn get(&self, snapshot: &Snapshot, key: Bytes) -> Result<Option<Reply>, MapError> {
        self.read_strings(snapshot, 1, move |gets| Some(gets.get(&key)?.map_or(Reply::Null, Reply::Bulk)))
            .await
    }

    /// The replies to each unit, unless they need a draft.
    pub(crate) async fn get_all(
        &self,
        snapshot: &Snapshot,
        units: &[Arc<Unit>],
    ) -> Result<Option<Vec<Vec<Reply>>>, MapError> {
        let Some(keys) = keys_of(units) else { return Ok(None) };
        let units = units.to_vec();
        self.read_strings(snapshot, keys, move |gets| units.iter().map(|unit| gets.run(unit)).collect()).await
    }
}
