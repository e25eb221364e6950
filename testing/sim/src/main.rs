//! `raftmap-sim`: simulates clusters with many seeds, and reports the first that breaks a guarantee.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::panic::PanicHookInfo;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError, mpsc};
use std::time::{Duration, Instant};

use clap::Parser;
use raftmap_sim::{Choice, Class, Outcome, Plan, Time, Trace, Violation, run, shrink};
use serde::Serialize;

const EXAMPLES: &str = "\
Examples:
  Run many seeds:
    raftmap-sim --seeds 5000
  Run for ten minutes with some kinds of faults:
    raftmap-sim --minutes 10 --faults power,corruption
  Repeat one seed, and write a trace:
    raftmap-sim --seed 17 --seeds 1 --trace trace.txt";

/// Simulate clusters with faults, and check their guarantees
///
/// Each seed is one run: a cluster, its clients and its faults, for about a minute of virtual time. Exits with code 1 at the first seed
/// that breaks a guarantee, and prints how to reproduce it.
#[derive(Parser)]
#[command(name = "raftmap-sim", version, before_help = EXAMPLES)]
struct Arguments {
    /// First seed
    #[arg(long, value_name = "S", default_value_t = 0)]
    seed: u64,

    /// Number of seeds
    #[arg(long, value_name = "N", default_value_t = 100)]
    seeds: u64,

    /// Run seeds for this time, in minutes, instead of a fixed number
    #[arg(long, value_name = "MINUTES")]
    minutes: Option<u64>,

    /// Number of servers per cluster [default: chosen by the seed]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=9))]
    nodes: Option<u64>,

    /// Inject only these kinds of faults
    #[arg(long, value_name = "KIND", value_enum, value_delimiter = ',')]
    faults: Vec<Class>,

    /// Inject only the faults with these numbers, as printed for a failure
    #[arg(long, value_name = "NUMBER", value_delimiter = ',')]
    only: Option<Vec<usize>>,

    /// Run only the first seed, and write its trace to this file
    #[arg(long, value_name = "FILE")]
    trace: Option<PathBuf>,

    /// Number of seeds to run in parallel [default: number of cores]
    #[arg(long, value_name = "N")]
    threads: Option<usize>,

    /// Print the trace hash of each seed
    #[arg(long)]
    hashes: bool,

    /// Print a summary as JSON
    #[arg(long)]
    json: bool,
}

/// The totals of all runs.
#[derive(Default, Serialize)]
struct Summary {
    seeds: u64,
    virtual_seconds: u64,
    wall_seconds: f64,
    events: u64,
    committed: u64,
    calls: BTreeMap<&'static str, u64>,
    faults: BTreeMap<&'static str, u64>,
    repairs: BTreeMap<&'static str, u64>,
    versioned: BTreeMap<&'static str, u64>,
    /// The sum of all trace hashes, which does not depend on the order of the runs.
    trace_hash: u64,
    failed_seed: Option<u64>,
    failure: Option<String>,
}

const RUN: &str = "cargo run --profile unwinding -p raftmap-sim --";

/// Allocations take a fifth of the time of a run.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    std::panic::set_hook(Box::new(on_panic));
    match simulate(&arguments) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::from(2)
        }
    }
}

thread_local! {
    /// The seed that this thread runs.
    static SEED: Cell<u64> = const { Cell::new(0) };
}

/// A panic is a result of a run, which is printed once, with its seed. A release build cannot continue to that point.
fn on_panic(panic: &PanicHookInfo<'_>) {
    if cfg!(panic = "abort") {
        let seed = SEED.get();
        println!("\nseed {seed} breaks a guarantee:\n{panic}\n");
        println!("to shrink it, add your other options to: {RUN} --seed {seed} --seeds 1");
        std::process::exit(1);
    }
}

impl Arguments {
    fn plan(&self, seed: u64) -> Plan {
        SEED.set(seed);
        let choice = Choice { nodes: self.nodes, classes: self.faults.iter().copied().collect() };
        let mut plan = Plan::draw(seed, &choice);
        if let Some(only) = &self.only {
            plan.keep_only(&only.iter().copied().collect::<BTreeSet<_>>());
        }
        plan
    }

    /// The command that repeats a seed.
    fn command(&self, seed: u64, only: &[usize]) -> String {
        let mut command = format!("{RUN} --seed {seed} --seeds 1");
        if let Some(nodes) = self.nodes {
            command += &format!(" --nodes {nodes}");
        }
        if !self.faults.is_empty() {
            let names: Vec<_> = self.faults.iter().filter_map(clap::ValueEnum::to_possible_value).collect();
            let names: Vec<_> = names.iter().map(clap::builder::PossibleValue::get_name).collect();
            command += &format!(" --faults {}", names.join(","));
        }
        let only: Vec<_> = only.iter().map(usize::to_string).collect();
        command + &format!(" --only {}", only.join(",")) + " --trace trace.txt"
    }
}

/// Runs all seeds. Returns whether all of them kept their guarantees.
fn simulate(arguments: &Arguments) -> Result<bool, std::io::Error> {
    if let Some(path) = &arguments.trace {
        return trace_one(arguments, path);
    }
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let threads = arguments.threads.unwrap_or(cores).max(1);
    let began = Instant::now();
    let end = arguments.minutes.map(|minutes| began + Duration::from_secs(60 * minutes));
    let next = AtomicU64::new(arguments.seed);
    let stop = Mutex::new(false);
    let (results, outcomes) = mpsc::channel();
    let mut summary = Summary::default();
    std::thread::scope(|scope| {
        for _ in 0..threads {
            let results = results.clone();
            let (next, stop) = (&next, &stop);
            scope.spawn(move || {
                while !*stop.lock().unwrap_or_else(PoisonError::into_inner) {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    let is_finished = match end {
                        Some(end) => Instant::now() >= end,
                        None => seed - arguments.seed >= arguments.seeds,
                    };
                    if is_finished
                        || results.send((seed, run(arguments.plan(seed), Trace::default()))).is_err()
                    {
                        return;
                    }
                }
            });
        }
        drop(results);
        let mut last_progress = Instant::now();
        for (seed, outcome) in outcomes {
            summary.take(seed, &outcome, arguments.hashes);
            if outcome.violation.is_some() {
                *stop.lock().unwrap_or_else(PoisonError::into_inner) = true;
            }
            if last_progress.elapsed() > Duration::from_secs(5) {
                last_progress = Instant::now();
                summary.print_progress(began.elapsed());
            }
        }
    });
    summary.wall_seconds = began.elapsed().as_secs_f64();
    summary.print(arguments.json)?;
    if let (Some(seed), Some(failure)) = (summary.failed_seed, &summary.failure) {
        print_failure(arguments, seed, failure)?;
    }
    Ok(summary.failed_seed.is_none())
}

/// Shrinks a failing seed, and prints how to reproduce it.
fn print_failure(arguments: &Arguments, seed: u64, failure: &str) -> Result<(), std::io::Error> {
    println!("\nseed {seed} breaks a guarantee:\n{failure}\n");
    println!("shrinking ...");
    let shrunk = shrink::shrink(&arguments.plan(seed));
    println!("{} of its faults are enough:", shrunk.only.len());
    for index in &shrunk.only {
        let planned = &shrunk.plan.faults[*index];
        println!("  {index:>4}  {:>12}  {}", planned.at.to_string(), planned.fault);
    }
    let path = PathBuf::from(format!("trace-{seed}.txt"));
    let mut plan = shrunk.plan.clone();
    plan.keep_only(&shrunk.only.iter().copied().collect());
    let outcome = run(plan, Trace::to_file(File::create(&path)?));
    let broken = outcome.violation.unwrap_or(Violation("nothing".to_owned()));
    println!("\nwith these, this guarantee is broken:\n{broken}\n\ntrace: {}", path.display());
    println!("reproduce: {}", arguments.command(seed, &shrunk.only));
    Ok(())
}

fn trace_one(arguments: &Arguments, path: &PathBuf) -> Result<bool, std::io::Error> {
    let plan = arguments.plan(arguments.seed);
    println!("{} servers, {:#?}", plan.nodes, plan.environment);
    let outcome = run(plan, Trace::to_file(File::create(path)?));
    println!("trace hash {:016x}, {} events: {}", outcome.trace_hash, outcome.events, path.display());
    if let Some(violation) = &outcome.violation {
        println!("broken: {violation}");
    }
    Ok(outcome.violation.is_none())
}

impl Summary {
    fn take(&mut self, seed: u64, outcome: &Outcome, hashes: bool) {
        self.seeds += 1;
        self.virtual_seconds += outcome.virtual_time.0 / Time::secs(1).0;
        self.events += outcome.events;
        self.committed += outcome.committed;
        let kinds = [
            (&mut self.calls, &outcome.calls),
            (&mut self.faults, &outcome.faults),
            (&mut self.repairs, &outcome.repairs),
            (&mut self.versioned, &outcome.versioned),
        ];
        for (sums, counts) in kinds {
            for (kind, count) in counts {
                *sums.entry(kind).or_default() += count;
            }
        }
        self.trace_hash = self.trace_hash.wrapping_add(outcome.trace_hash);
        if hashes {
            println!("seed {seed}  {:016x}", outcome.trace_hash);
        }
        if let Some(violation) = &outcome.violation
            && self.failed_seed.is_none_or(|failed| seed < failed)
        {
            self.failed_seed = Some(seed);
            self.failure = Some(violation.to_string());
        }
    }

    #[expect(clippy::cast_precision_loss, reason = "for people")]
    fn print_progress(&self, elapsed: Duration) {
        let faults: u64 = self.faults.values().sum();
        let rate = self.seeds as f64 / elapsed.as_secs_f64();
        eprintln!("{} seeds, {rate:.1}/s, {faults} faults survived", self.seeds);
    }

    #[expect(clippy::cast_precision_loss, reason = "for people")]
    fn print(&self, json: bool) -> Result<(), std::io::Error> {
        if json {
            println!("{}", serde_json::to_string(self)?);
            return Ok(());
        }
        let times = self.virtual_seconds as f64 / self.wall_seconds.max(1e-9);
        println!(
            "{} seeds in {:.1} s: {} s of virtual time, {times:.0} times real time; {} events, {} entries committed",
            self.seeds, self.wall_seconds, self.virtual_seconds, self.events, self.committed
        );
        println!("trace hash {:016x}", self.trace_hash);
        let kinds = [
            ("calls", &self.calls),
            ("faults", &self.faults),
            ("repairs", &self.repairs),
            ("versioned map", &self.versioned),
        ];
        for (title, counts) in kinds {
            println!("{title}:");
            for (kind, count) in counts {
                println!("  {count:>10}  {kind}");
            }
        }
        Ok(())
    }
}
