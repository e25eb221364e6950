//! The limit of `--quota-backend-bytes`. Unlike in etcd, writes resume by themselves once the data is smaller.
//!
//! **Invariant:** only the member that receives a request checks the quota, so all members apply an entry alike.
//! Requests in progress can therefore exceed it.
//!
//! The size of the state includes garbage, some of which the engine frees only as further writes arrive. For example,
//! the quota is 2 GB, and the state still takes 2.1 GB after a compaction. The member counts 0.5 GB of data, treats the
//! other 1.6 GB as garbage, and accepts writes again.

use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

use raftmap_node::Node;
use raftmap_node::api::{Call, Code, Consistency, Failure, ReadOptions};
use raftmap_node::node::VersionedView;
use raftmap_raft::LogIndex;
use raftmap_state::versioned::{KeyValue, Keys, Operation, Page, Position, Request, Txn, Watcher};
use raftmap_state::{KeyRange, locked};
use tokio_util::sync::CancellationToken;

/// A measurement walks all files of the state, so the writes of this time share one.
const MEASURE_EVERY: Duration = Duration::from_millis(10);
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// A count reads all values, so the pause after it is this many times as long.
const PAUSE_FACTOR: u32 = 4;
/// About what a version of a key takes besides itself and its value.
const VERSION_BYTES: u64 = 128;

pub(crate) struct Quota {
    pub(crate) bytes_max: u64,
    size: Mutex<Size>,
}

#[derive(Default)]
struct Size {
    measured_at: Option<Instant>,
    state_bytes: u64,
    /// The part of `state_bytes` that a count has found to be garbage.
    garbage_bytes: u64,
}

impl Size {
    /// If the state has shrunk, the engine has freed garbage.
    fn update(&mut self, state_bytes: u64) {
        self.garbage_bytes = self.garbage_bytes.saturating_sub(self.state_bytes.saturating_sub(state_bytes));
        self.state_bytes = state_bytes;
        assert!(self.garbage_bytes <= self.state_bytes);
    }
}

impl Quota {
    pub(crate) fn new(bytes_max: u64) -> Self {
        Self { bytes_max, size: Mutex::default() }
    }

    fn size(&self, node: &Node) -> MutexGuard<'_, Size> {
        let mut size = locked(&self.size);
        if size.measured_at.is_none_or(|at| at.elapsed() >= MEASURE_EVERY) {
            size.update(node.state_bytes());
            size.measured_at = Some(Instant::now());
        }
        size
    }

    pub(crate) fn is_reached(&self, node: &Node) -> bool {
        let size = self.size(node);
        size.state_bytes - size.garbage_bytes >= self.bytes_max
    }

    /// Counts the data whenever it seems to have reached the quota. Never returns.
    pub(crate) async fn discount_garbage(&self, node: &Node, stop: &CancellationToken) {
        // Only a compaction after this one can make room.
        let mut full_since = 0;
        loop {
            let began = Instant::now();
            let options = ReadOptions { consistency: Consistency::Stale, min_revision: LogIndex(0) };
            let call = Call { request_id: String::new(), deadline: began + CHECK_INTERVAL, trace: None };
            if self.is_reached(node)
                && let Ok(view) = node.open_versioned(options, call).await
                && let compacted = view.compacted()
                && compacted > full_since
                && let Some(kept_bytes) = kept_bytes(node, view, stop.clone()).await
            {
                let mut size = self.size(node);
                size.garbage_bytes = size.state_bytes.saturating_sub(kept_bytes);
                if kept_bytes >= self.bytes_max {
                    full_since = compacted;
                }
            }
            tokio::time::sleep(CHECK_INTERVAL + PAUSE_FACTOR * began.elapsed()).await;
        }
    }

    /// Checks that a request may add data.
    pub(crate) fn check(&self, node: &Node) -> Result<(), Failure> {
        if self.is_reached(node) { Err(Failure::not_applied(Code::DiskFull, self.advice())) } else { Ok(()) }
    }

    pub(crate) fn advice(&self) -> String {
        format!(
            "the data has reached --quota-backend-bytes {}: delete keys and run `etcdctl compact`, or restart with a \
             higher quota",
            self.bytes_max
        )
    }
}

/// The size of the keys at the compacted revision, and of all changes since. `None`: the count was interrupted.
async fn kept_bytes(node: &Node, view: VersionedView, stop: CancellationToken) -> Option<u64> {
    let all = || Keys::Range(KeyRange::default());
    let size = |row: &KeyValue| VERSION_BYTES + (row.key.len() + row.value.len()) as u64;
    let compacted = view.compacted();
    let count = move || {
        let mut rows = view.check(view.rows(&all(), Position::after(compacted))).ok()?;
        rows.try_fold(0, |bytes, row| {
            let bytes = bytes + size(&view.check(row).ok()?);
            (!stop.is_cancelled()).then_some(bytes)
        })
    };
    let mut bytes = tokio::task::spawn_blocking(count).await.ok()??;
    let mut changes = node.watch_versioned(Watcher::new(all(), compacted + 1)).ok()?;
    loop {
        let Page::Events(events) = changes.read(i64::MAX).await.ok()? else { return None };
        bytes += events.iter().map(|event| size(&event.current)).sum::<u64>();
        if !changes.is_behind() {
            return Some(bytes);
        }
        tokio::task::yield_now().await;
    }
}

/// Whether the quota applies to a request. Deletes, compactions and renewals must still work.
pub(crate) fn adds_data(request: &Request) -> bool {
    match request {
        Request::Txn(txn) => has_put(txn),
        _ => matches!(request, Request::Grant { .. }),
    }
}

fn has_put(txn: &Txn) -> bool {
    txn.then.iter().chain(&txn.otherwise).any(|operation| match operation {
        Operation::Txn(nested) => has_put(nested),
        _ => matches!(operation, Operation::Put(_)),
    })
}
