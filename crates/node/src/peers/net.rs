//! The state that all tasks of the peer connections share.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, RwLock, RwLockReadGuard};

use raftmap_raft::NodeId;
use raftmap_replica::copies::ProcessId;
use raftmap_state::{LEVEL, Member};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::events::{PeerEvent, PeerSink, SinkClosed};
use super::expected_calls::ExpectedCalls;
use super::joining::DescribeCluster;
use super::limits::PeerLimits;
use super::link_ends::Link;
use super::peer::Peer;
use super::peer_connection::PeerConnection;
use super::pending_handshakes::PendingHandshakes;
use super::presence::Presence;
use super::security::Security;
use super::snapshot_state::cache::SnapshotCache;
use super::snapshot_state::copying::CopyStatusSender;
use super::snapshot_state::pacer::Pacer;
use super::snapshot_state::source::{HeldSnapshot, SnapshotSource};
use super::wire::Purpose;
use super::wire::hello::{Hello, PROTOCOL, PeerRejected};
use crate::VERSION;

/// This server's identity, its settings and its peers.
pub(super) struct Net {
    pub(super) cluster_id: u128,
    pub(super) member: Member,
    pub(super) client_address: String,
    pub(super) redis_address: String,
    pub(super) etcd_url: String,
    /// The peer address of this server, as far as it is known.
    pub(super) peer_address: RwLock<String>,
    /// Whether this server reports itself as damaged in its hello.
    pub(super) damaged: AtomicBool,
    pub(super) security: Security,
    pub(super) limits: PeerLimits,
    /// Known servers, and unknown ones that have connected.
    pub(super) peers: RwLock<BTreeMap<NodeId, Arc<Peer>>>,
    /// The first few servers of other clusters that have sent a hello.
    pub(super) foreign: Mutex<BTreeSet<NodeId>>,
    pub(super) presence: Arc<Presence>,
    pub(super) describe_cluster: OnceLock<DescribeCluster>,
    /// Takes the links that other servers open.
    pub(super) links: Mutex<Option<mpsc::Sender<Link>>>,
    /// Each open link has a receiver.
    pub(super) open_links: watch::Sender<()>,
    pub(super) expected_calls: ExpectedCalls<PeerConnection>,
    /// Takes the requests of peers to call them back.
    pub(super) callbacks: mpsc::Sender<(NodeId, Purpose)>,
    pub(super) pending_handshakes: PendingHandshakes,
    pub(super) source: Arc<dyn SnapshotSource>,
    /// Snapshots that are being sent, or kept for a receiver to resume.
    pub(super) cache: SnapshotCache<HeldSnapshot>,
    pub(super) pacer: Pacer,
    /// The status of the snapshot that this server is copying.
    pub(super) copy: CopyStatusSender,
    /// The source and the reason of the last failure to copy one, until a copy runs again.
    pub(super) copy_failure: watch::Sender<Option<(NodeId, String)>>,
    /// Cancelled at shutdown: connections send their queues and end.
    pub(super) stop: CancellationToken,
    /// Cancelled to end all connections immediately.
    pub(super) cut: CancellationToken,
    pub(super) tasks: TaskTracker,
}

impl Net {
    pub(super) fn peers(&self) -> RwLockReadGuard<'_, BTreeMap<NodeId, Arc<Peer>>> {
        self.peers.read().expect("nothing panics while it holds this lock")
    }

    pub(super) fn peer(&self, id: NodeId) -> Option<Arc<Peer>> {
        self.peers().get(&id).cloned()
    }

    pub(super) fn peer_or_new(&self, id: NodeId) -> Arc<Peer> {
        let mut peers = self.peers.write().expect("nothing panics while it holds this lock");
        Arc::clone(peers.entry(id).or_insert_with(|| Arc::new(Peer::new(id, &self.limits))))
    }

    /// Returns the peer for an incoming connection. Unknown peers are accepted up to a limit, because the current
    /// leader may have joined while this server was offline.
    pub(super) fn caller(&self, id: NodeId) -> Result<Arc<Peer>, PeerRejected> {
        let unknown = {
            let mut peers = self.peers.write().expect("nothing panics while it holds this lock");
            // Unknown peers without a connection are removed, so that they do not count against the limit.
            peers.retain(|_, peer| peer.address().is_some() || Arc::strong_count(peer) > 1);
            peers.values().filter(|peer| peer.address().is_none()).count()
        };
        match self.peer(id) {
            Some(peer) => Ok(peer),
            None if unknown < self.limits.unknown_peers_max => Ok(self.peer_or_new(id)),
            None => Err(PeerRejected::TooManyUnknown { node: id, limit: self.limits.unknown_peers_max }),
        }
    }

    /// Remembers a server of another cluster.
    pub(super) fn note_foreign(&self, id: NodeId) {
        let mut foreign = self.foreign.lock().expect("nothing panics while it holds this lock");
        if foreign.len() < self.limits.unknown_peers_max {
            foreign.insert(id);
        }
    }

    /// The addresses at which to dial a peer, one after the other.
    pub(super) fn addresses(&self, peer: &Peer) -> Vec<String> {
        peer.address().map_or_else(Vec::new, |logged| self.presence.routes().addresses(peer.id, &logged))
    }

    /// Where a peer is: at the address that it announced, if it is connected. It may have joined or moved while this
    /// server was offline, and this server might learn of that only from its snapshot.
    pub(super) fn current_address(&self, peer: &Peer) -> Option<String> {
        peer.announced_address().or_else(|| self.addresses(peer).pop())
    }

    pub(super) fn own_address(&self) -> String {
        self.peer_address.read().expect("nothing panics while it holds this lock").clone()
    }

    /// The hello of this server for `peer`.
    pub(super) fn hello(&self, peer: NodeId) -> Hello {
        Hello {
            protocol: PROTOCOL,
            version: VERSION.to_owned(),
            level: LEVEL,
            cluster_id: self.cluster_id,
            member: self.member,
            peer_id: peer,
            client_address: self.client_address.clone(),
            redis_address: self.redis_address.clone(),
            etcd_url: self.etcd_url.clone(),
            peer_address: self.own_address(),
            process: self.presence.process,
            is_starting: !self.presence.taking_part.initialized(),
            claimant: ProcessId::default(),
            damaged: self.damaged.load(Ordering::Relaxed),
        }
    }

    pub(super) fn frame_bytes_max(&self) -> usize {
        // This is large enough for any hello or refusal.
        self.limits.frame_bytes_max.max(64 << 10) as usize
    }

    /// Delivers `event` to the sink. If the sink was dropped, all connections end.
    pub(super) async fn deliver(&self, sink: &impl PeerSink, event: PeerEvent) -> Result<(), SinkClosed> {
        tokio::select! {
            result = sink.deliver(event) => result.inspect_err(|_| self.cut()),
            () = self.cut.cancelled() => Err(SinkClosed),
        }
    }

    /// Ends all connections immediately, without sending their queues.
    pub(super) fn cut(&self) {
        self.stop.cancel();
        self.cut.cancel();
    }
}
