//! Keeps the history of the versioned map from filling the disk.
//!
//! A server whose disk gets short compacts the oldest revisions, as a client would. Any server may do so, and all
//! compute from the same history, so their compactions do not add up.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use raftmap_state::Usage;
use raftmap_state::versioned::Request;

use crate::api::{Call, Failure};
use crate::node::Node;

/// A smaller history is not what fills a disk.
const HISTORY_BYTES_MIN: u64 = 8 << 20;
const COMPACTION_TIMEOUT: Duration = Duration::from_secs(10);

impl Node {
    /// From now on, this server refuses writes on a nearly full disk instead of compacting history.
    #[doc(hidden)]
    pub fn keep_etcd_history(&self) {
        self.shared.versioned.keeps_history.store(true, Ordering::Relaxed);
    }

    /// Whether the operator has chosen history over writes.
    pub(in crate::node) fn keeps_history(&self) -> bool {
        self.shared.versioned.keeps_history.load(Ordering::Relaxed)
    }

    /// What an operator with a full disk should know about the history, if it is large.
    pub(in crate::node) fn history_advice(&self) -> Option<String> {
        let bytes = self.shared.state.get().usage().history_bytes;
        let remedy = match self.keeps_history() {
            true => "compact it with `etcdctl compact`, or serve without --etcd-keep-history",
            false => "its oldest part is being compacted",
        };
        (bytes >= HISTORY_BYTES_MIN)
            .then(|| format!("the history of etcd clients takes {} MiB: {remedy}", bytes >> 20))
    }

    /// Compacts the oldest history if space is short. The free space must have been measured after `usage`.
    pub(super) async fn compact_for_space(&self, usage: Usage) -> Result<(), Failure> {
        let Usage { history_bytes, held_bytes, kept_from, .. } = usage;
        let (compacted, revision, keeps_sweep) =
            self.versioned_view().map(|view| (view.compacted(), view.revision(), view.keeps_sweep()))?;
        let is_last_deletion = keeps_sweep && kept_from == revision;
        if history_bytes < HISTORY_BYTES_MIN && !is_last_deletion {
            return Ok(());
        }
        let space = self.replica_status().await?.space;
        // What a backup or a scan holds returns when it ends, and so would the space of any more history.
        let missing_bytes =
            space.map_or(0, |space| space.missing_bytes(history_bytes)).saturating_sub(held_bytes);
        let call =
            Call { request_id: String::new(), deadline: Instant::now() + COMPACTION_TIMEOUT, trace: None };
        match compaction(kept_from..revision, history_bytes, missing_bytes) {
            Some(_) if kept_from == revision => {
                self.write_versioned(Request::Purge(i64::MAX), call).await?;
            }
            Some(to) if to > compacted && !self.keeps_history() => {
                self.write_versioned(Request::Compact(to), call).await?;
                tracing::warn!(
                    revision = to,
                    history_bytes,
                    "the disk is getting full: compacted the oldest history of etcd clients"
                );
            }
            _ => {}
        }
        Ok(())
    }
}

/// The revision to compact to, if `kept` revisions take `history_bytes`. It frees twice what is missing, and at least a
/// quarter, so that there is time until the next one.
fn compaction(kept: std::ops::Range<i64>, history_bytes: u64, missing_bytes: u64) -> Option<i64> {
    let freed_bytes = missing_bytes.saturating_mul(2).clamp(history_bytes / 4, history_bytes);
    let revisions = u128::try_from(kept.end - kept.start).ok().filter(|_| missing_bytes > 0)?;
    let dropped = (revisions * u128::from(freed_bytes)).div_ceil(history_bytes.max(1).into());
    Some(kept.start + i64::try_from(dropped).ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_more_space_is_missing_the_more_history_goes() {
        let to = [0, 1, 200, 500, u64::MAX].map(|missing_bytes| compaction(100..200, 1000, missing_bytes));
        assert_eq!(to, [None, Some(125), Some(140), Some(200), Some(200)]);
    }
}
