//! The plan of a run: the cluster, its environment and its faults, all drawn from the seed before the run starts.
//!
//! Each seed selects some kinds of faults and their frequency (swarm testing). Many runs with a few kinds of faults
//! find more bugs than runs with all of them.

mod display;
mod environment;
mod faults;
mod generate;

use std::collections::BTreeSet;

use fastrand::Rng;

use self::generate::{DRAWN_SEPARATELY, FaultGenerator, upgrades, wipes};
use crate::time::Time;

pub use self::environment::{Environment, Spread, Versioned};
pub use self::faults::{CLASSES, Class, Crash, Fault, Handicap, MembersChange, Planned, Target, TwinStart};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    /// The seed of all random numbers of the run.
    pub seed: u64,
    /// The number of servers.
    pub nodes: u64,
    /// The number of initial voters, which are the first servers. The others can be added later.
    pub voters: u64,
    /// The time at which all faults end.
    pub faults_end: Time,
    pub environment: Environment,
    /// The faults, in order of time.
    pub faults: Vec<Planned>,
    /// What one server suffers after all other faults, while the cluster must serve.
    pub last_handicap: Option<(Target, Handicap)>,
}

/// The choices of the user.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Choice {
    /// The number of servers. `None`: drawn, mostly three.
    pub nodes: Option<u64>,
    /// The kinds of faults. Empty: all kinds.
    pub classes: BTreeSet<Class>,
}

impl Plan {
    /// Draws a plan.
    pub fn draw(seed: u64, choice: &Choice) -> Self {
        let mut rng = Rng::with_seed(seed);
        let nodes = [3, 3, 3, 3, 3, 5, 5, 1, 2, 4][rng.usize(..10)];
        let nodes = choice.nodes.unwrap_or(nodes);
        let faults_end = Time::secs(50);
        let chosen: Vec<Class> = CLASSES
            .into_iter()
            .filter(|class| choice.classes.is_empty() || choice.classes.contains(class))
            .collect();
        let frequency = rng.u32(1..=8);
        let chosen = chosen.into_iter().filter(|class| !DRAWN_SEPARATELY.contains(class));
        let classes: BTreeSet<Class> = chosen.filter(|_| rng.u32(..8) < frequency).collect();
        let mut environment = environment::draw(&mut rng);
        environment.keep_log(&mut Rng::with_seed(seed ^ 0x0C0_1E5));
        environment.versioned = Versioned::draw(&mut Rng::with_seed(seed ^ 0xE7CD));
        if !classes.contains(&Class::Chaos) {
            environment.chaos = 0;
        }
        if !classes.contains(&Class::Clocks) {
            environment.drift_ppm = 0;
            environment.skew_ms = 0;
        }
        // Membership changes need at least three voters, and servers that are not members yet.
        let voters = nodes;
        let changes = classes.contains(&Class::Members) && voters >= 3;
        let nodes = if changes { voters + rng.u64(1..=3) } else { voters };
        let mut generator = FaultGenerator { rng: &mut rng, nodes };
        let mut faults = Vec::new();
        for class in classes.into_iter().filter(|class| *class != Class::Members || changes) {
            let every = Time::ms(generator.rng.u64(500..20_000));
            let mut at = generator.spread(Time(0), every);
            while at < faults_end {
                generator.faults(class, at, &mut faults);
                at += generator.spread(Time::ms(1), Time(2 * every.0));
            }
        }
        // These have random numbers of their own, so that they do not affect the other faults.
        if choice.classes.is_empty() || choice.classes.contains(&Class::Upgrades) {
            let mut rng = Rng::with_seed(seed ^ 0x1E_7E15);
            faults.extend(upgrades(&mut rng, nodes, environment.is_upgrade_mistaken(), faults_end));
        }
        if choice.classes.is_empty() || choice.classes.contains(&Class::Wipes) {
            let mut rng = Rng::with_seed(seed ^ 0x0E_D15C);
            let often = choice.classes.contains(&Class::Wipes);
            faults.extend(wipes(&mut rng, nodes, faults_end, often));
        }
        let mut rng = Rng::with_seed(seed ^ 0x0E_0A1);
        let mut last_handicap = None;
        if choice.classes.contains(&Class::Unequal) || (choice.classes.is_empty() && rng.u32(..4) == 0) {
            environment.are_unequal = true;
            environment.window_bytes = [500, 5_000, environment.window_bytes][rng.usize(..3)];
            let mut generator = FaultGenerator { rng: &mut rng, nodes: voters };
            faults.extend(generator.handicaps(faults_end));
            last_handicap = Some(generator.handicap());
        }
        let mut rng = Rng::with_seed(seed ^ 0x7_3145);
        if choice.classes.contains(&Class::Twins) || (choice.classes.is_empty() && rng.u32(..3) == 0) {
            faults.extend(FaultGenerator { rng: &mut rng, nodes }.twins(faults_end));
        }
        let mut rng = Rng::with_seed(seed ^ 0xBA_2D);
        let mut calm_until = Time(0);
        if choice.classes.contains(&Class::Bandwidth) || (choice.classes.is_empty() && rng.u32(..5) == 0) {
            environment.bandwidth = Some([200, 2_000, 20_000][rng.usize(..3)]);
            // A leader must stay only while there is no other fault.
            calm_until = Time::secs([0, 0, 20][rng.usize(..3)]);
        }
        let is_kept =
            |planned: &Planned| planned.at >= calm_until || matches!(planned.fault, Fault::Upgrade { .. });
        faults.retain(|planned| planned.at < faults_end && is_kept(planned));
        faults.sort_by_key(|planned| planned.at);
        Self { seed, nodes, voters, faults_end, environment, faults, last_handicap }
    }

    /// Skips all faults except those with these numbers. Faults keep their numbers.
    pub fn keep_only(&mut self, only: &BTreeSet<usize>) {
        for (index, planned) in self.faults.iter_mut().enumerate() {
            planned.skipped |= !only.contains(&index);
        }
    }
}
