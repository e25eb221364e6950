//! One round: a new cluster, the stages with their faults, and the checks afterwards.

use std::io;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use raftmap_lincheck::check;
use tokio::process::{Child, Command};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::audit::{TIMEOUT, audit, is_serving};
use super::cluster::{Cluster, Site};
use super::conditions::Conditions;
use super::host::{Host, SERVERS};
use super::injector::Injector;
use super::judge::Judge;
use super::monitors::{SharedJudge, leading_term, notice_stalls, observe};
use super::plan::{Plan, STAGES};
use super::ports::address;
use super::rule::Rule;
use crate::client::read_histories;
use crate::error::{Failure, machine_error};
use crate::neighbors::Port;
use crate::nemesis::Class;
use crate::processes::{wait_for_exit, wait_until_connected};
use crate::redis_session::Sessions;
use crate::torture::{CHECK_OPTIONS, Settings};
use crate::transactions::{Transactions, TransactionsReport, Workload};

/// The least duration of a stage: longer than it takes a server to close a silent connection, or to notice a problem.
const STAGE: Duration = Duration::from_secs(8);
const TICK: Duration = Duration::from_millis(50);
/// The maximum pause between two transactions of a worker. The rules on time allow for no further load.
const TRANSACTIONS_PAUSE_MAX: Duration = Duration::from_secs(1);

pub(super) struct Verdict {
    /// What happened, in one line.
    pub(super) summary: String,
    pub(super) violations: Vec<String>,
    pub(super) transactions: TransactionsReport,
}

pub(super) async fn run(
    site: &mut Site,
    settings: &Settings,
    folder: &Path,
    plan: &Plan,
) -> Result<Verdict, Failure> {
    let conditions = Conditions { has_short_logs: plan.has_short_logs, ..Conditions::default() };
    site.network.apply(&conditions).map_err(machine_error("restore the network"))?;
    let mut cluster = Cluster::create(site, folder, plan).map_err(machine_error("create the disks"))?;
    SERVERS.into_iter().try_for_each(|host| cluster.start(host)).map_err(machine_error("start a server"))?;
    await_formation(&mut cluster).await?;
    cluster.take_snapshots().map_err(machine_error("take snapshots of the disks"))?;
    let history = folder.join("history.jsonl");
    let mut client = start_client(&settings.client_program, &cluster.site.certs, &history, plan.seed)?;
    wait_until_connected(&mut client).await?;
    // A rollback may lose acknowledged transactions.
    let transactions = match plan.has(&[Class::Rollback]) {
        true => None,
        false => Some(start_transactions(&cluster.site.certs, plan.seed).await?),
    };

    let (leader, term) = await_formation(&mut cluster).await?;
    let judge = SharedJudge::new(Judge::new(Instant::now(), conditions, leader, term));
    let mut monitors = JoinSet::new();
    monitors.spawn(notice_stalls(judge.clone()));
    for host in SERVERS {
        observe(&mut monitors, &cluster.ports(host), &judge);
    }
    let mut injector = Injector::new(cluster, judge.clone(), monitors);
    run_stages(&mut injector, plan).await.map_err(machine_error("inject a fault"))?;
    drop(client.stdin.take());
    audit(&mut injector).await.map_err(machine_error("examine the servers"))?;
    wait_for_exit(client).await?;
    if injector.rollbacks.is_empty()
        && let Some(text) = check_history(history).await.map_err(machine_error("check the history"))?
    {
        judge.lock().violated(Rule::Linearizable, None, text);
    }
    let mut report = TransactionsReport::default();
    if let Some(transactions) = transactions {
        let endpoints: Vec<String> =
            injector.cluster.running().into_iter().map(|host| address(host, Port::Client)).collect();
        match transactions.finish(&endpoints, folder, settings.porcupine_program.as_deref()).await {
            Ok(finished) => report = finished,
            Err(failure) if failure.is_broken_guarantee() => {
                judge.lock().violated(Rule::Serializable, None, failure.to_string());
            }
            Err(failure) => return Err(failure),
        }
    }

    let judge = judge.lock();
    let summary = format!(
        "{}{} · {} writes, {} transactions, {} elections, longest pause of a majority {:.1} s",
        if plan.has_short_logs { "short logs, " } else { "" },
        injector.events.join(", "),
        judge.acknowledged.len(),
        report.acknowledged(),
        judge.elections,
        judge.longest_pause.as_secs_f64()
    );
    let violations = judge.violations.iter().map(|((rule, _), text)| format!("{rule}: {text}")).collect();
    Ok(Verdict { summary, violations, transactions: report })
}

/// Waits until all servers pass every check that the monitors make. Returns the leader and its term.
async fn await_formation(cluster: &mut Cluster<'_>) -> Result<(Host, u64), Failure> {
    let deadline = Instant::now() + TIMEOUT;
    while Instant::now() < deadline && cluster.take_exits().is_empty() {
        let mut leader = None;
        let mut are_all_serving = true;
        for host in SERVERS {
            let ports = cluster.ports(host);
            // A server records the inode of its directory once the feature level has risen.
            are_all_serving =
                are_all_serving && cluster.data_dir(host).join("origin").exists() && is_serving(&ports).await;
            leader = leading_term(&ports).await.map(|term| (host, term)).or(leader);
        }
        if let Some(leader) = leader.filter(|_| are_all_serving) {
            return Ok(leader);
        }
        sleep(4 * TICK).await;
    }
    Err(Failure::Rules(vec![format!(
        "{}: a new cluster does not serve on all ports",
        cluster.folder.display()
    )]))
}

async fn run_stages(injector: &mut Injector<'_>, plan: &Plan) -> io::Result<()> {
    let all: Vec<usize> = (0..plan.faults.len()).collect();
    for stage in 0..STAGES {
        let began = Instant::now();
        let mut planned = all.clone();
        planned.retain(|index| plan.faults[*index].first_stage == stage);
        loop {
            let elapsed = began.elapsed();
            // Faults begin before those of the last stage end, so that no healthy moment lies between them.
            for index in planned.extract_if(.., |index| plan.faults[*index].at <= elapsed) {
                injector.begin(plan, index)?;
            }
            let is_over = |index: &usize| {
                let fault = &plan.faults[*index];
                let is_past = |duration| (fault.first_stage, fault.at + duration) <= (stage, elapsed);
                fault.last_stage < stage || fault.duration.is_some_and(is_past)
            };
            injector.end(plan, &all.iter().copied().filter(is_over).collect::<Vec<_>>())?;
            injector.check_exits()?;
            let is_open = injector.judge.lock().check_service(Instant::now());
            if elapsed >= STAGE && !is_open {
                break;
            }
            sleep(TICK).await;
        }
    }
    injector.end(plan, &all)
}

/// Starts a process that uses raftmap's client, and records its history.
fn start_client(program: &Path, certs: &Path, history: &Path, seed: u64) -> Result<Child, Failure> {
    let mut command = Command::new(program);
    command.args(["client", "--prefix=shared/", "--keys=5", "--workers=1", "--number=1"]);
    command.arg(format!("--seed={seed}")).arg("--certs").arg(certs).arg("--history").arg(history);
    command.arg("--endpoints").arg(SERVERS.map(|host| address(host, Port::Client)).join(","));
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    command.spawn().map_err(machine_error("start a client"))
}

async fn start_transactions(certs: &Path, seed: u64) -> Result<Transactions, Failure> {
    let addresses = |port| SERVERS.map(|host| address(host, port)).to_vec();
    let sessions = Sessions::with_tls(&addresses(Port::Redis), certs, seed);
    Transactions::start(Workload {
        endpoints: addresses(Port::Client),
        certs,
        sessions: sessions.map_err(machine_error("read the certificates"))?,
        prefix: "",
        pause_max: TRANSACTIONS_PAUSE_MAX,
        seed: !seed,
    })
    .await
}

/// Returns why the history in a file is not linearizable.
async fn check_history(path: PathBuf) -> io::Result<Option<String>> {
    let history = read_histories(std::slice::from_ref(&path))?;
    let verdict = tokio::task::spawn_blocking(move || check(&history, &CHECK_OPTIONS)).await?;
    Ok((!verdict.is_linearizable()).then(|| format!("see `raftmap-lincheck {}`", path.display())))
}
