//! `raftmap bench --kubernetes`: the calls of a Kubernetes API server, on etcd's API. Everything runs on one thread.

mod create;
mod grpc;
mod ledger;
mod list;
mod objects;
mod pause;
mod report;
mod setup;
mod tally;
mod update;
mod usage;
mod watches;

use std::time::Duration;

use clap::{Args, ValueEnum};
use tokio::task::LocalSet;

use self::list::List;
use self::objects::Objects;
use self::setup::Setup;
use self::update::Update;
use crate::client::connect::{ConnectArgs, block_on};
use crate::exit::Failure;
use crate::io::output;

#[derive(Args)]
#[command(next_help_heading = "Kubernetes")]
pub(super) struct Kubernetes {
    /// Make the calls of a Kubernetes API server, on the etcd ports or etcd servers at --endpoints in turn, without TLS; use an empty
    /// store, because the keys start with /registry/
    #[arg(id = "kubernetes", long = "kubernetes", value_name = "STEP", conflicts_with_all = [
        "local", "fill", "store", "mix", "rate", "plot", "machine", "watchers", "lock", "keys", "value_bytes", "distribution",
        "connections", "warm_up_seconds", "pipeline", "redis_write",
    ])]
    pub(super) step: Option<Step>,

    #[command(flatten)]
    objects: Objects,

    #[command(flatten)]
    list: List,

    #[command(flatten)]
    update: Update,

    /// Process IDs of the servers, if they are on this machine, to report their CPU time and memory
    #[arg(long, requires = "kubernetes", value_name = "PID,...", value_delimiter = ',')]
    pids: Vec<u32>,
}

#[derive(Clone, Copy, ValueEnum)]
pub(super) enum Step {
    /// Create pods and node leases
    Create,
    /// List pods in pages
    List,
    /// Renew node leases and update pods, with a watch on each namespace and one on all leases; exits with code 1 only after a
    /// conflict, a wrong or missing event, or a stall
    Update,
    /// Create 500 objects per second, and report the longest pause between acknowledgements
    Pause,
}

impl Step {
    pub(super) fn run(
        self,
        options: &Kubernetes,
        connect: &ConnectArgs,
        clients: u16,
        duration: Duration,
        as_json: bool,
    ) -> Result<(), Failure> {
        let parse =
            |text: &String| text.parse().map_err(|_| Failure::Usage(format!("{text:?} is not host:port")));
        let setup = Setup {
            endpoints: connect.endpoints()?.iter().map(parse).collect::<Result<_, _>>()?,
            pids: options.pids.clone(),
            objects: options.objects,
            clients,
            duration,
            progress: !as_json,
        };
        let report = block_on(LocalSet::new().run_until(async {
            match self {
                Self::Create => create::measure(&setup).await,
                Self::List => options.list.measure(&setup).await,
                Self::Update => options.update.measure(&setup).await,
                Self::Pause => pause::measure(&setup).await,
            }
        }))?;
        output::result(as_json, report.fields.into(), &report.lines.join("\n"))?;
        report.failure.map_or(Ok(()), |failure| Err(Failure::Failed(failure)))
    }
}
