//! Puts the services of raftmap's API together.

use std::sync::Arc;

use connectrpc::Chain;
use raftmap_proto::v1;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use super::authorize::ProtectedNode;
use super::budget::Budget;
use super::calls::Calls;
use super::cluster_check::ClusterCheck;
use super::config::ClientPortConfig;
use super::console::{History, Overview};
use super::encoded::EncodedSizes;
use super::gate::Gate;
use super::http_server::Handler;
use super::meters::Meters;
use super::pools;
use super::service::Service;
use super::{scan, standard, watch};
use crate::api::ReadAndWrite;

/// The handler of all requests for `node`.
pub(super) fn gate<N: ReadAndWrite>(
    node: Arc<N>,
    config: &Arc<ClientPortConfig>,
    meters: &Arc<Meters>,
    stop: &CancellationToken,
) -> impl Handler + use<N> {
    let sizes = EncodedSizes::new(node.limits());
    let standard = standard::services(node.as_ref(), config, stop);
    let cluster_check = ClusterCheck::new(Arc::clone(&node));
    let history = History::start(Arc::clone(&node), stop.clone());
    let calls = Service(Arc::new(Calls {
        node: ProtectedNode::new(Arc::clone(&node)),
        config: Arc::clone(config),
        meters: Arc::clone(meters),
        scans: pools::SNAPSHOTS.add(Budget::new(config.scans_max)),
        waiting_scans: Arc::new(Semaphore::new(scan::WAITING_MAX)),
        watches: Arc::new(Semaphore::new(config.map_watches_max.min(Semaphore::MAX_PERMITS))),
        watch_budget: watch::budget(),
        backups: Arc::new(Semaphore::new(1)),
        stop: stop.clone(),
    }));
    let cluster = v1::ClusterServer::new(calls.clone());
    let console = v1::ConsoleServer::new(Overview::new(calls.clone(), node, history));
    let large_keys = v1::LargeKeysServer::new(calls.clone());
    let contents = Chain(v1::ContentsServer::new(calls.clone()), v1::RevertServer::new(calls.clone()));
    let rare = Chain(large_keys, Chain(contents, standard));
    let served = Chain(v1::MapServer::new(calls.clone()), Chain(cluster, Chain(console, rare)));
    Gate::new(served, calls.0, cluster_check, sizes, pools::MEMORY.add(Budget::new(config.held_bytes_max)))
}
