//! Servers with unequal disks, and servers that restart.

use raftmap_raft::LogIndex;
use raftmap_replica::{
    CompactionConfig, Event, Notice, Reason, ReplicaConfig, Stall, StateSize, Unfit, Unready,
};
use raftmap_state::{Delete, DiskSpace, WriteRequest};

use crate::common::{Cluster, Completion, Server, change};

const MIB: u64 = 1 << 20;

/// The leader is the first server.
struct Three {
    cluster: Cluster,
    ids: [u64; 3],
    /// Each disk requires 256 MiB.
    free_mib: [u64; 3],
}

impl Three {
    fn new() -> Self {
        let compaction = CompactionConfig { start_bytes: 4_000, tail_bytes: 500, max_bytes: 8_000 };
        let mut cluster = Cluster::with(3, |config| ReplicaConfig { compaction, ..config });
        let leader = cluster.elect();
        let mut this =
            Self { cluster, ids: [0, 1, 2].map(|nth| (leader - 1 + nth) % 3 + 1), free_mib: [9_000; 3] };
        this.pass_seconds(1);
        this
    }

    fn server(&mut self, nth: usize) -> &mut Server {
        self.cluster.nodes.get_mut(&self.ids[nth]).unwrap()
    }

    fn pass_seconds(&mut self, seconds: u32) {
        for _ in 0..seconds {
            for (id, mib) in self.ids.into_iter().zip(self.free_mib) {
                let space = DiskSpace { free_bytes: mib * MIB, reserve_bytes: 256 * MIB, upkeep_bytes: 0 };
                self.cluster.event(id, Event::Space(space));
            }
            self.cluster.pass(1_000);
        }
    }

    fn put(&mut self, nth: usize, value: &str) -> Completion {
        let put = self.cluster.put(self.ids[nth], "k", value);
        self.cluster.settle();
        self.cluster.completion_of(put).clone()
    }

    fn deletes(&mut self) -> bool {
        let delete = WriteRequest::Delete(Delete { keys: vec!["k".into()], return_previous: false });
        let delete = self.cluster.request(self.ids[0], 10_000, change(delete));
        self.pass_seconds(1);
        matches!(self.cluster.ended.get(&delete), Some(Completion::Answered(_)))
    }

    fn stale_read(&mut self, nth: usize) -> Completion {
        let read = self.cluster.read_with(self.ids[nth], "k", false, LogIndex(0));
        self.pass_seconds(3);
        self.cluster.completion_of(read).clone()
    }

    fn unready(&mut self, nth: usize) -> Option<Unready> {
        self.server(nth).replica.status().unready
    }

    fn has_caught_up(&mut self, nth: usize) -> bool {
        let applied = self.server(0).replica.status().raft.applied;
        self.server(nth).replica.status().raft.applied == applied && self.unready(nth).is_none()
    }

    fn gave_way(&mut self) -> Option<Unfit> {
        self.server(0).replica.status().gave_way.map(|gave_way| gave_way.reason)
    }

    fn has_given_up(&mut self, nth: usize) -> bool {
        self.server(nth).notices.iter().any(|notice| matches!(notice, Notice::StateGivenUp { .. }))
    }

    /// Lets the last server miss so much that it needs a snapshot. All states take 1,000 MiB.
    fn leave_behind(&mut self, free_mib: u64) {
        (0..3).for_each(|nth| {
            self.server(nth).size = StateSize { copy_bytes: 1_000 * MIB, files_bytes: 1_000 * MIB }
        });
        self.free_mib[2] = free_mib;
        self.pass_seconds(4);
        self.cluster.isolate(self.ids[2]);
        (0..200).for_each(|_| drop(self.put(0, &"v".repeat(200))));
        self.pass_seconds(1);
        self.cluster.cut.clear();
    }
}

#[test]
fn puts_are_refused_while_a_majority_is_short_and_deletes_go_on() {
    for short_mib in [200, 100, 1] {
        let mut three = Three::new();
        three.free_mib[1] = short_mib;
        three.pass_seconds(1);
        assert!(matches!(three.put(0, "v"), Completion::Answered(_)), "a majority has room");
        three.free_mib[2] = short_mib;
        three.pass_seconds(1);
        let full = Reason::DiskFull { free_bytes: short_mib * MIB, reserve_bytes: 256 * MIB };
        for nth in 0..3 {
            assert!(matches!(three.put(nth, "v"), Completion::Failed(failure) if failure.reason == full));
            assert!(three.server(nth).replica.status().refuses_puts);
        }
        assert!(three.deletes(), "{short_mib} MiB");
        three.free_mib[2] = 9_000;
        three.pass_seconds(1);
        assert!(matches!(three.put(0, "v"), Completion::Answered(_)));
    }
}

#[test]
fn a_short_follower_counts_as_a_majority_while_another_one_is_away() {
    let mut three = Three::new();
    three.free_mib[1] = 100;
    let away = three.ids[2];
    three.cluster.isolate(away);
    [0, 1]
        .map(|nth| three.ids[nth])
        .into_iter()
        .for_each(|id| three.cluster.event(id, Event::PeerLost(raftmap_raft::NodeId(away))));
    three.pass_seconds(1);
    assert!(
        matches!(three.put(0, "v"), Completion::Failed(failure) if matches!(failure.reason, Reason::DiskFull { .. }))
    );
    assert!(three.deletes());
}

#[test]
fn a_follower_that_is_not_needed_stops_taking_entries_before_its_disk_is_full() {
    let mut three = Three::new();
    three.free_mib[2] = 100;
    three.pass_seconds(1);
    let entries = three.server(2).log.len();
    three.put(0, "v");
    three.pass_seconds(15);
    assert_eq!(
        (three.server(2).log.len(), three.unready(2)),
        (entries, Some(Unready::Stalled(Stall::Space)))
    );
    three.free_mib[2] = 200;
    three.pass_seconds(2);
    assert!(three.has_caught_up(2));
}

#[test]
fn a_full_follower_replaces_its_state_once_the_cluster_has_shrunk() {
    let mut three = Three::new();
    (0..3).for_each(|nth| {
        three.server(nth).size = StateSize { copy_bytes: 1_000 * MIB, files_bytes: 1_000 * MIB }
    });
    three.free_mib[2] = 100;
    three.pass_seconds(1);
    three.put(0, "v");
    three.pass_seconds(90);
    assert!(!three.has_given_up(2), "a copy would not fit either");
    three.server(0).size.copy_bytes = 100 * MIB;
    three.pass_seconds(5);
    assert!(three.has_given_up(2));
    three.free_mib[2] = 1_100;
    three.pass_seconds(3);
    assert!(three.has_caught_up(2) && three.server(2).sources.len() == 1);
}

#[test]
fn a_state_is_given_up_only_if_the_snapshot_fits_in_its_place_and_not_beside_it() {
    for (free_mib, gives_up, copies) in [(1_500, false, true), (600, true, false), (200, false, false)] {
        let mut three = Three::new();
        three.leave_behind(free_mib);
        three.pass_seconds(15);
        assert_eq!((three.has_given_up(2), three.has_caught_up(2)), (gives_up, copies), "{free_mib} MiB");
        assert_eq!(three.unready(2), (!copies).then_some(Unready::Stalled(Stall::Space)));
        three.free_mib[2] = 1_600;
        three.pass_seconds(3);
        assert!(three.has_caught_up(2) && three.server(2).sources.len() == 1, "{free_mib} MiB");
    }
}

#[test]
fn a_state_is_kept_while_no_majority_has_a_later_one() {
    let mut three = Three::new();
    three.leave_behind(600);
    let [_, away, behind] = three.ids;
    three.cluster.cut.insert((away, behind));
    three.cluster.event(behind, Event::PeerLost(raftmap_raft::NodeId(away)));
    three.pass_seconds(15);
    assert_eq!((three.has_given_up(2), three.unready(2)), (false, Some(Unready::Stalled(Stall::Space))));
}

#[test]
fn a_leader_whose_reads_hang_gives_way_and_refuses_reads_until_they_work() {
    let mut three = Three::new();
    three.server(0).hanging_reads = true;
    three.pass_seconds(15);
    assert_eq!(three.gave_way(), Some(Unfit::Stalled(Stall::Reads)));
    assert_eq!(three.unready(0), Some(Unready::Stalled(Stall::Reads)));
    assert!(matches!(three.stale_read(0), Completion::Failed(_)));
    assert!(matches!(three.put(0, "v"), Completion::Answered(_)), "it forwards writes");
    three.cluster.event(three.ids[0], Event::Probed(StateSize::default()));
    three.server(0).hanging_reads = false;
    three.pass_seconds(1);
    assert_eq!((three.unready(0), three.stale_read(0)), (None, Completion::Read(Some("v".into()))));
}

#[test]
fn a_leader_whose_applying_hangs_gives_way_unless_it_hangs_on_all() {
    for (hanging, reason) in [(0..1, Some(Unfit::Stalled(Stall::Applying))), (0..3, None)] {
        let mut three = Three::new();
        hanging.for_each(|nth| three.server(nth).slow_state = true);
        three.cluster.put(three.ids[0], "k", "v");
        three.pass_seconds(20);
        assert_eq!((three.gave_way(), three.unready(0).is_some()), (reason, reason.is_some()));
    }
}

#[test]
fn a_leader_that_applies_many_times_more_slowly_gives_way() {
    for (slow, reason) in [(0..1, Some(Unfit::AppliesSlowly)), (0..3, None)] {
        let mut three = Three::new();
        slow.clone().for_each(|nth| three.server(nth).slow_state = true);
        for _ in 0..500 {
            three.cluster.put(three.ids[0], "k", "v");
            three.cluster.settle();
            three.cluster.pass(20);
            slow.clone().for_each(|nth| three.server(nth).finish_apply());
        }
        assert_eq!(three.gave_way(), reason);
    }
}

#[test]
fn a_crashed_server_applies_its_log_again_before_a_stale_read_and_needs_no_leader_for_that() {
    let mut three = Three::new();
    three.put(0, "v");
    three.pass_seconds(1);
    three.cluster.isolate(three.ids[2]);
    three.server(2).restart_without_state();
    assert_eq!(three.stale_read(2), Completion::Read(Some("v".into())));
}

#[test]
fn without_a_record_of_what_it_has_applied_a_crashed_server_needs_a_leader() {
    let mut three = Three::new();
    three.put(0, "v");
    three.cluster.isolate(three.ids[2]);
    three.server(2).config.applied_before = None;
    three.server(2).restart_without_state();
    assert!(
        matches!(three.stale_read(2), Completion::Failed(failure) if matches!(failure.reason, Reason::NoQuorum { .. }))
    );
    assert_eq!(three.server(2).config.applied_before, None, "the next start must not read earlier either");
    three.cluster.cut.clear();
    [0, 1].into_iter().for_each(|nth| three.cluster.connect_both_ways(three.ids[2], three.ids[nth]));
    three.cluster.pass(1_000);
    assert_eq!(three.stale_read(2), Completion::Read(Some("v".into())));
}
