//! Draws the faults of a plan.

use std::collections::BTreeSet;

use fastrand::Rng;
use raftmap_raft::NodeId;

use super::environment::Spread;
use super::faults::{Class, Crash, Fault, Handicap, MembersChange, Planned, Target, TwinStart};
use crate::time::Time;

/// Fault classes with their own random number generators, so that they do not affect the other faults.
pub(super) const DRAWN_SEPARATELY: [Class; 5] =
    [Class::Upgrades, Class::Wipes, Class::Unequal, Class::Twins, Class::Bandwidth];

/// Draws up to three disk wipes in sequence, in one run out of six unless `often` is set. They start either at any
/// time, or while the cluster forms and soon after.
pub(super) fn wipes(rng: &mut Rng, nodes: u64, until: Time, often: bool) -> Vec<Planned> {
    if !often && rng.u32(..6) > 0 {
        return Vec::new();
    }
    let early = rng.bool();
    let mut at = Time(rng.u64(..if early { Time::ms(1_500).0 } else { until.0 }));
    let mut faults = Vec::new();
    for _ in 0..rng.u32(1..=3) {
        let target = if rng.bool() { Target::Leader } else { Target::Server(NodeId(rng.u64(1..=nodes))) };
        let down = Time(rng.u64(..if early { Time::ms(300).0 } else { Time::secs(5).0 }));
        faults.push(Planned { at, fault: Fault::Wipe { target, down }, skipped: false });
        at += Time(rng.u64(..if early { Time::ms(800).0 } else { Time::secs(15).0 }));
    }
    faults
}

/// With `are_all_old`, no server starts with the new version, because the two versions would not form a cluster.
pub(super) fn upgrades(rng: &mut Rng, nodes: u64, are_all_old: bool, until: Time) -> Vec<Planned> {
    let mixed = rng.bool();
    let old =
        (1..=nodes).map(NodeId).filter(|_| mixed && (rng.u32(..3) > 0 || are_all_old)).collect::<Vec<_>>();
    let planned =
        |server| Planned { at: Time(rng.u64(..until.0)), fault: Fault::Upgrade { server }, skipped: false };
    old.into_iter().map(planned).collect()
}

pub(super) struct FaultGenerator<'a> {
    pub(super) rng: &'a mut Rng,
    pub(super) nodes: u64,
}

impl FaultGenerator<'_> {
    pub(super) fn spread(&mut self, from: Time, to: Time) -> Time {
        Spread(from, to.max(from)).draw(self.rng)
    }

    fn server(&mut self) -> NodeId {
        NodeId(self.rng.u64(1..=self.nodes))
    }

    fn target(&mut self) -> Target {
        if self.rng.u32(..3) == 0 { Target::Leader } else { Target::Server(self.server()) }
    }

    pub(super) fn handicap(&mut self) -> (Target, Handicap) {
        let by = Time::ms([20, 200, 2_000][self.rng.usize(..3)]);
        let all = [
            Handicap::HangingReads,
            Handicap::SlowReads(by),
            Handicap::SlowApplying(by),
            Handicap::SmallDisk,
            Handicap::FullDisk,
        ];
        (if self.rng.bool() { Target::Leader } else { self.target() }, all[self.rng.usize(..all.len())])
    }

    /// Draws up to four handicaps. They last long, since servers need seconds to notice them.
    pub(super) fn handicaps(&mut self, until: Time) -> Vec<Planned> {
        let planned = |_| {
            let ((target, handicap), at) = (self.handicap(), self.spread(Time(0), until));
            let duration = self.spread(Time::secs(1), until - at);
            Planned { at, fault: Fault::Handicap { target, handicap, duration }, skipped: false }
        };
        (0..4).map(planned).collect::<Vec<_>>().split_off(self.rng.usize(..4))
    }

    /// Draws twins, or else moves of the whole cluster. With both, a majority could be on copies of different ages,
    /// which can lose the last writes (docs/limits.md, "Copies that are not recognized").
    pub(super) fn twins(&mut self, until: Time) -> Vec<Planned> {
        let (moves, count) = (self.rng.u32(..4) == 0, self.rng.u32(1..=6));
        let planned = |_| {
            let at = self.spread(Time(0), until);
            let starts =
                [TwinStart::Unchanged, TwinStart::OwnAddress, TwinStart::AllAddresses, TwinStart::InPlace];
            let (start, target) =
                (starts[self.rng.usize(..starts.len())], self.rng.bool().then(|| self.target()));
            let age = if self.rng.bool() { self.duration() } else { self.spread(Time(1), until - at) };
            let fault = if moves {
                Fault::CopyAll { down: self.duration() }
            } else {
                Fault::Twins { target, age, start }
            };
            Planned { at, fault, skipped: false }
        };
        (0..count).map(planned).collect()
    }

    /// Draws a duration that is usually short.
    fn duration(&mut self) -> Time {
        let longest = [200, 1_000, 4_000, 15_000][self.rng.usize(..4)];
        self.spread(Time::ms(1), Time::ms(longest))
    }

    fn crash(&mut self, power: bool, corrupts_block: bool, engine_lost: bool) -> Fault {
        let how = Crash { power, mid_write: self.rng.bool(), corrupts_block, engine_lost };
        let down = self.duration();
        if !corrupts_block && self.rng.u32(..5) == 0 {
            Fault::CrashAll { how, down }
        } else {
            Fault::Crash { target: self.target(), how, down }
        }
    }

    pub(super) fn faults(&mut self, class: Class, at: Time, faults: &mut Vec<Planned>) {
        let fault = match class {
            Class::Kill => self.crash(false, false, false),
            Class::Power => self.crash(true, false, false),
            Class::Corruption if self.rng.bool() => Fault::LogCorruption {
                target: self.target(),
                scrubbed_after: self.spread(Time::ms(1), Time::secs(5)),
            },
            Class::Corruption => self.crash(true, true, false),
            Class::EngineLoss => self.crash(true, false, true),
            Class::LostWrites => {
                let blocks = self.rng.bool().then(|| self.rng.i64(1..6));
                Fault::SilentWriteError { target: self.target(), blocks }
            }
            Class::DiskErrors => {
                let (operation, short) = (self.rng.u64(..12), self.rng.u32(..4) == 0);
                Fault::DiskError { target: self.target(), operation, short }
            }
            Class::SlowDisks => {
                let by = Time::ms([5, 50, 500, 8_000][self.rng.usize(..4)]);
                Fault::SlowDisk { target: self.target(), by, duration: self.duration() }
            }
            Class::FullDisks => Fault::FullDisk { target: self.target(), duration: self.duration() },
            Class::Partitions => return self.partition(at, faults),
            Class::Disconnects => {
                let (a, b) = (self.server(), self.server());
                Fault::Disconnect { a, b }
            }
            // Chaos is part of the environment. The others are drawn elsewhere.
            Class::Chaos
            | Class::Upgrades
            | Class::Wipes
            | Class::Unequal
            | Class::Twins
            | Class::Bandwidth => return,
            Class::Pauses => Fault::Pause { target: self.target(), duration: self.duration() },
            Class::Clocks => {
                let jump_max_ms = [100, 5_000, 3_600_000, 365 * 86_400_000][self.rng.usize(..4)];
                let target = match self.rng.u32(..4) {
                    0 => None,
                    1 => Some(self.target()),
                    _ => Some(Target::Leader),
                };
                Fault::ClockJump { target, by_ms: self.rng.i64(-jump_max_ms..=jump_max_ms) }
            }
            Class::Clients => Fault::ClientsCut { target: self.target(), duration: self.duration() },
            Class::Transfers => {
                let target = if self.rng.u32(..4) > 0 { Target::Leader } else { self.target() };
                let to = self.rng.bool().then(|| self.server());
                Fault::TransferLeadership { target, to }
            }
            Class::Divergence => Fault::Misapply { target: self.target() },
            Class::Members => Fault::Members(match self.rng.u32(..4) {
                0 | 1 => MembersChange::Add { replaces: None },
                2 => MembersChange::Add { replaces: Some(self.rng.usize(..8)) },
                _ => MembersChange::Remove(self.rng.usize(..8)),
            }),
        };
        faults.push(Planned { at, fault, skipped: false });
    }

    /// Draws a partition: two sides, an isolated server, two sides with a bridge, or a single link; in one or both
    /// directions. Some links are cut and restored repeatedly.
    fn partition(&mut self, at: Time, faults: &mut Vec<Planned>) {
        let ids: Vec<NodeId> = (1..=self.nodes).map(NodeId).collect();
        let side: BTreeSet<NodeId> = match self.rng.u32(..3) {
            0 => [self.server()].into(),
            _ => ids.iter().copied().filter(|_| self.rng.bool()).collect(),
        };
        let one_way = self.rng.u32(..3) == 0;
        let bridge = (self.rng.u32(..4) == 0).then(|| self.server());
        let single = self.rng.u32(..4) == 0;
        let mut links = Vec::new();
        for a in &ids {
            for b in &ids {
                let across = if one_way {
                    side.contains(a) && !side.contains(b)
                } else {
                    side.contains(a) != side.contains(b)
                };
                if across && bridge != Some(*a) && bridge != Some(*b) {
                    links.push((*a, *b));
                }
            }
        }
        if single && !links.is_empty() {
            links = vec![links[self.rng.usize(..links.len())]];
        }
        let duration = self.duration();
        if self.rng.u32(..5) == 0 {
            let mut at = at;
            for _ in 0..self.rng.u32(2..10) {
                let duration = self.spread(Time::ms(10), Time::ms(600));
                faults.push(Planned {
                    at,
                    fault: Fault::Partition { links: links.clone(), duration },
                    skipped: false,
                });
                at += duration + self.spread(Time::ms(10), Time::ms(600));
            }
        } else {
            faults.push(Planned { at, fault: Fault::Partition { links, duration }, skipped: false });
        }
    }
}
