//! The metrics that are read from the node each second.

use std::sync::Arc;
use std::time::Duration;

use metrics::{counter, gauge, histogram};
use raftmap_node::observe::memory_bytes;
use raftmap_replica::ReplicaStatus;

use super::maintenance::quota_bytes;
use super::members::is_learner;
use crate::shared::{ETCD_VERSION, Shared};

const INTERVAL: Duration = Duration::from_secs(1);

/// Runs until the node stops.
pub(crate) async fn sample(shared: Arc<Shared>) {
    gauge!("etcd_server_version", "server_version" => ETCD_VERSION).set(1);
    gauge!("etcd_cluster_version", "cluster_version" => ETCD_VERSION.rsplit_once('.').unwrap_or_default().0)
        .set(1);
    gauge!("etcd_server_id", "server_id" => format!("{:x}", shared.node.identity().node().0)).set(1);
    let (leader_changes, mut leader) =
        (counter!("etcd_server_leader_changes_seen_total"), shared.node.leader());
    let mut term_with_leader = None;
    while let Ok(status) = shared.node.replica_status().await {
        if status.raft.leader.is_some()
            && term_with_leader.replace(status.raft.term) != Some(status.raft.term)
        {
            leader_changes.increment(1);
        }
        set(&shared, &status);
        let _unchanged = tokio::time::timeout(INTERVAL, leader.changed()).await;
    }
}

fn set(shared: &Shared, status: &ReplicaStatus) {
    let (raft, state_bytes) = (&status.raft, shared.node.state_bytes());
    let gauges = [
        ("etcd_server_has_leader", raft.leader.is_some().into()),
        ("etcd_server_is_leader", (raft.leader == Some(raft.id)).into()),
        ("etcd_server_is_learner", is_learner(shared, status, raft.id).into()),
        ("etcd_server_proposals_pending", raft.last.index.0.saturating_sub(raft.applied.0)),
        // Gauges in etcd, too.
        ("etcd_server_proposals_committed_total", raft.commit.0),
        ("etcd_server_proposals_applied_total", raft.applied.0),
        ("etcd_mvcc_db_total_size_in_bytes", state_bytes),
        // No space waits for a defragmentation.
        ("etcd_mvcc_db_total_size_in_use_in_bytes", state_bytes),
    ];
    let known = [
        ("etcd_server_quota_backend_bytes", status.space.map(|_| quota_bytes(shared, state_bytes, status))),
        ("process_resident_memory_bytes", memory_bytes()),
    ];
    for (name, value) in
        gauges.into_iter().chain(known.into_iter().filter_map(|(name, value)| Some((name, value?))))
    {
        gauge!(name).set(value as f64);
    }
    for (follower, ms) in &status.round_trips_ms {
        histogram!("etcd_network_peer_round_trip_time_seconds", "To" => format!("{:x}", follower.0))
            .record(Duration::from_millis(*ms));
    }
}
