//! Decides for which members the log keeps entries: those that were recently offline or are copying the state will
//! need them. Every server keeps them, because any of them may be the leader when such a member returns.

use std::collections::{BTreeMap, BTreeSet};

use raftmap_raft::{LogIndex, NodeId};

/// The last progress that a member reported.
#[derive(Clone, Copy, Debug)]
struct Report {
    at_tick: u64,
    /// 0 if it has no valid state, or is copying one.
    applied: LogIndex,
}

/// The last report of each member.
#[derive(Debug)]
pub(crate) struct Retention {
    retention_ticks: u64,
    tick: u64,
    reports: BTreeMap<NodeId, Report>,
}

impl Retention {
    /// Keeps entries for members that reported within the last `retention_ticks`.
    pub(crate) fn new(retention_ticks: u32) -> Self {
        Self { retention_ticks: retention_ticks.into(), tick: 0, reports: BTreeMap::new() }
    }

    pub(crate) fn tick(&mut self) {
        self.tick += 1;
    }

    /// Stores which entries a server has applied.
    pub(crate) fn record_applied(&mut self, from: NodeId, applied: LogIndex) {
        self.reports.insert(from, Report { at_tick: self.tick, applied });
    }

    /// The members among `others` for which the log keeps entries, with the last entry that each has applied. A member
    /// that has not reported yet is treated as if it had reported index 0 when this server started.
    pub(crate) fn applied_indexes(&self, others: &BTreeSet<NodeId>) -> BTreeMap<NodeId, LogIndex> {
        let initial = Report { at_tick: 0, applied: LogIndex(0) };
        let reports = others.iter().map(|id| (*id, self.reports.get(id).copied().unwrap_or(initial)));
        let recent = reports.filter(|(_, report)| self.tick - report.at_tick < self.retention_ticks);
        recent.map(|(id, report)| (id, report.applied)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_log_is_kept_for_members_that_reported_recently() {
        let mut retention = Retention::new(10);
        let others = BTreeSet::from([NodeId(2), NodeId(3)]);
        let applied_indexes = |retention: &Retention| {
            let applied_indexes = retention.applied_indexes(&others).into_iter();
            applied_indexes.map(|(id, applied)| (id.0, applied.0)).collect::<Vec<_>>()
        };
        let after = |retention: &mut Retention, ticks| (0..ticks).for_each(|_| retention.tick());
        assert_eq!(applied_indexes(&retention), [(2, 0), (3, 0)], "both may come back");
        after(&mut retention, 9);
        retention.record_applied(NodeId(2), LogIndex(7));
        retention.record_applied(NodeId(4), LogIndex(1));
        assert_eq!(applied_indexes(&retention), [(2, 7), (3, 0)], "server 4 is not a member");
        after(&mut retention, 1);
        assert_eq!(applied_indexes(&retention), [(2, 7)], "server 3 never reported");
        after(&mut retention, 8);
        assert_eq!(applied_indexes(&retention), [(2, 7)]);
        after(&mut retention, 1);
        assert_eq!(applied_indexes(&retention), [], "server 2 is gone");
        retention.record_applied(NodeId(2), LogIndex(0));
        assert_eq!(applied_indexes(&retention), [(2, 0)], "server 2 is back and copies a snapshot");
    }
}
