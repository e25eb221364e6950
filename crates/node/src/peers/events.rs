//! What the peer connections report to the replica.

use std::future::Future;
use std::net::SocketAddr;

use raftmap_raft::NodeId;
use raftmap_replica::{PeerBatch, RefusalKind};
use raftmap_state::Member;
use tokio::sync::OwnedSemaphorePermit;

/// Receives events of the peer connections, for the replica.
pub trait PeerSink: Send + Sync + 'static {
    /// Delivers `event`, and waits while there is no room. Meanwhile, nothing more is read from the peer, which slows
    /// it down. Events must stay in order. If the future is dropped before it is ready, the event was not delivered.
    ///
    /// # Errors
    /// Fails if the receiver was dropped.
    fn deliver(&self, event: PeerEvent) -> impl Future<Output = Result<(), SinkClosed>> + Send;
}

/// The receiver of events was dropped, because the node is stopping.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the receiver of peer events was dropped")]
pub struct SinkClosed;

/// An event of the peer connections.
#[derive(Debug)]
pub enum PeerEvent {
    /// A peer has connected and identified itself.
    Connected {
        /// The peer, as its data directory identifies it. Its certificate also proves the ID.
        member: Member,
        /// Further information from the peer.
        info: PeerInfo,
    },
    /// The connection to a peer has ended.
    Lost(NodeId),
    /// A peer sent a batch.
    Received {
        /// The peer.
        from: NodeId,
        /// The batch.
        batch: PeerBatch,
        /// Must be dropped once the batch is processed.
        room: Room,
    },
    /// A part of a long batch of this peer has arrived.
    Arriving(NodeId),
    /// A peer refused this server.
    Refused {
        /// The peer.
        by: NodeId,
        /// The reason that it sent.
        refusal: Refusal,
    },
}

/// Why a server is refused, for the operators of both sides.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct Refusal {
    /// The reason.
    pub reason: String,
    /// What the refused server has to do.
    pub kind: RefusalKind,
}

impl From<String> for Refusal {
    fn from(reason: String) -> Self {
        Self { reason, kind: RefusalKind::Temporary }
    }
}

/// Information that a peer sends about itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerInfo {
    /// The address of the other end of the connection.
    pub address: SocketAddr,
    /// Its client address; may be empty.
    pub client_address: String,
    /// Its peer address, as it last learned it; empty if it knows none.
    pub peer_address: String,
    /// The address of its Redis port; empty if other machines cannot connect to it.
    pub redis_address: String,
    /// The same for the URL of its etcd port.
    pub etcd_url: String,
    /// Its raftmap version.
    pub version: String,
    /// The highest feature level that it supports; see [`raftmap_state::LEVEL`].
    pub level: u8,
    /// Whether it may have lost acknowledged entries, as of the start of the connection.
    pub damaged: bool,
}

/// Counts a received batch against [`super::PeerLimits::inbox_bytes_max`] until it is dropped.
#[derive(Debug)]
pub struct Room {
    pub(super) _permit: OwnedSemaphorePermit,
}
