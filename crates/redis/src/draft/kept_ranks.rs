//! Keeps the [`Ranks`] of busy sorted sets from one draft to the next.

use std::sync::{Mutex, PoisonError};

use bytes::Bytes;
use indexmap::IndexMap;
use raftmap::memory;
use raftmap_raft::LogIndex;

use super::revision::Revision;
use crate::collection::Ranks;

const BYTES_MAX: usize = 64 << 20;
const SETS_MAX: usize = 16_384;

/// A draft takes ranks out, and returns them under the revision of its changes. If those are never committed, no key
/// gets that revision. So ranks are never wrong.
#[derive(Default)]
pub(crate) struct KeptRanks(Mutex<Kept>);

#[derive(Default)]
struct Kept {
    /// By database and key, each with the revision for which it holds.
    sets: IndexMap<(usize, Bytes), (Revision, Ranks)>,
    bytes: usize,
}

/// The ranks of a draft's sets. Those that it has not changed have their revisions.
pub(crate) struct DraftRanks(pub(super) Vec<((usize, Bytes), Option<Revision>, Ranks)>);

impl KeptRanks {
    pub(super) fn take(&self, database: usize, key: &Bytes, revision: LogIndex) -> Ranks {
        let mut kept = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let Some((of, ranks)) = kept.sets.swap_remove(&(database, key.clone())) else {
            return Ranks::default();
        };
        kept.bytes -= key.len() + ranks.bytes();
        drop(kept);
        if of.is(revision) { ranks } else { Ranks::default() }
    }

    /// Keeps the ranks of a draft whose changes have this revision.
    pub(crate) fn keep(&self, DraftRanks(all): DraftRanks, changed: &Revision) {
        for (key, unchanged, ranks) in all {
            let mut kept = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            let key_bytes = key.1.len();
            kept.bytes += key_bytes + ranks.bytes();
            let replaced = kept.sets.insert(key, (unchanged.unwrap_or_else(|| changed.clone()), ranks));
            kept.bytes -= replaced.map_or(0, |(_, ranks)| key_bytes + ranks.bytes());
            while kept.bytes > memory::scaled(BYTES_MAX) || kept.sets.len() > SETS_MAX {
                let index = fastrand::usize(..kept.sets.len());
                let evicted = kept.sets.swap_remove_index(index);
                kept.bytes -= evicted.map_or(0, |((_, key), (_, ranks))| key.len() + ranks.bytes());
            }
        }
    }
}
