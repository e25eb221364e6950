//! raftmap's own API. This file puts it together; a request passes through its modules from the top down.
//!
//! | module | task |
//! |---|---|
//! | `gate` | reads a request within its limits and deadline, whether it is gRPC, Connect or plain HTTP |
//! | `console` | serves the web console, and collects the status of all servers for it |
//! | `services` | implements the calls of `connectrpc` that have one response, and passes the others on |
//! | `streams` | implements the calls that respond with a stream |
//! | `calls` | converts the messages, checks the rights and records the result, for all calls |
//!
//! `local` implements the same calls for a program that embeds the node.

pub(super) mod calls;
pub(super) mod console;
pub(super) mod gate;
pub(crate) mod local;
mod services;
mod streams;

use std::sync::Arc;

use connectrpc::Chain;
use raftmap_proto::v1;
use raftmap_state::validate::RequestLimits;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use self::calls::Calls;
use self::calls::authorize::ProtectedNode;
use self::console::{History, Overview};
use self::gate::Gate;
use self::gate::cluster_check::ClusterCheck;
use self::services::service::Service;
use self::services::standard;
use self::streams::{read, scan};
use super::port::config::ClientPortConfig;
use super::port::http::encoded::EncodedSizes;
use super::port::http::handler::Handler;
use super::port::memory::budget::Budget;
use super::port::memory::pools;
use super::port::meters::Meters;
use crate::api::ReadAndWrite;

/// The API of one node, before a port serves it. It hides the node's type, so the calls are compiled only in the crate
/// that creates it, not in each that opens a port.
pub struct OwnApi {
    pub(super) limits: RequestLimits,
    pub(super) start: Box<Start>,
}

type Start = dyn FnOnce(&Arc<ClientPortConfig>, &Arc<Meters>, &CancellationToken) -> Arc<dyn Handler> + Send;

impl OwnApi {
    pub(crate) fn of<N: ReadAndWrite>(node: Arc<N>) -> Self {
        let limits = *node.limits();
        Self { limits, start: Box::new(|config, meters, stop| gate(node, config, meters, stop)) }
    }
}

/// The handler of all requests for `node`.
fn gate<N: ReadAndWrite>(
    node: Arc<N>,
    config: &Arc<ClientPortConfig>,
    meters: &Arc<Meters>,
    stop: &CancellationToken,
) -> Arc<dyn Handler> {
    let sizes = EncodedSizes::new(node.limits());
    let standard = standard::services(node.as_ref(), config, stop);
    let cluster_check = ClusterCheck::new(Arc::clone(&node));
    let history = History::start(Arc::clone(&node), stop.clone());
    let calls = Service(Arc::new(Calls {
        node: ProtectedNode::new(Arc::clone(&node)),
        config: Arc::clone(config),
        meters: Arc::clone(meters),
        scans: pools::SNAPSHOTS.add(Budget::new(config.scans_max)),
        loops: pools::SNAPSHOTS.add(Budget::new(config.scans_max.saturating_mul(read::LOOPS_PER_SCAN))),
        waiting_scans: Arc::new(Semaphore::new(scan::WAITING_MAX)),
        watches: Arc::new(Semaphore::new(config.map_watches_max.min(Semaphore::MAX_PERMITS))),
        watch_budget: pools::watch_budget(),
        backups: Arc::new(Semaphore::new(1)),
        stop: stop.clone(),
    }));
    let cluster = v1::ClusterServer::new(calls.clone());
    let console = v1::ConsoleServer::new(Overview::new(calls.clone(), node, history));
    let large_keys =
        Chain(v1::LargeKeysServer::new(calls.clone()), v1::CollectionsServer::new(calls.clone()));
    let contents = Chain(v1::ContentsServer::new(calls.clone()), v1::RevertServer::new(calls.clone()));
    let transactions = Chain(v1::TransactionsServer::new(calls.clone()), v1::TurnsServer::new(calls.clone()));
    let ranges = Chain(v1::RangesServer::new(calls.clone()), v1::RangeTransactionsServer::new(calls.clone()));
    let rare = Chain(Chain(transactions, ranges), Chain(large_keys, Chain(contents, standard)));
    let served = Chain(v1::MapServer::new(calls.clone()), Chain(cluster, Chain(console, rare)));
    let budget = pools::MEMORY.add(Budget::new(config.held_bytes_max));
    Arc::new(Gate::new(served, calls.0, cluster_check, sizes, budget))
}
