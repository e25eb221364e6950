//! Limits the damage to disks to what a cluster survives, as docs/guarantees.md promises:
//!
//! - Fewer than a majority of the servers are damaged at a time. A server counts as damaged from the moment its disk
//!   changes until it runs again with intact data. A cluster of one server is never damaged: it would refuse to start,
//!   as it should.
//! - A disk that tears blocks of 4 KiB when power fails counts as damaged, since half a block looks like a corrupted
//!   one.
//! - At most one slot of the hard state is corrupted at a time.
//! - A server whose state is wrong counts as damaged until it has the state of another one. No server may copy the
//!   wrong state before it is detected, since the copy would confirm it. A restart can bring the wrong state back while
//!   other servers are damaged. Such a cluster need not recover.
//! - The log cannot detect a silent write error in its very last batch (see [`raftmap_log::Log::mark`]). So a server
//!   whose disk had one does not stop before another batch or a mark is on the disk.
//!
//! Any disk may be lost, except the last one that records that the cluster has formed. If a majority is lost, the
//! cluster need not recover, but it must not form again with an empty log.
//!
//! All other faults are unlimited: crashes of all servers at once, power failures during any write, failing disks,
//! partitions and clocks.

use std::collections::BTreeSet;

use raftmap_raft::NodeId;

/// The damaged servers.
#[derive(Debug)]
pub(crate) struct Budget {
    damaged_max: usize,
    damaged: BTreeSet<NodeId>,
    /// Servers whose disks were damaged after their last start, and that therefore have not noticed it.
    unnoticed: BTreeSet<NodeId>,
    /// Servers whose state differs from that of the others.
    wrong: BTreeSet<NodeId>,
    was_wrong: bool,
    was_damaged: bool,
    /// Servers that must not stop yet, after a silent write error.
    after_silent_error: BTreeSet<NodeId>,
    /// Servers that lost their disks.
    wiped: BTreeSet<NodeId>,
}

impl Budget {
    pub(crate) fn new(nodes: u64) -> Self {
        let damaged_max = usize::try_from(nodes.saturating_sub(1) / 2).unwrap_or(0);
        let empty = BTreeSet::new;
        Self {
            damaged_max,
            damaged: empty(),
            unnoticed: empty(),
            wrong: empty(),
            was_wrong: false,
            was_damaged: false,
            after_silent_error: empty(),
            wiped: empty(),
        }
    }

    /// Marks the server's disk as damaged, if the budget allows it. Returns whether it does.
    pub(crate) fn damage(&mut self, id: NodeId) -> bool {
        let fits = self.fits(id);
        if fits {
            self.was_damaged = true;
            self.damaged.insert(id);
            self.unnoticed.insert(id);
        }
        fits
    }

    /// Whether the budget allows damage to this server, which may be damaged already. The budget itself may already be
    /// exceeded, if a restart brought a wrong state back.
    fn fits(&self, id: NodeId) -> bool {
        let others = self.damaged.union(&self.wrong).filter(|other| **other != id).count();
        others < self.damaged_max
    }

    /// Whether more servers are damaged than a cluster survives, because a wrong state came back.
    pub(crate) fn is_exceeded(&self) -> bool {
        self.damaged.union(&self.wrong).count() > self.damaged_max
    }

    /// Marks the server's state as wrong, if the budget allows it. Returns whether it does.
    pub(crate) fn make_state_wrong(&mut self, id: NodeId) -> bool {
        let fits = self.fits(id);
        if fits {
            self.wrong.insert(id);
            self.was_wrong = true;
        }
        fits
    }

    /// Marks the server's state as wrong after a restart brought it back, or when it is detected late.
    pub(crate) fn state_is_wrong_again(&mut self, id: NodeId) {
        self.wrong.insert(id);
    }

    pub(crate) fn is_state_wrong(&self, id: NodeId) -> bool {
        self.wrong.contains(&id)
    }

    /// Whether a state was ever wrong. Messages about it can arrive late.
    pub(crate) fn any_state_was_wrong(&self) -> bool {
        self.was_wrong
    }

    /// Whether any disk was damaged, or any state was wrong.
    pub(crate) fn any_damage(&self) -> bool {
        self.was_damaged || self.was_wrong
    }

    /// The server has the same state as the others.
    pub(crate) fn state_is_correct_again(&mut self, id: NodeId) {
        self.wrong.remove(&id);
    }

    /// Marks a new member as damaged because it stopped before it had the whole log. This can exceed the budget.
    pub(crate) fn joined_incomplete(&mut self, id: NodeId) {
        self.damaged.insert(id);
    }

    /// Allows a silent error of the server's next write, if the budget does. The server must then not stop until
    /// another write has succeeded.
    pub(crate) fn allow_silent_error(&mut self, id: NodeId) -> bool {
        let fits = self.damage(id);
        if fits {
            self.after_silent_error.insert(id);
        }
        fits
    }

    /// Records that another batch, or the mark of the log, was written after the silent write error.
    pub(crate) fn write_succeeded(&mut self, id: NodeId) {
        self.after_silent_error.remove(&id);
    }

    pub(crate) fn may_stop(&self, id: NodeId) -> bool {
        !self.after_silent_error.contains(&id)
    }

    /// The server has lost its disk. This can exceed the budget.
    pub(crate) fn wipe(&mut self, id: NodeId) {
        self.damaged.insert(id);
        self.wiped.insert(id);
        self.wrong.remove(&id);
        self.after_silent_error.remove(&id);
    }

    pub(crate) fn is_wiped(&self, id: NodeId) -> bool {
        self.wiped.contains(&id)
    }

    /// Records that a wiped server has joined with its new disk. It counts as damaged until it is marked as intact:
    /// its state may have been lost meanwhile.
    pub(crate) fn joined(&mut self, id: NodeId) {
        self.wiped.remove(&id);
    }

    /// The servers with damaged disks.
    pub(crate) fn damaged(&self) -> &BTreeSet<NodeId> {
        &self.damaged
    }

    pub(crate) fn is_damaged(&self, id: NodeId) -> bool {
        self.damaged.contains(&id) || self.wrong.contains(&id)
    }

    /// The server has read its disk, and so has noticed any damage.
    pub(crate) fn disk_was_read(&mut self, id: NodeId) {
        self.unnoticed.remove(&id);
    }

    /// Marks the server as intact, unless its disk has unnoticed damage or was wiped.
    pub(crate) fn mark_intact(&mut self, id: NodeId) {
        if !self.unnoticed.contains(&id) && !self.wiped.contains(&id) {
            self.damaged.remove(&id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fewer_than_a_majority_are_damaged_at_a_time() {
        for (nodes, expected) in [(1, 0), (2, 0), (3, 1), (4, 1), (5, 2)] {
            let mut budget = Budget::new(nodes);
            let damaged = (1..=nodes).filter(|id| budget.damage(NodeId(*id))).count();
            assert_eq!(damaged, expected, "of {nodes}");
        }
    }

    #[test]
    fn a_server_whose_wrong_state_came_back_counts_as_damaged() {
        let mut budget = Budget::new(3);
        assert!(budget.make_state_wrong(NodeId(1)));
        budget.state_is_correct_again(NodeId(1));
        assert!(budget.damage(NodeId(2)));
        assert!(!budget.is_exceeded());
        budget.state_is_wrong_again(NodeId(1));
        assert!(!budget.damage(NodeId(1)) && !budget.damage(NodeId(2)));
        assert!(budget.is_exceeded());
    }

    #[test]
    fn a_server_counts_as_damaged_until_it_has_read_its_disk_and_is_intact() {
        let mut budget = Budget::new(3);
        assert!(budget.damage(NodeId(1)));
        budget.mark_intact(NodeId(1));
        assert!(!budget.damage(NodeId(2)), "the first one has not read its disk");
        budget.disk_was_read(NodeId(1));
        budget.mark_intact(NodeId(1));
        assert!(budget.damage(NodeId(2)));
    }

    #[test]
    fn a_server_may_not_stop_after_a_silent_write_error_until_its_next_write() {
        let mut budget = Budget::new(3);
        assert!(budget.allow_silent_error(NodeId(1)) && !budget.may_stop(NodeId(1)));
        budget.write_succeeded(NodeId(1));
        assert!(budget.may_stop(NodeId(1)) && budget.is_damaged(NodeId(1)));
    }
}
