//! Servers on hosts of their own, with the faults of a real network and of virtual disks.
//!
//! Each round has a new cluster, because a rollback can leave one that needs an operator. `plan` draws the faults, and
//! `injector` starts them. `conditions` says what a correct cluster can do despite them. `monitors` observe what it does,
//! `judge` compares the two, and `audit` examines the data afterwards.

mod audit;
mod cluster;
mod conditions;
mod host;
mod injector;
mod judge;
mod monitors;
mod names;
mod network;
mod plan;
mod ports;
mod round;
mod rule;

use std::collections::BTreeMap;
use std::time::Instant;
use std::{fs, io};

use serde::Serialize;

use self::cluster::{Site, create_certs};
use self::host::HOSTS;
use self::network::Network;
use self::plan::Plan;
use self::ports::Ports;
use crate::error::{Failure, machine_error};
use crate::nemesis::Class;
use crate::shim::Shim;
use crate::torture::Settings;
use crate::transactions::TransactionsReport;

/// The result of a run that has broken no rule.
#[derive(Debug, Default, Serialize)]
pub struct HostsReport {
    pub rounds: u64,
    pub seconds: f64,
    pub transactions: TransactionsReport,
    /// The number of faults by kind.
    pub faults: BTreeMap<Class, u64>,
}

/// Runs the rounds from `first_round` on. Calls `report_line` with a line for each round and each violation. This program
/// must have network and mount namespaces of its own.
///
/// # Errors
/// Returns the violations of the first round that has some, or with `keep_going` those of all rounds.
pub async fn run(
    settings: &Settings,
    first_round: u64,
    keep_going: bool,
    report_line: impl Fn(String),
) -> Result<HostsReport, Failure> {
    let began = Instant::now();
    let mut site = create_site(settings).await.map_err(machine_error("set up the hosts"))?;
    let mut report = HostsReport::default();
    let mut violations = Vec::new();
    while report.rounds < settings.rounds
        && settings.time.is_none_or(|time| began.elapsed() < time)
        && (keep_going || violations.is_empty())
    {
        let round = first_round + report.rounds;
        let plan = Plan::draw(settings.seed, round, &settings.classes, &settings.always);
        let folder = settings.folder.join(format!("round-{round}"));
        let verdict = round::run(&mut site, settings, &folder, &plan).await?;
        report_line(format!("round {round}: {}", verdict.summary));
        if verdict.violations.is_empty() {
            fs::remove_dir_all(&folder).map_err(machine_error("remove the files of a round"))?;
        }
        for violation in verdict.violations {
            report_line(format!("  BROKEN {violation}"));
            violations.push(format!("round {round}: {violation}"));
        }
        report.rounds += 1;
        report.transactions += verdict.transactions;
        for fault in &plan.faults {
            *report.faults.entry(fault.class).or_default() += 1;
        }
    }
    report.seconds = began.elapsed().as_secs_f64();
    if violations.is_empty() { Ok(report) } else { Err(Failure::Rules(violations)) }
}

async fn create_site(settings: &Settings) -> io::Result<Site> {
    let program = settings.server_program.canonicalize()?;
    let certs = settings.folder.join("certs");
    create_certs(&program, &certs)?;
    let ports = HOSTS.into_iter().map(|host| Ports::new(host, &certs).map_err(io::Error::other));
    Ok(Site {
        ports: ports.collect::<Result<_, _>>()?,
        network: Network::create(&settings.folder).await?,
        shim: Shim::build(&settings.folder.join("shim"))?,
        program,
        certs,
    })
}
