//! Runs rounds of clients and faults on one cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use bytes::Bytes;
use fastrand::Rng;
use raftmap_client::Client;
use raftmap_lincheck::versioned::{Clocks, Summary};
use raftmap_lincheck::{Operation, Options, Outcome, Record, Request, Response, check, write_history};
use raftmap_local_cluster::{LocalPlan, Network};
use raftmap_raft::{LogIndex, NodeId};
use serde::Serialize;
use tokio::process::{Child, Command};
use tokio::time::{sleep, sleep_until};

use crate::client::{now, read_histories, send};
use crate::counters::Counters;
use crate::error::{Failure, machine_error};
use crate::etcd_clients::{EtcdClients, EtcdPorts};
use crate::links::Links;
use crate::members::Operator;
use crate::namespaces::Namespaces;
use crate::nemesis::{Class, Fault, pick};
use crate::processes::{wait_for_exit, wait_until_connected};
use crate::queues::Queues;
use crate::redis_counters::RedisCounters;
use crate::redis_session::{self, Sessions};
use crate::rig::Rig;
use crate::shim::Shim;
use crate::stale_reads::{StaleReaders, StaleReads};
use crate::supported::SupportedFaults;
use crate::transactions::{Transactions, TransactionsReport, Workload};
use crate::twins::Twins;
use crate::volumes::Volumes;
use crate::watcher::Watcher;
use crate::{inspect, unequal};

/// Little space is reserved, so that disks can be filled. Logs are short, so that servers often need snapshots.
const SERVE_ARGUMENTS: [&str; 6] = ["--space-reserve-mib", "64", "--log-mib", "1", "--log-max-mib", "1"];

/// The time without faults at the start and end of a round.
const QUIET_TIME: Duration = Duration::from_millis(200);

/// The maximum pause between two transactions of a worker.
const TRANSACTIONS_PAUSE_MAX: Duration = Duration::from_millis(60);

/// The timeout for the reads at the end of a round.
const READ_TIMEOUT: Duration = Duration::from_secs(60);

/// Fewer steps than the default for minimising a violation, so that a failed round is reported soon.
pub(crate) const CHECK_OPTIONS: Options = Options { steps_max: 100_000_000, minimise_steps_max: 5_000_000 };

#[derive(Clone, Debug)]
pub struct Settings {
    /// The `raftmap` binary.
    pub server_program: PathBuf,
    /// This program, which is started again for each client.
    pub client_program: PathBuf,
    /// The program with etcd's clients, if they take part.
    pub etcd_program: Option<PathBuf>,
    /// The program that checks transactions with Porcupine, if it takes part.
    pub porcupine_program: Option<PathBuf>,
    /// The folder for all files.
    pub folder: PathBuf,
    /// The maximum number of rounds.
    pub rounds: u64,
    /// The time after which no round starts.
    pub time: Option<Duration>,
    /// The kinds of random faults.
    pub classes: Vec<Class>,
    /// The kinds of faults that are injected in every round.
    pub always: Vec<Class>,
    /// Whether servers run in network namespaces. Otherwise, there are proxies between them.
    pub namespaces: bool,
    /// The seed of the random faults and requests.
    pub seed: u64,
    /// The number of client processes.
    pub clients: u64,
    /// The number of concurrent requests of a client process.
    pub workers: u32,
    /// The number of keys of a round.
    pub keys: u32,
}

/// The result of a run.
#[derive(Debug, Default, Serialize)]
pub struct Report {
    /// The number of completed rounds. All their histories are linearizable.
    pub rounds: u64,
    /// The duration in seconds.
    pub seconds: f64,
    /// The number of requests by outcome.
    pub calls: BTreeMap<&'static str, u64>,
    pub acknowledged_writes: u64,
    /// The number of states that watchers received.
    pub watched: u64,
    /// The number of reads that did not ask the leader.
    pub stale_reads: u64,
    /// The number of writes under a lock.
    pub under_lock: u64,
    /// The number of increments by Redis clients.
    pub by_redis: u64,
    /// The number of acknowledged items of lists and entries of streams.
    pub queued: u64,
    pub transactions: TransactionsReport,
    /// The totals of the histories of etcd's clients, if they took part.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub etcd: Option<Summary>,
    /// The number of affected servers by kind of fault.
    pub faults: BTreeMap<Class, u64>,
    /// The number of membership changes by result.
    pub members: BTreeMap<&'static str, u64>,
    /// The number of servers that exited after a disk failure.
    pub ended: u64,
    /// The number of comparisons of all disks after a power failure.
    pub inspections: u64,
    /// The number of keys that were read again at the end of the run.
    pub keys_read_again: u64,
}

/// The records of all keys of a round.
type Records = BTreeMap<Bytes, Option<Record>>;

struct Run<'a> {
    settings: &'a Settings,
    rig: Rig,
    operator: Operator,
    client: Client,
    etcd_clients: Option<EtcdClients>,
    /// Descriptions of the faults and changes of this round.
    events: Vec<String>,
    /// The records at the end of each round. Nothing writes to these keys afterwards.
    final_records: Vec<Records>,
    stale_reads: StaleReads,
    twins: Twins,
    report: Report,
}

/// Runs all rounds. Calls `report_line` with a line for each one.
///
/// # Errors
/// Returns the first failure.
pub async fn torture(
    settings: &Settings,
    supported: &SupportedFaults,
    report_line: impl Fn(String),
) -> Result<Report, Failure> {
    let began = Instant::now();
    let mut run = Run::start(settings, supported).await?;
    let mut rng = Rng::with_seed(settings.seed);
    while run.report.rounds < settings.rounds && settings.time.is_none_or(|time| began.elapsed() < time) {
        let round = run.report.rounds;
        let faults = draw(settings, round, &mut rng);
        let line = run.round(round, &faults, rng.u64(..)).await;
        let events = std::mem::take(&mut run.events).join(", ");
        let line = line.inspect_err(|_| report_line(format!("round {round}: {events} · FAILED")))?;
        run.report.rounds += 1;
        report_line(format!("round {round}: {events} · {line}"));
    }
    run.read_all_again().await?;
    run.report.ended = run.rig.exits;
    run.report.members = std::mem::take(&mut run.operator.counts);
    run.report.seconds = began.elapsed().as_secs_f64();
    Ok(run.report)
}

/// Creates a cluster of three servers, without starting it. A *rig* is a cluster with the tools that inject faults; the
/// *shim* is the preloaded library for disk and clock faults.
pub(crate) fn create_rig(
    settings: &Settings,
    supported: &SupportedFaults,
    serve_arguments: &[&str],
) -> Result<Rig, Failure> {
    let folder = &settings.folder;
    let plan = LocalPlan::new(&settings.server_program, folder, 3);
    let mut plan = plan.map_err(machine_error("find free ports"))?;
    let links = if settings.namespaces {
        Links::Namespaces(Namespaces::between(&mut plan).map_err(machine_error("create network namespaces"))?)
    } else {
        Links::Proxies(Network::between(&mut plan).map_err(machine_error("listen"))?)
    };
    plan.serve_arguments.extend(serve_arguments.iter().map(Into::into));
    let shim = match supported.shim() {
        true => {
            Some(Shim::build(&folder.join("shim")).map_err(machine_error("build the library to preload"))?)
        }
        false => None,
    };
    let data = |id: &NodeId| (*id, folder.join(format!("server-{id}/data")));
    let data_dirs: Vec<(NodeId, PathBuf)> = plan.members.iter().map(|member| data(&member.id)).collect();
    let volumes = match supported.volumes() {
        true => Some(Volumes::make(folder, &data_dirs).map_err(machine_error("create disk images"))?),
        false => None,
    };
    Ok(Rig::new(plan.create()?, links, shim, volumes))
}

/// Draws one to three faults, and adds those that every round has. The first one rotates through all kinds. If it makes
/// a server unequal, it comes alone, so that the majority is healthy.
fn draw(settings: &Settings, round: u64, rng: &mut Rng) -> Vec<Fault> {
    let classes = &settings.classes;
    let mut faults = vec![Fault::draw(pick(round, classes), rng)];
    let others = rng.u32(..3);
    for _ in 0..if faults[0].class.is_lasting() { 0 } else { others } {
        faults.push(Fault::draw(classes[rng.usize(..classes.len())], rng));
    }
    faults.extend(settings.always.iter().map(|class| Fault::draw(*class, rng)));
    faults.sort_by_key(|fault| fault.at);
    faults
}

impl<'a> Run<'a> {
    async fn start(settings: &'a Settings, supported: &SupportedFaults) -> Result<Self, Failure> {
        let mut arguments = SERVE_ARGUMENTS.to_vec();
        // A server has more threads with four cores, and more again beyond. The seed selects `--cores`, so any machine
        // tests all cases.
        arguments.extend(["--cores", ["2", "16", "2", "4"][(settings.seed % 4) as usize]]);
        if settings.namespaces {
            arguments.extend(redis_session::SERVE_ARGUMENTS_IN_NAMESPACES);
        } else {
            arguments.extend(redis_session::SERVE_ARGUMENTS);
        }
        let mut rig = create_rig(settings, supported, &arguments)?;
        rig.etcd_ports = settings.etcd_program.is_some().then(EtcdPorts::default);
        let members: BTreeSet<NodeId> = rig.cluster.ids().into_iter().collect();
        start_all(&mut rig).await?;
        let client = rig.cluster.client().await?;
        let operator = Operator::new(settings.server_program.clone(), members);
        let (final_records, events, report) = (Vec::new(), Vec::new(), Report::default());
        let (etcd_clients, stale_reads) = (None, StaleReads::default());
        Ok(Self {
            settings,
            rig,
            operator,
            client,
            etcd_clients,
            events,
            final_records,
            stale_reads,
            twins: Twins::default(),
            report,
        })
    }

    async fn round(&mut self, round: u64, faults: &[Fault], seed: u64) -> Result<String, Failure> {
        let prefix = format!("{round:06}/");
        let histories: Vec<PathBuf> = (0..self.settings.clients)
            .map(|number| self.settings.folder.join(format!("history-{number}.jsonl")))
            .collect();
        // The watcher and the counters share a client, and so its connections and its up-to-date list of servers.
        let shared_client = self.rig.cluster.client().await?;
        let watcher = Watcher::start(&shared_client, &prefix).await?;
        let counters_prefix = format!("{round:06}-");
        let counters = Counters::start(&shared_client, &counters_prefix, seed);
        // These clients use no TLS, which servers in other network namespaces require.
        let redis_clients = (!self.settings.namespaces).then(|| {
            let folder = &self.settings.folder;
            (
                RedisCounters::start(&shared_client, folder, &counters_prefix, seed),
                Queues::start(folder, &counters_prefix, !seed),
            )
        });
        let transactions = self.start_transactions(&counters_prefix, seed).await?;
        if let (Some(program), Some(ports)) = (&self.settings.etcd_program, &self.rig.etcd_ports) {
            self.etcd_clients =
                Some(EtcdClients::start(program, &self.settings.folder, ports, &prefix, seed).await?);
        }
        let mut clients = Vec::new();
        for (number, history) in histories.iter().enumerate() {
            clients.push(self.start_client(number as u64 + 1, &prefix, seed, history)?);
        }
        for client in &mut clients {
            wait_until_connected(client).await?;
        }
        let stale_readers = StaleReaders::start(&self.rig.cluster).await?;
        sleep(QUIET_TIME).await;
        if let Some(fault) = faults.iter().find(|fault| fault.class == Class::Twins) {
            let ids = self.rig.targets(fault).await?;
            *self.report.faults.entry(fault.class).or_default() += ids.len() as u64;
            self.events.push(self.twins.start(&mut self.rig.cluster, &ids, fault.random).await?);
        }
        self.inject_faults(faults).await?;
        self.rig.end_faults()?;
        self.events.extend(self.operator.finish(&mut self.rig).await?);
        self.rig.recover().await?;
        self.operator.settle(&mut self.rig).await?;
        self.update_etcd_endpoints().await;
        // An idle client updates its list of members every 30 s. By then, all members that it knows may have been
        // replaced.
        self.client = self.rig.cluster.client().await?;
        sleep(QUIET_TIME).await;
        for client in &mut clients {
            drop(client.stdin.take());
        }
        for client in clients {
            wait_for_exit(client).await?;
        }
        self.report.stale_reads += self.stale_reads.check(stale_readers)?;
        self.report.under_lock += counters.finish().await?;
        if let Some((counters, queues)) = redis_clients {
            let (counted, queued) = tokio::join!(counters.finish(), queues.finish());
            self.report.queued += queued?;
            self.report.by_redis += counted?;
        }
        let transactions_line = self.finish_transactions(transactions).await?;
        let etcd_line = self.finish_etcd_clients(faults).await?;
        self.agree().await?;
        self.twins.finish(&self.client).await?;
        let mut history = read_histories(&histories).map_err(machine_error("read a history"))?;
        let acknowledged = self.report.acknowledged_writes;
        let line = self.count_outcomes(&history);
        if self.report.acknowledged_writes == acknowledged {
            return Err(Failure::Client("no write of the round was acknowledged".to_owned()));
        }
        let (revision, final_records) = self.read(&prefix, &mut history).await?;
        self.final_records.push(final_records);
        let watched = watcher.finish(revision).await?;
        self.report.watched += watched.len() as u64;
        history.extend(watched);
        self.check(round, history).await?;
        if faults.iter().any(|fault| matches!(fault.class, Class::Power | Class::Members)) {
            self.inspect().await?;
        }
        Ok(line + &transactions_line + &etcd_line)
    }

    async fn start_transactions(&self, prefix: &str, seed: u64) -> Result<Transactions, Failure> {
        let cluster = &self.rig.cluster;
        let certs = &cluster.certs_dir();
        // Other Redis clients use the round's seed.
        let seed = seed.rotate_left(32);
        let sessions = if self.settings.namespaces {
            let ips = cluster.plan().members.iter().map(|member| member.client_listen.ip());
            let addresses: Vec<_> =
                ips.map(|ip| format!("{ip}:{}", redis_session::PORT_IN_NAMESPACES)).collect();
            Sessions::with_tls(&addresses, certs, seed).map_err(machine_error("read the certificates"))?
        } else {
            Sessions::new(&self.settings.folder, seed)
        };
        let endpoints = cluster.endpoints();
        let pause_max = TRANSACTIONS_PAUSE_MAX;
        Transactions::start(Workload { endpoints, certs, sessions, prefix, pause_max, seed: !seed }).await
    }

    /// Returns text for the line of the round.
    async fn finish_transactions(&mut self, transactions: Transactions) -> Result<String, Failure> {
        let porcupine = self.settings.porcupine_program.as_deref();
        let report =
            transactions.finish(&self.rig.cluster.endpoints(), &self.settings.folder, porcupine).await?;
        let line = format!(" · {} transactions, {} unknown", report.acknowledged(), report.unknown);
        self.report.transactions += report;
        Ok(line)
    }

    async fn update_etcd_endpoints(&mut self) {
        if let (Some(clients), Some(ports)) = (&mut self.etcd_clients, &self.rig.etcd_ports) {
            clients.follow(ports).await;
        }
    }

    /// Checks the history of etcd's clients, if they take part. Returns text for the line of the round.
    async fn finish_etcd_clients(&mut self, faults: &[Fault]) -> Result<String, Failure> {
        let Some(clients) = self.etcd_clients.take() else { return Ok(String::new()) };
        // If all servers restart, cluster time continues by their wall clocks. It jumps if these are wrong, or if they
        // were wrong at an earlier restart.
        let restarts = |fault: &Fault| {
            matches!(fault.class, Class::Kill | Class::Power | Class::DiskError | Class::FullDisk)
        };
        let can_jump = self.report.faults.contains_key(&Class::Clock) && faults.iter().any(restarts);
        let summary = clients.finish(if can_jump { Clocks::Wrong } else { Clocks::Correct }).await?;
        *self.report.etcd.get_or_insert_default() += summary;
        Ok(format!(
            " · etcd: {} calls, {} unknown",
            summary.writes + summary.reads + summary.unknown,
            summary.unknown
        ))
    }

    fn start_client(&self, number: u64, prefix: &str, seed: u64, history: &Path) -> Result<Child, Failure> {
        let settings = self.settings;
        let mut command = Command::new(&settings.client_program);
        command.arg("client").arg("--endpoints").arg(self.rig.cluster.endpoints().join(","));
        command.arg("--certs").arg(self.rig.cluster.certs_dir()).arg("--prefix").arg(prefix);
        command.arg("--history").arg(history);
        for (flag, value) in [
            ("--keys", settings.keys.into()),
            ("--workers", settings.workers.into()),
            ("--number", number),
            ("--seed", seed.wrapping_add(number << 32)),
        ] {
            command.arg(flag).arg(value.to_string());
        }
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        command.spawn().map_err(machine_error("start a client"))
    }

    /// Injects the faults of a round, and ends them.
    async fn inject_faults(&mut self, faults: &[Fault]) -> Result<(), Failure> {
        let began = tokio::time::Instant::now();
        let mut active: Vec<(Duration, &Fault, Vec<NodeId>)> = Vec::new();
        let mut planned = faults.iter().filter(|fault| fault.class != Class::Twins).peekable();
        loop {
            active.sort_by_key(|(until, _, _)| *until);
            let next_end = active.first().map(|(until, _, _)| *until);
            let next_begin = planned.peek().map(|fault| fault.at);
            let Some(next) = next_begin.into_iter().chain(next_end).min() else { return Ok(()) };
            tokio::select! {
                step_result = self.operator.wait_for_step() => {
                    self.events.extend(self.operator.advance(&mut self.rig, step_result)?);
                }
                () = sleep_until(began + next) => match planned.next_if(|fault| fault.at == next) {
                    Some(fault) => {
                        let affected = self.inject(fault).await?;
                        active.push((fault.at + fault.duration, fault, affected));
                    }
                    None => {
                        let (_, fault, ids) = active.remove(0);
                        if let ([_], [faulty]) = (faults, &ids[..]) {
                            unequal::check(&mut self.rig, fault, *faulty).await?;
                        }
                        self.rig.end_fault(fault, &ids)?;
                        self.reapply(&active)?;
                    }
                }
            }
            if self.operator.start_next(&mut self.rig).await? {
                self.reapply(&active)?;
            }
            self.update_etcd_endpoints().await;
        }
    }

    async fn inject(&mut self, fault: &Fault) -> Result<Vec<NodeId>, Failure> {
        let count = self.report.faults.entry(fault.class).or_default();
        if fault.class == Class::Members {
            *count += 1;
            self.operator.plan_changes(fault.random);
            return Ok(Vec::new());
        }
        let affected = self.rig.inject(fault).await?;
        *count += affected.len() as u64;
        self.twins.restart()?;
        self.events.push(fault.describe(&affected));
        Ok(affected)
    }

    /// Injects the active network faults again, after a fault ended or a server was added.
    fn reapply(&mut self, active: &[(Duration, &Fault, Vec<NodeId>)]) -> Result<(), Failure> {
        active.iter().try_for_each(|(_, fault, ids)| self.rig.reapply(fault, ids))
    }

    /// Waits until all servers have applied the same entries, and returns the last index.
    async fn agree(&self) -> Result<LogIndex, Failure> {
        let ids = self.rig.cluster.ids();
        Ok(self.rig.cluster.agree(&ids).await?.applied)
    }

    fn count_outcomes(&mut self, history: &[Operation]) -> String {
        let mut unknown = 0;
        for operation in history {
            let is_write = !matches!(operation.request, Request::Get { .. } | Request::Scan { .. });
            let name = match &operation.outcome {
                Outcome::Done(_) => {
                    self.report.acknowledged_writes += u64::from(is_write);
                    "done"
                }
                Outcome::Unknown => {
                    unknown += 1;
                    "unknown"
                }
                Outcome::NotApplied => "not applied",
            };
            *self.report.calls.entry(name).or_default() += 1;
        }
        format!("{} calls, {unknown} unknown", history.len())
    }

    /// Reads all keys of a round at one revision, and adds the read to the history.
    async fn read(&self, prefix: &str, history: &mut Vec<Operation>) -> Result<(u64, Records), Failure> {
        let keys: Vec<Bytes> =
            (0..self.settings.keys).map(|key| Bytes::from(format!("{prefix}{key:03}"))).collect();
        let request = Request::Get { keys: keys.clone() };
        let deadline = Instant::now() + READ_TIMEOUT;
        while Instant::now() < deadline {
            let call = now();
            let outcome = send(&self.client, &request).await;
            let end = Some(now());
            if let Outcome::Done(Response::Got { revision, records }) = &outcome {
                let found = (*revision, keys.into_iter().zip(records.clone()).collect());
                history.push(Operation { client: 0, call, end, request, outcome });
                return Ok(found);
            }
        }
        Err(Failure::Client(format!("cannot read the keys {prefix}")))
    }

    async fn check(&self, round: u64, history: Vec<Operation>) -> Result<(), Failure> {
        let checked = tokio::task::spawn_blocking(move || (check(&history, &CHECK_OPTIONS), history));
        let (verdict, history) = checked.await.map_err(|panic| Failure::Client(panic.to_string()))?;
        if verdict.is_linearizable() {
            return Ok(());
        }
        let path = self.settings.folder.join(format!("round-{round}.jsonl"));
        let file = fs::File::create(&path).map_err(machine_error("write a history"))?;
        write_history(file, &history).map_err(machine_error("write a history"))?;
        Err(Failure::History { verdict: verdict.to_string(), history: path })
    }

    /// Cuts the power of all servers while they are idle, and compares their disks.
    async fn inspect(&mut self) -> Result<(), Failure> {
        let applied = self.agree().await?;
        self.rig.power_off()?;
        if let Some(volumes) = &self.rig.volumes {
            let copies = volumes.copies().map_err(machine_error("copy the disks"))?;
            let data_dirs: Vec<(NodeId, PathBuf)> = copies.dirs().to_vec();
            let compared = tokio::task::spawn_blocking(move || inspect::compare(&data_dirs, applied));
            compared.await.map_err(|panic| Failure::Client(panic.to_string()))?.map_err(Failure::Differs)?;
            self.report.inspections += 1;
        }
        start_all(&mut self.rig).await
    }

    /// Reads the keys of all rounds again.
    async fn read_all_again(&mut self) -> Result<(), Failure> {
        for (round, final_records) in self.final_records.iter().enumerate() {
            let (_, now) = self.read(&format!("{round:06}/"), &mut Vec::new()).await?;
            for (key, was) in final_records {
                if now[key] != *was {
                    let text = |record: &Option<Record>| format!("{record:?}");
                    let name = String::from_utf8_lossy(key).into_owned();
                    return Err(Failure::Lost { key: name, was: text(was), is: text(&now[key]) });
                }
            }
            self.report.keys_read_again += final_records.len() as u64;
        }
        Ok(())
    }
}

async fn start_all(rig: &mut Rig) -> Result<(), Failure> {
    rig.recover().await?;
    let ids = rig.cluster.ids();
    rig.cluster.agree(&ids).await?;
    Ok(())
}
