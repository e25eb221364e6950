//! Decides when a restarted server may answer stale reads again.
//!
//! After a crash, the state machine is as it was last made durable, which can be days ago. So the log also records,
//! about once a second, how far it was applied. Those entries are committed, and need no leader to be applied again.
//!
//! Persisting the state that often would write a table each time. A commit index in each batch of the log would miss
//! the last entries of an idle cluster, and earlier versions could not read it.

use raftmap_raft::{LogIndex, LogPosition, Raft};

#[derive(Debug)]
pub(crate) struct Recovery {
    /// The state is not read before this entry is applied; 0 from then on.
    target: LogIndex,
    recorded: LogIndex,
}

impl Recovery {
    /// Without a record, the server may have served any entry of its log.
    pub(crate) fn new(recorded: Option<LogPosition>, raft: &mut Raft, applied: LogIndex) -> Self {
        let mut this = match recorded {
            Some(position) => {
                raft.recall_commit(position);
                Self { target: position.index, recorded: position.index }
            }
            None => Self { target: raft.last_index(), recorded: LogIndex(0) },
        };
        this.update(raft, applied);
        this
    }

    /// The entry that must be applied first; `None` if the server has recovered.
    pub(crate) fn target(&self) -> Option<LogIndex> {
        Some(self.target).filter(|target| *target > LogIndex(0))
    }

    /// Called after entries were applied or replaced.
    pub(crate) fn update(&mut self, raft: &Raft, applied: LogIndex) {
        if self.target > raft.last_index() && !raft.is_damaged() {
            // A leader has replaced entries that were never committed.
            self.target = raft.last_index();
        }
        if applied >= self.target {
            self.target = LogIndex(0);
        }
    }

    /// Whether to record this index now. One from before the recovery would let the next start read too early.
    pub(crate) fn records(&mut self, applied: LogIndex) -> bool {
        let is_due = self.target().is_none() && applied > self.recorded;
        if is_due {
            self.recorded = applied;
        }
        is_due
    }
}
