//! Decides whether the snapshot that this server is copying will still be useful when it is complete.

use raftmap_raft::LogIndex;

/// A snapshot that is being copied from another server.
#[derive(Debug, Default)]
pub(crate) struct Copying {
    /// The last entry of the snapshot, once known.
    position: Option<LogIndex>,
    is_outdated: bool,
}

impl Copying {
    /// Called when the copy starts, or starts again with another snapshot.
    pub(crate) fn begun(&mut self, position: LogIndex) {
        self.position = Some(position);
    }

    /// Called when the leader's log has compacted the entries up to `base`, and this server lacks them. Returns true
    /// once if the copy must be cancelled, because the entries that follow the snapshot are gone.
    pub(crate) fn offered(&mut self, base: LogIndex) -> bool {
        let outdated = self.position.is_some_and(|position| position < base);
        outdated && !std::mem::replace(&mut self.is_outdated, true)
    }

    /// Called when the copy has ended. Returns whether to use the result.
    pub(crate) fn ended(&mut self) -> bool {
        !std::mem::take(self).is_outdated
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outdated_copy_is_cancelled_once() {
        let mut copying = Copying::default();
        assert!(!copying.offered(LogIndex(9)), "the snapshot's last index is not known yet");
        copying.begun(LogIndex(9));
        assert_eq!([5, 9, 10, 11].map(|base| copying.offered(LogIndex(base))), [false, false, true, false]);
        assert!(!copying.ended());
        assert!(copying.ended(), "the next copy is not outdated");
    }
}
