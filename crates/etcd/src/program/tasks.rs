//! What a server in place of etcd does in the background.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use raftmap_node::api::Call;
use raftmap_state::versioned::Request;

use crate::shared::Shared;

const LOOK_EVERY: Duration = Duration::from_millis(200);
/// As in etcd.
const COMPACT_EVERY: Duration = Duration::from_mins(5);

/// Notes since when peers are connected, and logs the sentences about them that scripts for etcd wait for.
pub(super) async fn watch_peers(shared: Arc<Shared>) {
    let (mut announced, mut foreign) = (BTreeSet::new(), BTreeSet::new());
    loop {
        let mut connected = BTreeMap::new();
        for peer in shared.node.peers() {
            let member = || format!("{:x}", peer.id.0);
            if peer.connected.is_some() {
                connected.insert(
                    peer.id,
                    shared.connected_since.borrow().get(&peer.id).copied().unwrap_or_else(Instant::now),
                );
                // A member that was removed is connected for a moment, too.
                if shared.is_ready() && announced.insert(peer.id) {
                    tracing::info!(
                        member = member(),
                        "established TCP streaming connection with remote peer"
                    );
                }
            }
        }
        for id in shared.node.foreign_peers().into_iter().filter(|id| foreign.insert(*id)) {
            let member = format!("{:x}", id.0);
            tracing::warn!(member, error = "cluster ID mismatch", "a peer belongs to another cluster");
        }
        announced.retain(|id| connected.contains_key(id));
        shared.connected_since.send_replace(connected);
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// On the leader, compacts all but the last `kept` revisions.
pub(super) async fn compact(shared: Arc<Shared>, kept: i64) {
    let (node, mut compacted) = (&shared.node, 0);
    loop {
        tokio::time::sleep(COMPACT_EVERY).await;
        let revision = node.versioned_revision().map_or(0, |revision| revision - kept);
        if revision <= compacted || *node.leader().borrow() != Some(node.identity().node()) {
            continue;
        }
        let call = Call {
            request_id: String::new(),
            deadline: Instant::now() + Duration::from_secs(10),
            trace: None,
        };
        // A client may have compacted further, which is no failure.
        match shared.write(Request::Compact(revision), None, call).await {
            Ok(_) => compacted = revision,
            Err(error) => {
                tracing::warn!(%error, revision, "the automatic compaction has failed, and is tried again later")
            }
        }
    }
}

/// Lets writes resume at the quota, once a compaction has made room.
pub(super) async fn discount_garbage(shared: Arc<Shared>) {
    if let Some(quota) = &shared.quota {
        quota.discount_garbage(&shared.node, &shared.stop).await;
    }
}
