//! Connections between servers: frames over TLS 1.3 with mutual authentication, on one long-lived stream for each pair.
//!
//! ```text
//!  replica ── send ──► outbox ─► writer ═══ TLS ═══ reader ─► PeerSink ──► replica
//!             never   bounded,  sends the      pauses while the sink
//!             waits   drops     whole queue    is full
//! ```
//!
//! Frames are sent as gRPC messages over HTTP/2 without TLS, and for snapshots and links.
//!
//! | module | task |
//! |---|---|
//! | `dialer`, `listener` | keep one connection for each pair of servers: the one with the lower ID dials, or the other after a delay |
//! | `wire::hello` | identifies the other server and decides whether to accept it |
//! | `twins` | refuses a second process with the identity of a member |
//! | `presence`, `contacts` | hold this server back at its start, while it asks the others |
//! | `joining` | describes the cluster to a server that has no data directory yet, or only a copy |
//! | `session` | sends and receives batches over a connection |
//! | `peer`, `outbox` | hold the state of each peer: its queue, and which connection is the active one |
//! | `snapshots`, `snapshot_state` | copy the state of a server to another one, over a separate connection |
//! | `links`, `link_ends` | carry the bytes of other protocols, over a separate connection |
//! | `further`, `callbacks`, `expected_calls` | open these connections from whichever side can dial |
//! | `arrivals` | tells the replica that a peer is alive while a long frame arrives |
//! | `pending_handshakes` | limits connections that have not identified themselves |
//! | `frames` | sends and receives frames, directly over TLS or through `grpc` |
//! | `assembler` | divides received bytes into frames |
//! | `connection`, `grpc`, `socket` | send and receive frames over HTTP/2 and gRPC, with flow control and pings |
//! | `stream_end` | defines the statuses and errors with which a stream ends |
//! | `wire` | converts batches to the messages of `peer.proto` |
//! | `net`, `limits`, `events` | hold what all tasks share: state, settings, and the events for the replica |
//! | `meters` | counts connections, frames and snapshots |
//!
//! A connection delivers messages in order and at most once. Those in flight when it breaks are lost; Raft compensates
//! for that. For each peer, the sink receives `Connected`, then messages, then `Lost`, and so on. If a peer reconnects
//! while its old connection seems alive, the old one is reported as lost first.
//!
//! Everything that a peer or an unauthenticated client can hold has a limit in [`PeerLimits`].

mod arrivals;
mod assembler;
mod callbacks;
mod connection;
mod contacts;
mod dialer;
mod events;
mod expected_calls;
mod frames;
mod further;
mod grpc;
mod joining;
mod limits;
mod link_ends;
mod links;
mod listener;
mod meters;
mod net;
mod outbox;
mod peer;
mod peer_connection;
mod pending_handshakes;
mod presence;
mod security;
mod session;
mod snapshot_state;
mod snapshots;
mod socket;
mod stream_end;
mod twins;
mod wire;

use std::collections::BTreeMap;
use std::future::Future;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, RwLock};
use std::time::Duration;

use raftmap_raft::{GroupId, LogIndex, NodeId};
use raftmap_replica::PeerBatch;
use raftmap_state::{Member, SnapshotHeader};
use raftmap_state_disk::DiskOptions;
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::info;

use self::expected_calls::ExpectedCalls;
use self::net::Net;
use self::peer::{Located, Peer};
use self::pending_handshakes::PendingHandshakes;
use self::snapshot_state::cache::SnapshotCache;
use self::snapshot_state::copying::CopyStatusSender;
use self::snapshot_state::pacer::Pacer;
use self::snapshots::{Fetch, Plan};

pub(crate) use self::contacts::Contacts;
pub use self::events::{PeerEvent, PeerInfo, PeerSink, Refusal, Room, SinkClosed};
pub use crate::reach::LOOKUP_WAIT;

pub use self::joining::{DescribeCluster, ask_for_cluster};
pub use self::limits::PeerLimits;
pub use self::link_ends::{Link, LinkReader, LinkWriter};
pub use self::peer::{DisconnectReason, PeerStatus};
pub use self::presence::Presence;
pub use self::security::{PeerCheck, Security, SecurityError};
pub use self::snapshot_state::copying::CopyStatus;
pub use self::snapshot_state::source::{HeldSnapshot, SnapshotSource};
pub use self::snapshots::FetchError;
pub(crate) use self::snapshots::rows::NoRow;
pub use self::wire::fuzz_frame;
pub use self::wire::hello::PROTOCOL;

/// The identity of this server, and the addresses of the others.
#[derive(Clone, Debug)]
pub struct PeersConfig {
    /// The cluster ID in the data directory.
    pub cluster_id: u128,
    /// This server, as in its data directory.
    pub member: Member,
    /// The client address of this server; may be empty.
    pub client_address: String,
    /// The address of its Redis port; empty if other machines cannot connect to it.
    pub redis_address: String,
    /// The same for the URL of its etcd port.
    pub etcd_url: String,
    /// Whether this server may have lost acknowledged entries; see [`Peers::set_damaged`].
    pub damaged: bool,
    /// The initial addresses of the other members; see [`Peers::locate`].
    pub members: BTreeMap<NodeId, String>,
    /// The security of connections.
    pub security: Security,
    /// Limits and timeouts.
    pub limits: PeerLimits,
}

/// The connections to the other servers.
pub struct Peers {
    net: Arc<Net>,
    /// Starts a task that keeps a connection to a peer.
    dial: Box<dyn Fn(Arc<Peer>) + Send + Sync>,
    /// Starts a task that accepts connections.
    accept: Box<dyn Fn(TcpListener) + Send + Sync>,
}

impl Peers {
    /// Accepts peers on `listener` and connects to those with a higher ID, until it is dropped. `sink` receives events,
    /// and `source` provides snapshots for peers. Call it within a tokio runtime, after the metrics recorder is
    /// installed.
    pub fn start(
        config: PeersConfig,
        presence: Arc<Presence>,
        listener: TcpListener,
        sink: impl PeerSink,
        source: impl SnapshotSource,
    ) -> Self {
        let limits = config.limits;
        let (callbacks, callback_requests) = mpsc::channel(callbacks::BACKLOG);
        let net = Arc::new(Net {
            cluster_id: config.cluster_id,
            member: config.member,
            client_address: config.client_address,
            redis_address: config.redis_address,
            etcd_url: config.etcd_url,
            peer_address: RwLock::default(),
            damaged: AtomicBool::new(config.damaged),
            security: config.security,
            pending_handshakes: PendingHandshakes::new(limits.handshakes_max),
            source: Arc::new(source),
            cache: SnapshotCache::new(limits.snapshots_max),
            pacer: Pacer::new(limits.snapshot_bytes_per_second),
            copy: CopyStatusSender::new(None),
            copy_failure: watch::Sender::default(),
            expected_calls: ExpectedCalls::new(),
            callbacks,
            limits,
            peers: RwLock::default(),
            foreign: Mutex::default(),
            presence,
            describe_cluster: OnceLock::new(),
            links: Mutex::default(),
            open_links: watch::Sender::default(),
            stop: CancellationToken::new(),
            cut: CancellationToken::new(),
            tasks: TaskTracker::new(),
        });
        net.tasks.spawn(callbacks::run(Arc::clone(&net), callback_requests));
        let sink = Arc::new(sink);
        let accept = {
            let (net, sink) = (Arc::clone(&net), Arc::clone(&sink));
            move |listener| {
                drop(net.tasks.spawn(listener::run(Arc::clone(&net), Arc::clone(&sink), listener)))
            }
        };
        accept(listener);
        let (handle, dialing) = (Handle::current(), Arc::clone(&net));
        let dial = move |peer| {
            let dialer = dialer::run(Arc::clone(&dialing), Arc::clone(&sink), peer);
            dialing.tasks.spawn_on(dialer, &handle);
        };
        let this = Self { net, dial: Box::new(dial), accept: Box::new(accept) };
        this.locate(config.members);
        this
    }

    /// Sends `batch` to a peer without waiting. If the queue is full, the batch is dropped and counted.
    pub fn send(&self, to: NodeId, batch: PeerBatch) {
        if let Some(peer) = self.net.peer(to) {
            peer.send(batch);
        }
    }

    /// Closes the connection to a peer and sends it the reason, for the operators of both sides.
    pub fn refuse(&self, peer: NodeId, refusal: Refusal) {
        if let Some(peer) = self.net.peer(peer) {
            peer.refuse(refusal);
        }
    }

    /// Accepts peers on a further listener. Call it within the same runtime.
    pub(crate) fn also_listen(&self, listener: TcpListener) {
        (self.accept)(listener);
    }

    /// Only the first call counts.
    pub(crate) fn describe_cluster_with(&self, describe: DescribeCluster) {
        self.net.describe_cluster.get_or_init(|| describe);
    }

    pub(crate) fn accept_links(&self) -> mpsc::Receiver<Link> {
        links::listen(&self.net)
    }

    /// Waits until no link is open.
    pub(crate) async fn links_ended(&self) {
        self.net.open_links.closed().await;
    }

    pub(crate) async fn open_link(&self, to: NodeId) -> Result<Link, String> {
        links::open(&self.net, to).await
    }

    /// Sets whether new connections announce this server as damaged.
    pub fn set_damaged(&self, damaged: bool) {
        self.net.damaged.store(damaged, Ordering::Relaxed);
    }

    /// Copies the state of server `from`, which must have applied `at_least`, to a new store in `dir`. The directory
    /// must not exist. Returns the snapshot's header once all of it is durable; the store is closed then. The future
    /// must be awaited within a tokio runtime.
    ///
    /// It reconnects as often as necessary and resumes the copy. Dropping the future cancels it; the directory is then
    /// removed in the background.
    ///
    /// # Errors
    /// Fails if no such state is available, or if this server itself has failed: [`FetchError::ends_node`]. The
    /// directory is removed.
    pub fn fetch_snapshot(
        &self,
        from: NodeId,
        at_least: LogIndex,
        group: GroupId,
        dir: PathBuf,
        options: DiskOptions,
    ) -> impl Future<Output = Result<SnapshotHeader, FetchError>> + Send + use<> {
        Fetch::run(Arc::clone(&self.net), from, Plan { group, at_least, dir, options })
    }

    /// Copies one row from another server.
    pub(crate) async fn fetch_row(
        &self,
        from: NodeId,
        row_key: bytes::Bytes,
    ) -> Result<raftmap_state_disk::RowCopy, NoRow> {
        tokio::select! {
            fetched = snapshots::rows::fetch(&self.net, from, row_key) => fetched,
            () = self.net.stop.cancelled() => Err(NoRow("this server stops".to_owned())),
        }
    }

    /// The progress of [`Self::fetch_snapshot`]. It notifies when a copy starts, when its last entry is known, and when
    /// it ends.
    pub fn copying(&self) -> watch::Receiver<Option<CopyStatus>> {
        self.net.copy.subscribe()
    }

    /// The source and the reason of the last failure to copy a snapshot, until a copy runs again.
    pub(crate) fn copy_failure(&self) -> Option<(NodeId, String)> {
        self.net.copy_failure.borrow().clone()
    }

    pub(crate) fn contacts(&self) -> Contacts {
        Contacts(Arc::clone(&self.net))
    }

    /// Sets the addresses of the other servers, as `host:port`. Only these are dialed; host names are resolved again
    /// each time. Connections from other servers are still accepted.
    pub fn locate(&self, addresses: BTreeMap<NodeId, String>) {
        if let Some(own) = addresses.get(&self.net.member.node_id) {
            own.clone_into(
                &mut self.net.peer_address.write().expect("nothing panics while it holds this lock"),
            );
        }
        for (id, peer) in &*self.net.peers() {
            if !addresses.contains_key(id) {
                peer.forget();
            }
        }
        for (id, address) in addresses.into_iter().filter(|(id, _)| *id != self.net.member.node_id) {
            let peer = self.net.peer_or_new(id);
            if let Located::First = peer.locate(address) {
                (self.dial)(peer);
            }
        }
    }

    /// The status of all peers, by ID.
    pub fn status(&self) -> Vec<PeerStatus> {
        self.net.peers().values().map(|peer| peer.status()).collect()
    }

    /// The first few servers that were refused because they belong to another cluster.
    pub(crate) fn foreign(&self) -> Vec<NodeId> {
        self.net.foreign.lock().expect("nothing panics while it holds this lock").iter().copied().collect()
    }

    /// How long this server's certificate and its trusted CA certificates remain valid. `None`: it has none.
    pub fn certificates_left(&self) -> Option<Duration> {
        self.net.security.certificates_left()
    }

    /// Ends all connections at once.
    pub(crate) fn cut(&self) {
        self.net.cut();
    }

    /// Ends all connections after their queues are sent, or after the time limit. No events are delivered afterwards.
    pub async fn stop(&self) {
        self.net.stop.cancel();
        self.net.tasks.close();
        if timeout(self.net.limits.stop_timeout, self.net.tasks.wait()).await.is_err() {
            info!(
                "closing the connections to other servers before all messages were sent: the time limit is \
                 reached"
            );
            self.net.cut();
            self.net.tasks.wait().await;
        }
    }
}

impl Drop for Peers {
    fn drop(&mut self) {
        self.net.cut();
    }
}
