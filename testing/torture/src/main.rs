//! `raftmap-torture`: tests real servers with fault injection, and reports whether they keep their guarantees.

use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, ExitCode};
use std::time::Duration;

use clap::{Parser, Subcommand};
use raftmap_torture::hosts::{self, HostsReport};
use raftmap_torture::neighbors::{self, NeighborsReport};
use raftmap_torture::{
    Class, ClientArguments, Failure, Report, Settings, SoakReport, SoakSettings, SupportedFaults,
    build_etcd_program, build_porcupine, run_client, soak, torture,
};

const EXAMPLES: &str = "\
Examples:
  Twenty rounds of all faults that this machine supports (build the server first: cargo build --profile unwinding):
    raftmap-torture --rounds 20
  Ten minutes of kills and power cuts, as root:
    raftmap-torture --minutes 10 --faults kill,power
  Two hundred rounds with membership changes in each, in addition to other faults:
    raftmap-torture --rounds 200 --always members
  Twenty rounds on a network with loss, delay and failing name servers, and with old disks, as root:
    raftmap-torture --hosts --rounds 20 --keep-going
  Fifty rounds in which etcd's Go client takes part:
    raftmap-torture --rounds 50 --etcd
  Twenty rounds whose transactions Porcupine checks, too:
    raftmap-torture --rounds 20 --porcupine
  Half an hour at half of the maximum load with a fault every ten seconds, to see whether memory or disk use grows:
    raftmap-torture --soak 30
  A long ordinary day on all three ports, which begins with an upgrade:
    raftmap-torture --soak 90 --etcd --rate 3000 --fault-seconds 60 --upgrade-from old/raftmap --plot day.svg
  Ten minutes of clients that stall, cancel and flood, beside well-behaved ones:
    raftmap-torture --neighbors 600";

/// Test real servers with fault injection
///
/// Starts three servers and several client processes, and injects a few faults in each round. After each round, all servers must recover
/// within a minute, the history of all clients and watchers must be linearizable, transactions must be strictly serializable, and no
/// write under a lock may be lost. With membership changes, there are one to five servers. Faults that this machine does not support are
/// skipped and listed.
///
/// Exits with code 1 at the first round that breaks a guarantee, and keeps all files.
#[derive(Parser)]
#[command(name = "raftmap-torture", version, before_help = EXAMPLES, args_conflicts_with_subcommands = true)]
struct Arguments {
    #[command(subcommand)]
    role: Option<Role>,

    #[command(flatten)]
    run: RunArguments,
}

#[derive(Subcommand)]
enum Role {
    /// A client process of a run
    #[command(hide = true)]
    Client(ClientArguments),
}

#[derive(clap::Args)]
struct RunArguments {
    /// Number of rounds
    #[arg(long, value_name = "N", default_value_t = 20)]
    rounds: u64,

    /// Run rounds for this time, in minutes, instead of a fixed number
    #[arg(long, value_name = "MINUTES")]
    minutes: Option<u64>,

    /// Instead of rounds, run puts, a job queue and, with --etcd, updates of pods for this time, in minutes, with regular faults. Report
    /// the servers' memory, disk use, open files and latencies; in runs of an hour or more, they must not grow
    #[arg(long, value_name = "MINUTES", conflicts_with_all = ["rounds", "minutes", "always", "clients", "workers", "keys"])]
    soak: Option<u64>,

    /// Puts per second during --soak [default: half of the maximum]
    #[arg(long, value_name = "PER_SECOND", requires = "soak", value_parser = clap::value_parser!(u64).range(1..))]
    rate: Option<u64>,

    /// Time from one fault to the next during --soak
    #[arg(long, value_name = "SECONDS", requires = "soak", default_value_t = 10)]
    fault_seconds: u64,

    /// Begin --soak with this server program, and upgrade one server after the other
    #[arg(long, value_name = "FILE", requires = "soak")]
    upgrade_from: Option<PathBuf>,

    /// SVG file in which to draw the measurements of --soak
    #[arg(long, value_name = "FILE", requires = "soak")]
    plot: Option<PathBuf>,

    /// Instead of faults, run stalled, cancelling, flooding and greedy clients for this time, in seconds, on all ports; well-behaved
    /// ones must see no error and, in runs of over a minute, at most three times the 99th percentile of as much honest load
    #[arg(long, value_name = "SECONDS", value_parser = clap::value_parser!(u64).range(4..), conflicts_with_all = ["rounds", "minutes", "soak", "faults", "always", "namespaces", "etcd", "all", "seed", "clients", "workers", "keys"])]
    neighbors: Option<u64>,

    /// Inject only these kinds of faults
    #[arg(long, value_name = "KIND", value_enum, value_delimiter = ',')]
    faults: Vec<Class>,

    /// Inject a fault of each of these kinds in every round, next to the random ones
    #[arg(long, value_name = "KIND", value_enum, value_delimiter = ',')]
    always: Vec<Class>,

    /// Run each server in a network namespace, and cut links with firewall rules instead of proxies; requires root, `ip` and `nft`
    #[arg(long)]
    namespaces: bool,

    /// Run each round on a new cluster whose servers have hosts of their own, behind a router and name servers with faults. Check that
    /// a leader stays, a majority serves, a ready server reads, and no write vanishes; requires root, `ip`, `nft`, `tc` and `cc`
    #[arg(long, conflicts_with_all = ["soak", "neighbors", "namespaces", "etcd", "clients", "workers", "keys"])]
    hosts: bool,

    /// With --hosts, continue after a round that breaks a rule, and list all violations at the end
    #[arg(long, requires = "hosts")]
    keep_going: bool,

    /// With --hosts, skip the rounds before this one, to repeat a round of an earlier run
    #[arg(long, value_name = "N", requires = "hosts", default_value_t = 0)]
    first_round: u64,

    /// Also run etcd's Go client against the servers' etcd ports, and check its history; requires `go` or --etcd-program. The ports
    /// are on loopback, so this excludes --namespaces
    #[arg(long, conflicts_with = "namespaces")]
    etcd: bool,

    /// The program in testing/torture/etcd, already built [default: build it with `go`]
    #[arg(long, value_name = "FILE", requires = "etcd")]
    etcd_program: Option<PathBuf>,

    /// Also check the history of transactions with Porcupine; requires `go` or --porcupine-program
    #[arg(long, conflicts_with_all = ["soak", "neighbors"])]
    porcupine: bool,

    /// The program in testing/torture/porcupine, already built; implies --porcupine [default: build it with `go`]
    #[arg(long, value_name = "FILE", conflicts_with_all = ["soak", "neighbors"])]
    porcupine_program: Option<PathBuf>,

    /// Fail if this machine does not support one of the kinds of faults; implies --porcupine, except with --soak
    #[arg(long)]
    all: bool,

    /// Seed of the random faults and calls
    #[arg(long, value_name = "S", default_value_t = 0)]
    seed: u64,

    /// Number of client processes
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..=100))]
    clients: u64,

    /// Number of concurrent calls per client process
    #[arg(long, value_name = "N", default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..=1000))]
    workers: u32,

    /// Number of keys per round
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=1000))]
    keys: u32,

    /// Folder for all files; it must not exist [default: a new folder, removed on success]
    #[arg(long, value_name = "DIR")]
    folder: Option<PathBuf>,

    /// Server program [default: `raftmap` in the folder of this program]
    #[arg(long, value_name = "FILE")]
    server: Option<PathBuf>,

    /// Print a summary as JSON
    #[arg(long)]
    json: bool,
}

/// The approximate number of measurements that are printed. The JSON output has all of them.
const SOAK_ROWS: usize = 12;

/// Set if this process runs in its own namespaces already.
const UNSHARED: &str = "RAFTMAP_TORTURE_UNSHARED";

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let result = match arguments.role {
        Some(Role::Client(client)) => block_on(run_client(client)).map(|()| true),
        None => run(&arguments.run),
    };
    match result {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::from(2)
        }
    }
}

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

fn block_on<T>(future: impl Future<Output = Result<T>>) -> Result<T> {
    tokio::runtime::Builder::new_multi_thread().enable_all().build()?.block_on(future)
}

/// Returns whether the servers kept all guarantees.
fn run(arguments: &RunArguments) -> Result<bool> {
    let builds_porcupine = (arguments.porcupine || arguments.all)
        && arguments.porcupine_program.is_none()
        && arguments.soak.is_none();
    if rustix::process::geteuid().is_root() && std::env::var_os(UNSHARED).is_none() && can_unshare() {
        let has_own_network = arguments.namespaces || arguments.hosts;
        if builds_porcupine && has_own_network {
            // This fills Go's caches while it can still download Porcupine.
            build_porcupine(tempfile::tempdir()?.path())?;
        }
        return Err(exec_in_namespaces(has_own_network).into());
    }
    let mut supported = SupportedFaults::detect(arguments.namespaces);
    if arguments.hosts {
        if std::env::var_os(UNSHARED).is_none() {
            return Err("--hosts requires root and `unshare`, to create namespaces".into());
        }
        supported = supported.on_hosts();
    }
    if arguments.soak.is_some() {
        supported = supported.without_volumes();
    }
    let requested: Vec<Class> = match arguments.faults.is_empty() {
        true if arguments.neighbors.is_some() => Vec::new(),
        true => Class::all(arguments.hosts),
        false => arguments.faults.clone(),
    };
    let is_supported = |class: &Class| {
        supported.missing(*class).is_none()
            && (arguments.soak.is_none() || !matches!(class, Class::Members | Class::Twins))
    };
    let (classes, mut skipped): (Vec<Class>, Vec<Class>) = requested.into_iter().partition(is_supported);
    let (always, skipped_always): (Vec<Class>, Vec<Class>) =
        arguments.always.iter().partition(|class| is_supported(class));
    skipped.extend(skipped_always);
    for class in &skipped {
        eprintln!(
            "SKIPPED: {class}: requires {}",
            supported.missing(*class).unwrap_or("a run without --soak")
        );
    }
    if (classes.is_empty() && arguments.neighbors.is_none()) || (arguments.all && !skipped.is_empty()) {
        let names: Vec<String> = skipped.iter().map(Class::to_string).collect();
        return Err(Failure::Unsupported(names.join(", ")).into());
    }
    let temp_dir = match &arguments.folder {
        Some(folder) => {
            std::fs::create_dir(folder).map_err(|error| format!("{}: {error}", folder.display()))?;
            None
        }
        None => Some(tempfile::Builder::new().prefix("raftmap-torture-").tempdir_in(".")?),
    };
    let folder = temp_dir.as_ref().map(|temp_dir| temp_dir.path().to_owned()).or(arguments.folder.clone());
    let folder = folder.expect("the folder is either given or temporary").canonicalize()?;
    let client_program = std::env::current_exe()?;
    let server_program = arguments.server.clone().unwrap_or_else(|| client_program.with_file_name("raftmap"));
    if !server_program.is_file() {
        return Err(format!(
            "no server at {}: build it with cargo build --profile unwinding",
            server_program.display()
        )
        .into());
    }
    let etcd_program = match &arguments.etcd_program {
        None if arguments.etcd => Some(build_etcd_program(&folder)?),
        given => given.clone(),
    };
    let porcupine_program = match &arguments.porcupine_program {
        None if builds_porcupine => Some(build_porcupine(&folder)?),
        Some(program) if !program.is_file() => {
            return Err(format!("--porcupine-program: no file at {}", program.display()).into());
        }
        given => given.clone(),
    };
    let settings = Settings {
        etcd_program,
        porcupine_program,
        server_program,
        client_program,
        folder: folder.clone(),
        rounds: if arguments.minutes.is_some() { u64::MAX } else { arguments.rounds },
        time: arguments.minutes.map(|minutes| Duration::from_secs(60 * minutes)),
        classes,
        always,
        namespaces: arguments.namespaces,
        seed: arguments.seed,
        clients: arguments.clients,
        workers: arguments.workers,
        keys: arguments.keys,
    };
    let print_line = |line| if arguments.json { eprintln!("{line}") } else { println!("{line}") };
    let result = block_on(async {
        if let Some(seconds) = arguments.neighbors {
            let run =
                neighbors::run(&settings.server_program, &folder, Duration::from_secs(seconds), print_line);
            return Ok(run.await.map(RunReport::Neighbors));
        }
        if arguments.hosts {
            let run = hosts::run(&settings, arguments.first_round, arguments.keep_going, print_line);
            return Ok(run.await.map(RunReport::Hosts));
        }
        Ok(match arguments.soak {
            None => torture(&settings, &supported, print_line).await.map(RunReport::Torture),
            Some(minutes) => {
                let soak_settings = SoakSettings {
                    time: Duration::from_secs(60 * minutes),
                    fault_interval: Duration::from_secs(arguments.fault_seconds),
                    rate: arguments.rate,
                    upgrade_from: arguments.upgrade_from.clone(),
                    plot: arguments.plot.clone(),
                };
                soak(&settings, &soak_settings, &supported, print_line).await.map(RunReport::Soak)
            }
        })
    })?;
    match result {
        Ok(result) => {
            match (&result, arguments.json) {
                (_, true) => println!("{}", serde_json::to_string_pretty(&result)?),
                (RunReport::Torture(report), false) => print_report(report),
                (RunReport::Soak(report), false) => print_soak(report),
                (RunReport::Neighbors(report), false) => print_neighbors(report),
                (RunReport::Hosts(report), false) => print_hosts(report),
            }
            Ok(true)
        }
        Err(failure) => {
            let folder = temp_dir.map_or(folder, tempfile::TempDir::keep);
            let location = format!("all files are in {}", folder.display());
            if !failure.is_broken_guarantee() {
                return Err(format!("{failure}\n{location}").into());
            }
            println!("\na guarantee is broken, or a server failed:\n{failure}\n\n{location}");
            Ok(false)
        }
    }
}

/// The report of a run.
#[derive(serde::Serialize)]
#[serde(untagged)]
enum RunReport {
    Torture(Report),
    Soak(SoakReport),
    Neighbors(NeighborsReport),
    Hosts(HostsReport),
}

fn can_unshare() -> bool {
    let tried = Command::new("unshare").args(["--mount", "--propagation", "private", "--", "true"]).output();
    tried.is_ok_and(|output| output.status.success())
}

/// Runs this program again in its own mount and network namespaces, which disappear when it exits. Returns only if that
/// fails.
fn exec_in_namespaces(network: bool) -> std::io::Error {
    let Ok(program) = std::env::current_exe() else { return std::io::ErrorKind::NotFound.into() };
    let mut command = Command::new("unshare");
    command
        .args(["--mount", "--propagation", "private"])
        .args(network.then_some("--net"))
        .arg("--")
        .arg(program);
    command.args(std::env::args_os().skip(1)).env(UNSHARED, "1").exec()
}

fn print_report(report: &Report) {
    println!();
    println!("{} rounds in {:.0} s: all linearizable", report.rounds, report.seconds);
    println!("acknowledged writes {} · lost 0", report.acknowledged_writes);
    println!("keys read again at the end {} · changed 0", report.keys_read_again);
    println!("states shown to watchers {} · wrong 0", report.watched);
    println!("stale reads {} · too old after a restart 0", report.stale_reads);
    println!("writes under a lock {} · overwritten 0", report.under_lock);
    println!("numbers counted by Redis clients {} · lost 0 · doubled 0", report.by_redis);
    println!("items queued by Redis clients {} · lost 0 · out of turn 0", report.queued);
    if let Some(etcd) = &report.etcd {
        println!("etcd's clients: {etcd} · wrong 0");
    }
    println!("disks of all servers compared after a power cut {}", report.inspections);
    for (outcome, count) in &report.members {
        println!("membership changes {outcome} {count}");
    }
    println!("servers that exited after a disk failure {}", report.ended);
    println!("{}", report.transactions);
    println!("calls:");
    for (outcome, count) in &report.calls {
        println!("{count:>12}  {outcome}");
    }
    println!("faults:");
    for (class, count) in &report.faults {
        println!("{count:>12}  {class}");
    }
}

fn print_hosts(report: &HostsReport) {
    println!();
    println!("{} rounds in {:.0} s: no rule is broken", report.rounds, report.seconds);
    if !report.transactions.committed.is_empty() {
        println!("{}", report.transactions);
    }
    println!("faults:");
    for (class, count) in &report.faults {
        println!("{count:>12}  {class}");
    }
}

fn print_neighbors(report: &NeighborsReport) {
    println!();
    for (port, neighbors::PortReport { requests, p99_ms: [honest_ms, bad_ms] }) in &report.ports {
        let requests = requests[0] + requests[1];
        println!(
            "{port:?} port: {requests} requests · failed 0 · 99 % within {bad_ms:.1} ms; beside honest load {honest_ms:.1} ms"
        );
    }
    println!("peak memory {} MiB", report.memory_mib);
}

fn print_soak(report: &SoakReport) {
    println!();
    println!(
        "{} s at {} writes/s (maximum {}): acknowledged {}, failed {}, keys read at the end {} · lost 0",
        report.seconds,
        report.rate_per_second,
        report.peak_per_second,
        report.acknowledged,
        report.failed,
        report.keys_read
    );
    println!("jobs run {} · lost 0", report.jobs);
    if report.updates > 0 {
        println!("updates of pods, each with its event {} · lost 0", report.updates);
    }
    for trend in &report.trends {
        println!("{trend}");
    }
    println!("faults:");
    for (class, count) in &report.faults {
        println!("{count:>12}  {class}");
    }
    println!(
        "{:>7} {:>7} {:>7} {:>11} {:>9} {:>11}",
        "at s", "server", "up s", "memory MiB", "disk MiB", "open files"
    );
    let times: std::collections::BTreeSet<u64> = report.usage.iter().map(|usage| usage.at).collect();
    let times: Vec<u64> = times.into_iter().collect();
    let step = (times.len() / SOAK_ROWS).max(1);
    for usage in &report.usage {
        let index = times.binary_search(&usage.at).unwrap_or(0);
        if index.is_multiple_of(step) || index + 1 == times.len() {
            println!(
                "{:>7} {:>7} {:>7} {:>11} {:>9} {:>11}",
                usage.at, usage.server, usage.up_seconds, usage.memory_mib, usage.disk_mib, usage.open_files
            );
        }
    }
}
