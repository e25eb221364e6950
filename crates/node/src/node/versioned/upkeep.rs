//! The periodic work for the versioned map: its gauges, and the [space](super::space) of its history.

use std::sync::Weak;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::api::Failure;
use crate::node::{Node, Shared};

/// Longer than the interval at which the free space is measured.
const INTERVAL: Duration = Duration::from_millis(1250);

/// What the previous round saw.
#[derive(Clone, Copy, Default)]
struct Seen {
    revision: i64,
    /// The start of the history that the cleaner had measured.
    kept_from: i64,
}

/// Runs until the node is shut down or dropped.
pub(in crate::node) async fn run_upkeep(shared: Weak<Shared>) {
    let mut seen = Seen::default();
    loop {
        tokio::time::sleep(INTERVAL).await;
        let Some(shared) = shared.upgrade().filter(|shared| !shared.shut_down.load(Ordering::Relaxed)) else {
            return;
        };
        // The next round tries again, and a failure of the engine stops the node.
        let _failed = Node::of(shared).keep_up(&mut seen).await;
    }
}

impl Node {
    #[expect(clippy::cast_precision_loss, reason = "gauges")]
    async fn keep_up(&self, seen: &mut Seen) -> Result<(), Failure> {
        let (view, usage) = (self.versioned_view()?, self.state()?.engine.usage());
        let before = std::mem::replace(seen, Seen { revision: view.revision(), kept_from: usage.kept_from });
        let (watches, lagging) = self.shared.versioned.feed.count(before.revision);
        metrics::gauge!("raftmap_etcd_revision").set(view.revision() as f64);
        metrics::gauge!("raftmap_etcd_compacted_revision").set(view.compacted() as f64);
        if let Some(keys) = view.key_count() {
            metrics::gauge!("raftmap_etcd_keys").set(keys as f64);
        }
        metrics::gauge!("raftmap_etcd_watches").set(watches as f64);
        metrics::gauge!("raftmap_etcd_lagging_watches").set(lagging as f64);
        metrics::gauge!("raftmap_etcd_history_bytes").set(usage.history_bytes as f64);
        metrics::gauge!("raftmap_value_bytes").set(usage.value_bytes as f64);
        metrics::gauge!("raftmap_garbage_bytes").set((usage.garbage_bytes + usage.held_bytes) as f64);
        drop(view);
        // If history has just been freed, the measurement of the disk may not show that yet.
        if before.kept_from == usage.kept_from { self.compact_for_space(usage).await } else { Ok(()) }
    }
}
