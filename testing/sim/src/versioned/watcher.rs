//! The state of a client that watches the versioned map.

use fastrand::Rng;
use raftmap_raft::NodeId;
use raftmap_state::versioned::{Marks, Watcher};

use super::draw::Draw;
use super::ledger::State;
use crate::plan::Versioned;

pub(crate) const WATCHERS: usize = 2;

/// A client that watches.
#[derive(Debug)]
pub(crate) struct Watch {
    pub(crate) rng: Rng,
    pub(crate) server: NodeId,
    pub(crate) watcher: Option<Watcher>,
    /// If the watcher reads only marked changes: the marks, and the revision up to which changes are compared.
    pub(crate) marked: Option<(Marks, i64)>,
}

impl Watch {
    pub(crate) fn new(rng: Rng) -> Self {
        Self { rng, server: NodeId(1), watcher: None, marked: None }
    }

    pub(crate) fn start(&mut self, state: &State, usage: Versioned) -> Watcher {
        let rng = &mut self.rng;
        let next = match rng.u32(..3) {
            0 => rng.i64(state.kept_from - 2..=state.kept_from + 2).max(1),
            1 => state.revision + rng.i64(0..4),
            _ => rng.i64(state.kept_from..=state.revision),
        };
        let (puts, deletions, previous) = (rng.u32(..5) > 0, rng.u32(..5) > 0, rng.u32(..4) > 0);
        Watcher {
            keys: Draw { rng, usage, revision: state.revision }.keys(),
            next,
            puts,
            deletions,
            previous,
        }
    }
}
