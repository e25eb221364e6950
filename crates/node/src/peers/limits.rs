//! Limits and timeouts of connections between servers.

use std::time::Duration;

/// Limits and timeouts of connections between servers.
#[derive(Clone, Debug)]
pub struct PeerLimits {
    /// Maximum size of a frame. It must exceed any single Raft message, command or response, be at least 64 KiB, and be
    /// the same on all servers.
    pub frame_bytes_max: u32,
    /// Maximum number of messages in the queue to one peer.
    pub outbox_messages_max: usize,
    /// Maximum size of the queue to one peer. It does not include what is being sent: one frame, and up to 1 MiB in
    /// HTTP/2 or the kernel's socket buffer.
    pub outbox_bytes_max: usize,
    /// Maximum size of the frames that were received from one peer and not processed by the replica. A single frame may
    /// exceed it.
    pub inbox_bytes_max: u32,
    /// Maximum number of accepted connections that have not identified themselves. A further one closes the oldest, so
    /// that clients which never do so cannot block peers.
    pub handshakes_max: usize,
    /// Maximum number of servers that connect, belong to this cluster, and are not known to this server. They may have
    /// joined while it was offline.
    pub unknown_peers_max: usize,
    /// Time limit for establishing a connection and identifying both sides.
    pub handshake_timeout: Duration,
    /// Silence after which a ping is sent to a peer.
    pub ping_interval: Duration,
    /// Number of ping intervals without any data after which the connection is closed.
    pub pings_missed_max: u32,
    /// Initial delay before a server dials again.
    pub redial_min: Duration,
    /// Maximum delay. Each one is twice as long as the previous one.
    pub redial_max: Duration,
    /// How long a server waits for one with a lower ID to dial before it does so itself.
    pub dial_delay: Duration,
    /// Delay after one side refused the other.
    pub redial_refused: Duration,
    /// Time limit for sending the queues when the server stops.
    pub stop_timeout: Duration,
    /// Size of a snapshot chunk. A chunk with a single row may be larger.
    pub snapshot_chunk_bytes: usize,
    /// Maximum total rate at which this server sends snapshots, in bytes per second; 0 counts as 1. `None`: 32 MiB/s
    /// while clients write, and up to 256 MiB/s while they do not.
    pub snapshot_bytes_per_second: Option<u64>,
    /// Maximum number of snapshots that this server sends, or keeps for a receiver to resume; at least 1.
    pub snapshots_max: usize,
    /// How long a snapshot is kept after its connection was lost.
    pub snapshot_kept: Duration,
    /// How long the receiver of a snapshot waits for the next chunk, including its reconnects, and how long the sender
    /// waits for the receiver to read.
    pub snapshot_silence_max: Duration,
}

impl Default for PeerLimits {
    fn default() -> Self {
        Self {
            frame_bytes_max: 8 << 20,
            outbox_messages_max: 65_536,
            outbox_bytes_max: 64 << 20,
            inbox_bytes_max: u32::try_from(crate::memory::scaled(16 << 20)).unwrap_or(u32::MAX),
            handshakes_max: 64,
            unknown_peers_max: 64,
            handshake_timeout: Duration::from_secs(5),
            ping_interval: Duration::from_secs(1),
            pings_missed_max: 3,
            redial_min: Duration::from_millis(50),
            redial_max: Duration::from_secs(1),
            dial_delay: Duration::from_secs(3),
            redial_refused: Duration::from_secs(5),
            stop_timeout: Duration::from_secs(2),
            snapshot_chunk_bytes: 256 << 10,
            snapshot_bytes_per_second: None,
            snapshots_max: 2,
            snapshot_kept: Duration::from_secs(60),
            snapshot_silence_max: Duration::from_secs(30),
        }
    }
}
