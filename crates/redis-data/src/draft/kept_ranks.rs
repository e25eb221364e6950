//! Keeps the [`Ranks`] of busy sorted sets from one draft to the next. With 10,000 members, that makes `ZADD` 1.7 times
//! and `ZRANK` 2.0 times as fast.
//!
//! A rank in rows needs a scan on each of four levels, which costs more once the rows are spread over several tables.
//! Reads still use the rows while the set is being changed: a copy for each revision would take up to several megabytes
//! per batch.

use std::sync::Mutex;

use bytes::Bytes;
use indexmap::IndexMap;
use raftmap_raft::LogIndex;
use raftmap_state::locked;

use super::revision::Revision;
use crate::collection::{Ranks, SharedRanks};

const SETS_MAX: usize = 16_384;

/// A draft of a lane takes ranks out, and returns them under the revision of its changes. If those are never committed,
/// no key gets that revision. So ranks are never wrong. Other drafts only borrow them.
pub struct KeptRanks(Mutex<Kept>);

struct Kept {
    /// By database and key.
    sets: IndexMap<(usize, Bytes), Set>,
    bytes: usize,
    bytes_max: usize,
}

struct Set {
    /// The revision for which the ranks hold.
    revision: Revision,
    ranks: SharedRanks,
    bytes: usize,
}

/// The ranks of a draft's sets. Those that it has not changed have their revisions.
pub struct DraftRanks(pub(super) Vec<((usize, Bytes), Option<Revision>, Ranks)>);

impl KeptRanks {
    /// The size with ample memory.
    pub const FULL_BYTES: usize = 64 << 20;

    pub fn new(bytes_max: usize) -> Self {
        Self(Mutex::new(Kept { sets: IndexMap::new(), bytes: 0, bytes_max }))
    }

    pub(super) fn take(&self, database: usize, key: &Bytes, revision: LogIndex) -> Ranks {
        let mut kept = locked(&self.0);
        let Some(set) = kept.sets.swap_remove(&(database, key.clone())) else { return Ranks::default() };
        kept.bytes -= set.bytes;
        drop(kept);
        if set.revision.is(revision) { set.ranks.take() } else { Ranks::default() }
    }

    pub(super) fn lend(&self, database: usize, key: &Bytes, revision: LogIndex) -> Ranks {
        let kept = locked(&self.0);
        let set = kept.sets.get(&(database, key.clone())).filter(|set| set.revision.is(revision));
        set.map(|set| set.ranks.lend()).unwrap_or_default()
    }

    /// Keeps the ranks of a draft whose changes have this revision.
    pub fn keep(&self, DraftRanks(all): DraftRanks, changed: &Revision) {
        for (key, unchanged, ranks) in all {
            let (revision, bytes) =
                (unchanged.unwrap_or_else(|| changed.clone()), key.1.len() + ranks.bytes());
            let set = Set { revision, ranks: SharedRanks::new(ranks), bytes };
            let mut kept = locked(&self.0);
            kept.bytes += bytes;
            let replaced = kept.sets.insert(key, set);
            kept.bytes -= replaced.map_or(0, |set| set.bytes);
            while kept.bytes > kept.bytes_max || kept.sets.len() > SETS_MAX {
                let index = fastrand::usize(..kept.sets.len());
                let evicted = kept.sets.swap_remove_index(index);
                kept.bytes -= evicted.map_or(0, |(_, set)| set.bytes);
            }
        }
    }
}
