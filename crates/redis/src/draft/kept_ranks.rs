//! Keeps the [`Ranks`] of busy sorted sets from one draft to the next.

use std::sync::{Mutex, PoisonError};

use bytes::Bytes;
use indexmap::IndexMap;
use raftmap_raft::LogIndex;

use crate::collection::Ranks;

const BYTES_MAX: usize = 64 << 20;
const SETS_MAX: usize = 16_384;

/// A draft takes ranks out, and returns them only when its changes are committed. So they are never wrong.
#[derive(Default)]
pub(crate) struct KeptRanks(Mutex<Kept>);

#[derive(Default)]
struct Kept {
    /// By database and key, each with the revision for which it holds.
    sets: IndexMap<(usize, Bytes), (LogIndex, Ranks)>,
    bytes: usize,
}

/// The ranks of a draft's sets. Those that it has not changed have their revisions.
pub(crate) struct DraftRanks(pub(super) Vec<((usize, Bytes), Option<LogIndex>, Ranks)>);

impl KeptRanks {
    pub(super) fn take(&self, database: usize, key: &Bytes, revision: LogIndex) -> Ranks {
        let mut kept = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let Some((of, ranks)) = kept.sets.swap_remove(&(database, key.clone())) else {
            return Ranks::default();
        };
        kept.bytes -= key.len() + ranks.bytes();
        drop(kept);
        if of == revision { ranks } else { Ranks::default() }
    }

    /// Keeps the ranks of a draft that was committed at this revision.
    pub(crate) fn keep(&self, DraftRanks(all): DraftRanks, committed: LogIndex) {
        for (key, unchanged, ranks) in all {
            let mut kept = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            let key_bytes = key.1.len();
            kept.bytes += key_bytes + ranks.bytes();
            let replaced = kept.sets.insert(key, (unchanged.unwrap_or(committed), ranks));
            kept.bytes -= replaced.map_or(0, |(_, ranks)| key_bytes + ranks.bytes());
            while kept.bytes > BYTES_MAX || kept.sets.len() > SETS_MAX {
                let index = fastrand::usize(..kept.sets.len());
                let evicted = kept.sets.swap_remove_index(index);
                kept.bytes -= evicted.map_or(0, |((_, key), (_, ranks))| key.len() + ranks.bytes());
            }
        }
    }
}
