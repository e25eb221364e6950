//! Keeps the history of the versioned map from filling the disk.
//!
//! A server whose disk gets short compacts the oldest revisions, as a client would. Any server may do so, and all
//! compute from the same history, so their compactions do not add up.

use std::ops::Range;
use std::time::{Duration, Instant};

use raftmap_state::Usage;
use raftmap_state::versioned::Request;

use crate::api::{Call, Failure};
use crate::node::Node;

/// A smaller history is not what fills a disk.
const HISTORY_BYTES_MIN: u64 = 8 << 20;
const COMPACTION_TIMEOUT: Duration = Duration::from_secs(10);

impl Node {
    /// Whether the operator has chosen history over writes.
    pub(in crate::node) fn keeps_history(&self) -> bool {
        self.shared.versioned.keeps_history
    }

    /// The advice on a large history, if only the operator can free that space.
    #[doc(hidden)]
    pub fn kept_history_advice(&self) -> Option<String> {
        self.history_advice().filter(|_| self.keeps_history())
    }

    /// What an operator with a full disk should know about the history, if it is large.
    pub(in crate::node) fn history_advice(&self) -> Option<String> {
        let bytes = self.shared.state.opened()?.engine.usage().history_bytes;
        let remedy = match self.keeps_history() {
            true if self.identity().has_etcd_trust() => {
                "compact it with `etcdctl compact`, or start all members with --etcd-keep-history=false"
            }
            true => "compact it with `etcdctl compact`, or serve without --etcd-keep-history",
            false => "its oldest part is being compacted",
        };
        (bytes >= HISTORY_BYTES_MIN)
            .then(|| format!("the history of etcd clients takes {} MiB: {remedy}", bytes >> 20))
    }

    /// Compacts the oldest history if space is short. The free space must have been measured after `usage`.
    pub(super) async fn compact_for_space(&self, usage: Usage) -> Result<(), Failure> {
        let Usage { history_bytes, held_bytes, kept_from, .. } = usage;
        let view = self.versioned_view()?;
        let (compacted, revision) = (view.compacted(), view.revision());
        let is_last_deletion = view.keeps_sweep() && kept_from == revision;
        let is_in_grace = !view.has_removed(compacted);
        drop(view);
        if history_bytes < HISTORY_BYTES_MIN && !is_last_deletion {
            return Ok(());
        }
        let space = self.replica_status().await?.space;
        // What a backup or a scan holds returns when it ends, and so would the space of any more history.
        let missing_bytes =
            space.map_or(0, |space| space.missing_bytes(history_bytes)).saturating_sub(held_bytes);
        // A deleted key stays in the index until its compacted history is purged. That takes nothing from a client.
        let only_purges = missing_bytes == 0;
        let is_index_full = self.state()?.engine.index_size().is_full();
        let missing_bytes = missing_bytes.max(is_index_full.into());
        let history = History { kept: kept_from..revision, bytes: history_bytes, compacted, is_in_grace };
        let deadline = Instant::now() + COMPACTION_TIMEOUT;
        for request in history.requests(missing_bytes, only_purges || self.keeps_history()) {
            let call = Call { request_id: String::new(), deadline, trace: None };
            self.write_versioned(request.clone(), call).await?;
            if let Request::Compact(revision) = request {
                tracing::warn!(
                    revision,
                    history_bytes,
                    "the disk is getting full: compacted the oldest history of etcd clients"
                );
            }
        }
        Ok(())
    }
}

struct History {
    /// The revisions that take `bytes`.
    kept: Range<i64>,
    bytes: u64,
    compacted: i64,
    /// Whether compacted revisions are still stored.
    is_in_grace: bool,
}

impl History {
    /// The requests that free the missing space.
    fn requests(&self, missing_bytes: u64, must_be_kept: bool) -> Vec<Request> {
        let Some(to) = self.compaction(missing_bytes) else { return Vec::new() };
        if self.kept.is_empty() {
            return vec![Request::Purge(i64::MAX)];
        }
        // Writes could fill the disk before the grace time is over.
        let purge = self.is_in_grace.then_some(Request::Purge(self.compacted));
        purge
            .into_iter()
            .chain((to > self.compacted && !must_be_kept).then_some(Request::Compact(to)))
            .collect()
    }

    /// The revision to compact to. It frees twice what is missing, and at least a quarter, so that there is time until
    /// the next one.
    fn compaction(&self, missing_bytes: u64) -> Option<i64> {
        let freed_bytes = missing_bytes.saturating_mul(2).clamp(self.bytes / 4, self.bytes);
        let revisions = u128::try_from(self.kept.end - self.kept.start).ok().filter(|_| missing_bytes > 0)?;
        let dropped = (revisions * u128::from(freed_bytes)).div_ceil(self.bytes.max(1).into());
        Some(self.kept.start + i64::try_from(dropped).ok()?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HISTORY: History = History { kept: 100..200, bytes: 1000, compacted: 100, is_in_grace: false };

    #[test]
    fn the_more_space_is_missing_the_more_history_goes() {
        let to = [0, 1, 200, 500, u64::MAX].map(|missing_bytes| HISTORY.compaction(missing_bytes));
        assert_eq!(to, [None, Some(125), Some(140), Some(200), Some(200)]);
    }

    #[test]
    fn compacted_history_has_no_grace_time_while_space_is_missing() {
        assert_eq!(HISTORY.requests(1, false), [Request::Compact(125)]);
        let history = History { compacted: 125, is_in_grace: true, ..HISTORY };
        assert_eq!(history.requests(0, false), []);
        assert_eq!(history.requests(200, false), [Request::Purge(125), Request::Compact(140)]);
        assert_eq!(history.requests(200, true), [Request::Purge(125)]);
    }
}
