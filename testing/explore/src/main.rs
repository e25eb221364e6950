//! `raftmap-explore`: steps the code that decides who may vote through all states of a few servers, within bounds.
//! docs/raft.md states the invariants.
//!
//! `search.rs` is the search. `consensus/` and `formation/` are its two models, each with its scenarios.

mod consensus;
#[cfg(feature = "formation")]
mod formation;
mod search;
mod table;

use std::process::ExitCode;
use std::time::Instant;

use clap::{Parser, ValueEnum};

use crate::consensus::{Consensus, Limit, scenarios};
use crate::search::{Failure, search};

/// Explore all states of small clusters, and check who may vote
///
/// Exits with code 1 if an invariant is broken, and prints the shortest way there. It also fails if a search is not
/// complete, or does not reach what its scenario is for.
#[derive(Parser)]
struct Options {
    /// The scenarios to run [default: all short ones]
    names: Vec<String>,
    /// Run the long scenarios instead
    #[arg(long, conflicts_with = "names")]
    long: bool,
    /// Print the scenarios and their bounds instead of running them
    #[arg(long)]
    list: bool,
    /// Replace a bound of the scenarios of consensus, as in delays=2
    #[arg(long, value_name = "NAME=COUNT", value_parser = parse_limit, requires = "names")]
    limit: Vec<(Limit, u8)>,
    /// Fail if a scenario has more states. Each takes up to 150 bytes
    #[arg(long, value_name = "COUNT", default_value_t = 45_000_000)]
    max_states: u32,
}

fn parse_limit(text: &str) -> Result<(Limit, u8), String> {
    let (name, count) = text.split_once('=').ok_or("expected NAME=COUNT")?;
    Ok((Limit::from_str(name, false)?, count.parse().map_err(|error| format!("{error}"))?))
}

struct Job {
    name: &'static str,
    is_long: bool,
    bounds: String,
    search: Box<dyn Fn(u32) -> Result<usize, Failure>>,
}

fn jobs(limits: &[(Limit, u8)]) -> Vec<Job> {
    let mut jobs = Vec::new();
    for (is_long, scenarios) in [(false, scenarios::short()), (true, scenarios::long())] {
        jobs.extend(scenarios.into_iter().map(|scenario| scenario.with(limits)).map(|scenario| Job {
            name: scenario.name,
            is_long,
            bounds: scenario.to_string(),
            search: Box::new(move |states_max| search(&mut Consensus::new(&scenario), states_max)),
        }));
    }
    // The limits do not apply to these.
    #[cfg(feature = "formation")]
    if limits.is_empty() {
        for (is_long, scenarios) in [(false, &formation::SHORT[..]), (true, &formation::LONG)] {
            jobs.extend(scenarios.iter().copied().map(|scenario| Job {
                name: scenario.name,
                is_long,
                bounds: scenario.to_string(),
                search: Box::new(move |states_max| {
                    search(&mut formation::Formation::new(scenario), states_max)
                }),
            }));
        }
    }
    jobs
}

/// Prints the result, and returns whether the scenario has passed.
fn run(job: &Job, states_max: u32) -> bool {
    let Job { name, bounds, .. } = job;
    let started = Instant::now();
    let result = (job.search)(states_max);
    match &result {
        Ok(states) => {
            println!("{name}: {states} states in {:.1} s ({bounds})", started.elapsed().as_secs_f64())
        }
        Err(Failure::Violated { violation, steps }) => {
            println!("{name} breaks an invariant: {violation}");
            println!("These steps follow the scenario's setup. All other messages are lost.");
            steps.iter().for_each(|step| println!("  {step}"));
        }
        Err(Failure::TooManyStates) => {
            println!(
                "{name} is not complete after {states_max} states: lower its bounds, or raise --max-states"
            );
        }
        Err(Failure::MissedGoals(goals)) => {
            println!("{name} never reaches {}: raise its bounds", goals.join(", "))
        }
    }
    result.is_ok()
}

fn main() -> ExitCode {
    let Options { names, long, list, limit, max_states } = Options::parse();
    let mut jobs = jobs(&limit);
    if let Some(name) = names.iter().find(|name| jobs.iter().all(|job| job.name != *name)) {
        let kind = if limit.is_empty() { "scenario" } else { "scenario of consensus" };
        eprintln!("there is no {kind} named {name}: see --list and --list --long");
        return ExitCode::from(2);
    }
    jobs.retain(|job| {
        if names.is_empty() { job.is_long == long } else { names.iter().any(|name| name == job.name) }
    });
    if list {
        jobs.iter().for_each(|job| println!("{}: {}", job.name, job.bounds));
        return ExitCode::SUCCESS;
    }
    let failed = jobs.iter().filter(|job| !run(job, max_states)).count();
    if failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
