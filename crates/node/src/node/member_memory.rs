//! Tells the cluster if this server has little memory. Every member must apply a write, even one that is offline when
//! the write is admitted, so the limit is a replicated record. The lowest one also bounds the index of the stored keys.

use std::sync::Weak;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use raftmap_raft::NodeId;
use raftmap_replica::Reason;
use raftmap_state::{Records, RecordsChange};

use super::large_writes::call;
use super::{Node, Shared};
use crate::memory;

const FIELD: &str = "memory";
/// A server with this much memory has no record: it can apply what the default limits allow. That changes once the
/// index is large.
const UNRECORDED_BYTES_MIN: usize = 4 << 30;
/// The index may take this fraction of the memory. Deleting all keys can triple it, and a merge holds two versions of it.
const INDEX_DIVISOR: usize = 12;
/// The size of each part of the newest rows, with ample memory.
const LAYER_BYTES_MAX: usize = 96 << 20;
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);

#[doc(hidden)]
impl Node {
    /// The lowest memory limit of all members, and the server that has it.
    pub fn least_memory(&self) -> (usize, NodeId) {
        let (records, own) = (self.records(), self.identity().node());
        let others = records.of_members(FIELD).filter(|(id, _)| *id != own);
        let limits = others.filter_map(|(id, bytes)| Some((str::from_utf8(bytes).ok()?.parse().ok()?, id)));
        limits.fold((memory::limit_bytes(), own), Ord::min)
    }

    /// The memory that the rows of applied large writes still take.
    pub fn large_batch_bytes(&self) -> usize {
        self.shared.state.opened().map_or(0, |state| state.engine.large_batch_bytes())
    }

    /// The memory that the indexes of the stored keys take.
    pub fn index_bytes(&self) -> usize {
        self.shared.state.opened().map_or(0, |state| state.engine.index_bytes())
    }

    /// The time before which the snapshots were opened that keep more than `bytes_max` of rows in memory, if any do.
    pub fn snapshots_keeping(&self, bytes_max: usize) -> Option<Instant> {
        self.shared.state.opened()?.engine.crowding_views(bytes_max)
    }

    /// Why long keys cannot be added while the index is full.
    pub(super) fn index_refusal(&self) -> String {
        let (bytes, server) = self.least_memory();
        let limit_mib = (bytes / INDEX_DIVISOR) >> 20;
        format!(
            "{} (it may take {limit_mib} MiB, since server {server} has {} MiB)",
            Reason::IndexFull,
            bytes >> 20
        )
    }

    /// Passes the limits to the engine, which a snapshot may have replaced. Returns whether the index is full.
    #[expect(clippy::cast_precision_loss, reason = "gauges")]
    fn limit_engine(&self) -> bool {
        let Ok(state) = self.state() else { return false };
        state.engine.limit_memory(self.least_memory().0 / INDEX_DIVISOR, memory::scaled(LAYER_BYTES_MAX));
        let index = state.engine.index_size();
        metrics::gauge!("raftmap_index_bytes").set(index.bytes() as f64);
        metrics::gauge!("raftmap_index_limit_bytes").set(index.bytes_max as f64);
        metrics::gauge!("raftmap_index_full").set(f64::from(u8::from(index.is_full())));
        index.is_full()
    }

    async fn correct_memory_record(&self) {
        let (own, bytes) = (self.identity().node(), memory::limit_bytes());
        let key = Records::member_key(own, FIELD);
        // A record stays until the index is much smaller, so that merges do not keep adding and deleting it.
        let margin = if self.records().get(&key).is_some() { 8 } else { 2 };
        let is_index_large = self.index_bytes() >= UNRECORDED_BYTES_MIN / INDEX_DIVISOR / margin;
        let value = (bytes < UNRECORDED_BYTES_MIN || is_index_large).then(|| bytes.to_string());
        if self.records().get(&key).map(|known| &known[..]) == value.as_ref().map(String::as_bytes)
            || !*self.shared.ready.borrow()
        {
            return;
        }
        let mut change = RecordsChange::default();
        change.if_unchanged(&self.records(), key.clone());
        match value {
            Some(value) => change.set(key, value),
            None => change.delete(key),
        }
        match self.change_records(change, None, call(WRITE_TIMEOUT)).await {
            Ok(()) => tracing::info!("the cluster has recorded the memory limit of this server"),
            Err(failure) => tracing::debug!(reason = failure.reason, "cannot record the memory limit yet"),
        }
    }
}

/// Runs as long as the node: the limit can change, and replaying the log can bring back the record of an earlier start.
pub(super) async fn publish(shared: Weak<Shared>) {
    let mut limit = memory::LimitReader::default();
    while let Some(shared) = shared.upgrade().filter(|shared| !shared.shut_down.load(Ordering::Relaxed)) {
        let node = Node::of(shared);
        limit.follow();
        let is_full = node.limit_engine();
        match (node.shared.is_index_full.swap(is_full, Ordering::Relaxed), is_full) {
            (false, true) => tracing::warn!("new long keys are refused: {}", node.index_refusal()),
            (true, false) => tracing::info!("the index of the stored keys has room again"),
            _ => {}
        }
        node.correct_memory_record().await;
        drop(node);
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}
