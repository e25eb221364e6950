//! The repair of damaged followers (docs/raft.md, "Damaged disks"). A damaged node may have forgotten acknowledgements,
//! and on an old disk also its term and its vote.
//!
//! **Invariant:** a damaged node counts again only once it has a *repair entry*: an entry that the leader appended
//! after it learned of the damage, and committed without that node. This entry follows all that the node may have
//! acknowledged. A candidate that got its forgotten vote lacks the entry, so some member of every quorum refuses that
//! candidate.
//!
//! A round of heartbeats would not do. For example, n1 leads five voters, and n2 votes for n5 and forgets it. n3 and n4
//! confirm n1, which then commits an entry with n2 and n3. A late vote of n4 elects n5 without that entry.

use super::Leader;
use crate::core::Core;
use crate::entry::Payload;
use crate::progress::Progress;

impl Leader {
    /// Appends a repair entry for the followers that have none. During a transfer, the successor must keep the whole
    /// log.
    pub(super) fn flush_repairs(&mut self, core: &mut Core) {
        if self.transfer.is_some() || !self.progress.values().any(Progress::needs_repair_entry) {
            return;
        }
        Self::append(core, Payload::Noop);
        for progress in self.progress.values_mut() {
            progress.repair_entry_appended(core.log.last());
        }
    }
}
