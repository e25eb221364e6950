//! A node in the harness: the core, its disk, and a state machine that only counts.

use std::collections::VecDeque;

use raftmap_raft::{Base, Config, FetchPurpose, LogIndex, NodeId, Raft, Snapshot, StateId};

use super::disk::Disk;

#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) id: NodeId,
    pub(crate) config: Config,
    /// `None` while the node is stopped.
    pub(crate) raft: Option<Raft>,
    pub(crate) disk: Disk,
    /// Work that the node does only when the test says so.
    pub(crate) held: Held,
    /// The last applied entry.
    pub(crate) applied: LogIndex,
    /// The last entry that the state machine holds durably.
    pub(crate) durable: LogIndex,
    pub(crate) state: StateId,
    /// The requested snapshot.
    pub(crate) snapshot_request: Option<SnapshotRequest>,
    /// Snapshots that are stored beside the state machine.
    pub(crate) snapshots: Vec<Snapshot>,
    /// The last of the entries that are being applied.
    pub(crate) applying: Option<LogIndex>,
    /// Pending reads from disk.
    pub(crate) fetches: VecDeque<Fetch>,
    pub(crate) starts: u64,
}

/// Work that is held back until the test continues it.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Held {
    pub(crate) syncs: bool,
    pub(crate) applies: bool,
    pub(crate) fetches: bool,
    pub(crate) snapshots: bool,
}

/// A requested snapshot.
#[derive(Clone, Debug)]
pub(crate) struct SnapshotRequest {
    pub(crate) from: NodeId,
    pub(crate) at_least: LogIndex,
    /// The snapshot, once its source has taken it. It arrives later.
    pub(crate) taken: Option<Snapshot>,
}

/// A pending read from disk.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Fetch {
    pub(crate) purpose: FetchPurpose,
    pub(crate) from: LogIndex,
    pub(crate) to: LogIndex,
    pub(crate) max_bytes: usize,
}

impl Node {
    pub(crate) fn new(config: Config) -> Self {
        Self {
            id: config.id,
            config,
            raft: None,
            disk: Disk::default(),
            held: Held::default(),
            applied: LogIndex(0),
            durable: LogIndex(0),
            state: StateId(0),
            snapshot_request: None,
            snapshots: Vec::new(),
            applying: None,
            fetches: VecDeque::new(),
            starts: 0,
        }
    }

    /// Starts or restarts from what is on disk. Each start uses another seed.
    pub(crate) fn start(&mut self, voters: &[NodeId]) {
        self.starts += 1;
        self.install_recorded_snapshot();
        self.snapshots.clear();
        let (_, recorded_durable) = self.disk.state();
        if recorded_durable == Base::STATE_INVALID {
            // An invalid state machine is discarded, so the node starts with an empty one.
            (self.applied, self.durable) = (LogIndex(0), LogIndex(0));
        }
        assert!(
            recorded_durable <= self.applied || self.applied == LogIndex(0),
            "the log records more applied entries than the state machine has"
        );
        let seed = self.config.seed.wrapping_mul(1_000_003).wrapping_add(self.id.0 * 1009 + self.starts);
        let config = Config { seed, ..self.config.clone() };
        let restored = self.disk.restored(self.applied, voters.iter().copied());
        self.raft = Some(Raft::new(config, restored));
    }

    /// Installs the snapshot that the log records, if that has not happened yet.
    pub(crate) fn install_recorded_snapshot(&mut self) {
        let (state, _) = self.disk.state();
        if state != self.state {
            let at = self.snapshots.iter().position(|snapshot| snapshot.state == state);
            let snapshot = self.snapshots.remove(at.expect("the snapshot that the log records exists"));
            self.state = state;
            self.applied = snapshot.position.index;
            self.durable = self.applied;
        }
    }

    /// Power failure: the first `kept` unsynced writes survive, and the state machine restarts at `applied`.
    pub(crate) fn crash(&mut self, kept: usize, applied: LogIndex) {
        self.raft = None;
        self.disk.crash(kept);
        self.applied = applied.min(self.applied).max(self.durable);
        self.applying = None;
        self.snapshot_request = None;
        self.fetches.clear();
    }
}
