//! The metrics of connections between servers. All except the last one have the label `peer`, the ID of the other
//! server.
//!
//! | metric | kind | meaning |
//! |---|---|---|
//! | `raftmap_peer_connected` | gauge | 1 while the peer is connected, else 0 |
//! | `raftmap_peer_connections_total` | counter | established connections |
//! | `raftmap_peer_sent_bytes_total` | counter | bytes of frames sent |
//! | `raftmap_peer_sent_frames_total` | counter | frames sent |
//! | `raftmap_peer_received_bytes_total` | counter | bytes of frames received |
//! | `raftmap_peer_received_frames_total` | counter | frames received |
//! | `raftmap_peer_dropped_batches_total` | counter | batches that were not sent, with the label `reason`: `full`, `unconnected`, `too_large` |
//! | `raftmap_peer_dials_failed_total` | counter | failed attempts to connect |
//! | `raftmap_peer_snapshot_bytes_total` | counter | bytes of snapshots, with the label `direction`: `sent`, `received` |
//! | `raftmap_peer_snapshots_begun_total` | counter | snapshots started, with the label `direction`; the sender counts each connection |
//! | `raftmap_peer_snapshots_finished_total` | counter | completed snapshots, with the label `direction` |
//! | `raftmap_peer_snapshots_failed_total` | counter | failed snapshots, with the label `direction`; the sender counts each connection |
//! | `raftmap_peer_strangers_total` | counter | accepted connections that failed before the server was identified |

use std::sync::atomic::{AtomicU64, Ordering};

use metrics::{Counter, Gauge, counter, gauge};
use raftmap_raft::NodeId;

/// Handles of the metrics of one peer, looked up once.
#[derive(Debug)]
pub(super) struct Meters {
    connected: Gauge,
    connections: Counter,
    sent_bytes: Counter,
    sent_frames: Counter,
    received_bytes: Counter,
    received_frames: Counter,
    dropped: [Counter; 3],
    dropped_batches: AtomicU64,
    pub(super) dials_failed: Counter,
    pub(super) snapshots_sent: SnapshotMeters,
    pub(super) snapshots_received: SnapshotMeters,
}

/// Handles of the metrics of snapshots in one direction.
#[derive(Debug)]
pub(super) struct SnapshotMeters {
    pub(super) bytes: Counter,
    pub(super) begun: Counter,
    pub(super) finished: Counter,
    pub(super) failed: Counter,
}

/// Why a batch was not sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Dropped {
    /// The queue was full.
    Full,
    /// The peer was not connected.
    Unconnected,
    /// A message in it is larger than a frame may be.
    TooLarge,
}

impl Meters {
    pub(super) fn new(peer: NodeId) -> Self {
        let peer = peer.to_string();
        let connected = gauge!("raftmap_peer_connected", "peer" => peer.clone());
        connected.set(0.0);
        let dropped = |reason: &'static str| counter!("raftmap_peer_dropped_batches_total", "peer" => peer.clone(), "reason" => reason);
        Self {
            connected,
            connections: counter!("raftmap_peer_connections_total", "peer" => peer.clone()),
            sent_bytes: counter!("raftmap_peer_sent_bytes_total", "peer" => peer.clone()),
            sent_frames: counter!("raftmap_peer_sent_frames_total", "peer" => peer.clone()),
            received_bytes: counter!("raftmap_peer_received_bytes_total", "peer" => peer.clone()),
            received_frames: counter!("raftmap_peer_received_frames_total", "peer" => peer.clone()),
            dropped: [dropped("full"), dropped("unconnected"), dropped("too_large")],
            dropped_batches: AtomicU64::new(0),
            dials_failed: counter!("raftmap_peer_dials_failed_total", "peer" => peer.clone()),
            snapshots_sent: SnapshotMeters::new(&peer, "sent"),
            snapshots_received: SnapshotMeters::new(&peer, "received"),
        }
    }

    pub(super) fn connected(&self, is_connected: bool) {
        self.connected.set(if is_connected { 1.0 } else { 0.0 });
        if is_connected {
            self.connections.increment(1);
        }
    }

    pub(super) fn sent(&self, bytes: usize) {
        self.sent_bytes.increment(bytes as u64);
        self.sent_frames.increment(1);
    }

    pub(super) fn received(&self, bytes: usize) {
        self.received_bytes.increment(bytes as u64);
        self.received_frames.increment(1);
    }

    pub(super) fn dropped(&self, reason: Dropped) {
        self.dropped[reason as usize].increment(1);
        self.dropped_batches.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn dropped_batches(&self) -> u64 {
        self.dropped_batches.load(Ordering::Relaxed)
    }
}

impl SnapshotMeters {
    fn new(peer: &str, direction: &'static str) -> Self {
        let counter =
            |name: &'static str| counter!(name, "peer" => peer.to_owned(), "direction" => direction);
        Self {
            bytes: counter("raftmap_peer_snapshot_bytes_total"),
            begun: counter("raftmap_peer_snapshots_begun_total"),
            finished: counter("raftmap_peer_snapshots_finished_total"),
            failed: counter("raftmap_peer_snapshots_failed_total"),
        }
    }
}

/// Counts an accepted connection that failed before the server was identified.
pub(super) fn handshake_failed() {
    counter!("raftmap_peer_strangers_total").increment(1);
}
