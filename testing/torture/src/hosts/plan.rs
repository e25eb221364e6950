//! Draws the faults of a round.
//!
//! A round has two stages. A fault lasts for one of them, for both, or for a moment. Many faults are harmless alone: a
//! server needs no name server until a connection breaks. So the round's first fault brings companions that make it matter.

use std::time::Duration;

use fastrand::Rng;

use crate::nemesis::{Class, pick};

pub(super) const STAGES: usize = 2;

/// The servers that a fault affects, by their roles at its start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Target {
    Leader,
    FirstFollower,
    SecondFollower,
    Followers,
    All,
}

/// The first and the last stage of a fault.
type Stages = (usize, usize);

const EARLY: Stages = (0, 0);
const LATE: Stages = (1, 1);
const BOTH: Stages = (0, 1);

#[derive(Clone, Debug)]
pub(super) struct Fault {
    pub(super) class: Class,
    pub(super) target: Target,
    pub(super) first_stage: usize,
    pub(super) last_stage: usize,
    /// The start, relative to that of the first stage.
    pub(super) at: Duration,
    /// Set if the fault ends before its stage does.
    pub(super) duration: Option<Duration>,
    /// A random number that determines the details, such as the share of lost packets.
    pub(super) random: u64,
}

#[derive(Debug)]
pub(super) struct Plan {
    pub(super) faults: Vec<Fault>,
    /// Whether a server needs a snapshot once it has missed a few megabytes.
    pub(super) has_short_logs: bool,
    pub(super) cores: u32,
    /// The seed of the clients' requests.
    pub(super) seed: u64,
}

impl Plan {
    /// Draws a fault of the kind whose turn it is, its companions, up to two other kinds, and those that every round has.
    pub(super) fn draw(seed: u64, round: u64, classes: &[Class], always: &[Class]) -> Self {
        let rng = &mut Rng::with_seed(Rng::with_seed(seed).u64(..).wrapping_add(round)).fork();
        let first = pick(round, classes);
        let mut faults = with_companions(first, classes, rng);
        faults.retain(|fault| classes.contains(&fault.class));
        for _ in 0..rng.u32(..3) {
            let class = pick(rng.u64(..), classes);
            if faults.iter().all(|fault| fault.class != class) {
                faults.push(anywhere(class, rng));
            }
        }
        faults.extend(always.iter().map(|class| anywhere(*class, rng)));
        let has_short_logs = rng.u32(..3) == 0 || first == Class::Firewall;
        Self { faults, has_short_logs, cores: pick(rng.u64(..), &[2, 2, 4]), seed: rng.u64(..) }
    }

    pub(super) fn has(&self, classes: &[Class]) -> bool {
        self.faults.iter().any(|fault| classes.contains(&fault.class))
    }
}

fn with_companions(class: Class, allowed: &[Class], rng: &mut Rng) -> Vec<Fault> {
    use Class::*;
    use Target::*;
    let mut one_of = |kinds: &[Class]| {
        let candidates: Vec<Class> = kinds.iter().copied().filter(|kind| allowed.contains(kind)).collect();
        rng.choice(candidates).unwrap_or(kinds[0])
    };
    let load = one_of(&[LargeValues, LargeValues, BulkLoad]);
    let outage = one_of(&[Partition, Partition, Kill, Pause]);
    let death = one_of(&[Kill, Kill, Partition, Pause]);
    let background = one_of(&[Loss, Delay, Bandwidth, LargeValues, BulkLoad]);
    let wide = pick(rng.u64(..), &[All, All, Leader]);
    let any = pick(rng.u64(..), &[Leader, Leader, FirstFollower]);
    let stages = pick(rng.u64(..), &[EARLY, BOTH]);
    let faults: &[(Class, Target, Stages)] = match class {
        Loss | Delay => &[(Loss, wide, BOTH), (Delay, wide, BOTH), (LargeValues, All, BOTH)],
        LargeValues => &[(LargeValues, All, BOTH), (Bandwidth, wide, BOTH)],
        // A server has much to catch up on.
        Bandwidth => {
            &[(outage, FirstFollower, EARLY), (LargeValues, All, EARLY), (Bandwidth, FirstFollower, LATE)]
        }
        Firewall => &[(Firewall, FirstFollower, BOTH), (outage, FirstFollower, EARLY), (load, All, EARLY)],
        BlackHole => &[(BlackHole, any, BOTH), (load, All, LATE)],
        NameServers => &[(NameServers, All, BOTH), (Partition, wide, EARLY)],
        BulkLoad => &[(BulkLoad, All, stages), (death, Leader, LATE)],
        SlowFollowers => &[(SlowFollowers, Followers, BOTH), (BulkLoad, All, stages), (death, Leader, LATE)],
        // The copy and the isolated server would be a majority.
        DiskCopy => &[(Partition, SecondFollower, stages), (DiskCopy, FirstFollower, EARLY)],
        // The server that forgets writes and the one that has missed them are a majority.
        Rollback => {
            &[(outage, SecondFollower, EARLY), (Partition, Leader, LATE), (Rollback, FirstFollower, LATE)]
        }
        _ => return vec![anywhere(class, rng), anywhere(background, rng)],
    };
    let fault = |&(class, target, (first_stage, last_stage)): &(Class, Target, Stages)| {
        // An operator starts a copy only once the partition is noticed.
        let at = if class == DiskCopy { Duration::from_secs(4) } else { Duration::ZERO };
        Fault { class, target, first_stage, last_stage, at, duration: None, random: rng.u64(..) }
    };
    faults.iter().map(fault).collect()
}

/// A fault at a random place and time.
fn anywhere(class: Class, rng: &mut Rng) -> Fault {
    use Class::*;
    use Target::*;
    let targets: &[Target] = match class {
        SlowFollowers => &[Followers],
        NameServers | LargeValues | BulkLoad => &[All],
        Kill | Power | Partition | Loss | Delay | Bandwidth => {
            &[Leader, Leader, FirstFollower, SecondFollower, All]
        }
        _ => &[Leader, FirstFollower, SecondFollower],
    };
    let target = pick(rng.u64(..), targets);
    let (first_stage, last_stage) = pick(rng.u64(..), &[EARLY, LATE, BOTH]);
    // While no server works, the other faults would be wasted.
    let is_brief =
        matches!(class, Kill | Power | Pause | Partition | OneWay) && (target == All || rng.bool());
    Fault {
        class,
        target,
        first_stage,
        last_stage,
        at: Duration::from_millis(rng.u64(..2_500)),
        duration: is_brief.then(|| Duration::from_millis(rng.u64(20..4_000))),
        random: rng.u64(..),
    }
}
