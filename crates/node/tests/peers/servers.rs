//! Shared by the tests: a cluster's certificates, and servers that consist only of their connections.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use raftmap_node::peers::{
    PeerEvent, PeerInfo, PeerLimits, PeerSink, Peers, PeersConfig, Presence, Refusal, Security, SinkClosed,
};
use raftmap_node::tls::certs::{Authority, LIFETIME};
use raftmap_node::tls::config::{Credentials, TlsFiles};
use raftmap_node::tls::identity::{ClusterName, Role};
use raftmap_raft::{LogIndex, NodeId};
use raftmap_replica::copies::Routes;
use raftmap_replica::{Forward, PeerBatch, PeerMessage};
use raftmap_state::Member;
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::states::Source;

/// Time limit for expected events.
pub(crate) const TEST_TIMEOUT: Duration = Duration::from_secs(60);

/// The CA of a cluster, and a folder for its certificates.
pub(crate) struct Certificates {
    folder: tempfile::TempDir,
    authority: Authority,
}

impl Certificates {
    pub(crate) fn new(cluster: &str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let name: ClusterName = cluster.parse().unwrap();
        let authority = Authority::open_or_create(folder.path(), name).unwrap();
        Self { folder, authority }
    }

    pub(crate) fn ca(&self) -> PathBuf {
        self.folder.path().join("ca.pem")
    }

    /// Also trusts the CA of another cluster, as during the replacement of a CA.
    pub(crate) fn trust(&self, other: &Self) {
        let both = [self.ca(), other.ca()].map(|path| std::fs::read_to_string(path).unwrap()).concat();
        std::fs::write(self.ca(), both).unwrap();
    }

    pub(crate) fn of(&self, role: &Role) -> Credentials {
        let addresses: &[String] = if matches!(role, Role::Node(_)) {
            &["127.0.0.1".to_owned(), "localhost".to_owned()]
        } else {
            &[]
        };
        let paths = self.authority.issue_to(self.folder.path(), role, addresses, LIFETIME).unwrap();
        let files = TlsFiles { ca: self.ca(), certificate: paths.certificate, key: paths.key };
        Credentials::load(&files).unwrap()
    }

    /// The existing credentials of a server.
    pub(crate) fn load_existing(&self, id: u64) -> Credentials {
        let path = |ending| self.folder.path().join(format!("node-{id}.{ending}"));
        Credentials::load(&TlsFiles { ca: self.ca(), certificate: path("pem"), key: path("key") }).unwrap()
    }

    pub(crate) fn of_node(&self, id: u64) -> Security {
        Security::tls(&self.of(&Role::Node(NodeId(id))), NodeId(id)).unwrap()
    }
}

pub(crate) const CLUSTER_ID: u128 = 0xc1;

/// The identity of a server's data directory in these tests.
pub(crate) fn member(id: u64) -> Member {
    Member { node_id: NodeId(id), incarnation: u128::from(id) << 64, founding_hash: 99 }
}

/// The configuration of a server. `members` are the other servers.
pub(crate) fn config(id: u64, security: Security, members: &[(u64, SocketAddr)]) -> PeersConfig {
    let limits = PeerLimits { redial_refused: Duration::from_millis(200), ..PeerLimits::default() };
    let address = |(id, address): &(u64, SocketAddr)| (NodeId(*id), address.to_string());
    PeersConfig {
        cluster_id: CLUSTER_ID,
        member: member(id),
        client_address: format!("clients-of-{id}:1"),
        redis_address: String::new(),
        etcd_url: String::new(),
        damaged: false,
        members: members.iter().map(address).collect::<BTreeMap<_, _>>(),
        security,
        limits,
    }
}

pub(crate) async fn listener() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    (listener, address)
}

/// An address without a server.
pub(crate) async fn nowhere() -> SocketAddr {
    listener().await.1
}

/// Queues all events but the signs of life during a long frame.
struct Sink(mpsc::Sender<PeerEvent>);

impl PeerSink for Sink {
    async fn deliver(&self, event: PeerEvent) -> Result<(), SinkClosed> {
        if let PeerEvent::Arriving(_) = event {
            return Ok(());
        }
        self.0.send(event).await.map_err(|_| SinkClosed)
    }
}

/// The connections of a server, and their events.
pub(crate) struct Server {
    pub(crate) peers: Peers,
    events: mpsc::Receiver<PeerEvent>,
    /// Events that were taken from the queue, but not returned yet.
    seen: VecDeque<PeerEvent>,
}

impl Server {
    pub(crate) fn start(config: PeersConfig, listener: TcpListener) -> Self {
        Self::with_inbox(config, listener, 64)
    }

    /// A server with a queue for this many events.
    pub(crate) fn with_inbox(config: PeersConfig, listener: TcpListener, events: usize) -> Self {
        Self::new(config, listener, events, Source::default())
    }

    /// A server that can send snapshots.
    pub(crate) fn with_state(config: PeersConfig, listener: TcpListener, source: Source) -> Self {
        Self::new(config, listener, 64, source)
    }

    fn new(config: PeersConfig, listener: TcpListener, events: usize, source: Source) -> Self {
        let (sink, events) = mpsc::channel(events);
        let presence = Presence::new(Routes::default());
        presence.take_part();
        Self {
            peers: Peers::start(config, presence.into(), listener, Sink(sink), source),
            events,
            seen: VecDeque::new(),
        }
    }

    /// Drops the receiver of events, and returns the connections.
    pub(crate) fn without_sink(self) -> Peers {
        self.peers
    }

    pub(crate) async fn event(&mut self) -> PeerEvent {
        if let Some(event) = self.seen.pop_front() {
            return event;
        }
        timeout(TEST_TIMEOUT, self.events.recv()).await.expect("an event in time").expect("the server runs")
    }

    /// Waits for the next event, at most for `timeout_after`.
    pub(crate) async fn event_within(&mut self, timeout_after: Duration) -> Option<PeerEvent> {
        timeout(timeout_after, self.event()).await.ok()
    }

    pub(crate) async fn connected(&mut self) -> (Member, PeerInfo) {
        match self.event().await {
            PeerEvent::Connected { member, info } => (member, info),
            other => panic!("{other:?} instead of a connection"),
        }
    }

    pub(crate) async fn lost(&mut self) -> NodeId {
        match self.event().await {
            PeerEvent::Lost(id) => id,
            other => panic!("{other:?} instead of a loss"),
        }
    }

    /// Waits for the next batch, and returns it with its sender. It counts as processed.
    pub(crate) async fn received(&mut self) -> (NodeId, PeerBatch) {
        match self.event().await {
            PeerEvent::Received { from, batch, .. } => (from, batch),
            other => panic!("{other:?} instead of a batch"),
        }
    }

    pub(crate) async fn refused(&mut self) -> (NodeId, String) {
        let (by, refusal) = self.refusal().await;
        (by, refusal.reason)
    }

    pub(crate) async fn refusal(&mut self) -> (NodeId, Refusal) {
        match self.event().await {
            PeerEvent::Refused { by, refusal } => (by, refusal),
            other => panic!("{other:?} instead of a refusal"),
        }
    }

    /// Receives messages of [`forward`] until one with this sequence number arrives. Returns all sequence numbers in
    /// order.
    pub(crate) async fn sequences_until(&mut self, last: u64) -> Vec<u64> {
        let mut sequences = Vec::new();
        while sequences.last() != Some(&last) {
            sequences.extend(self.received().await.1.messages.iter().map(sequence));
        }
        sequences
    }

    /// Whether no event is waiting.
    pub(crate) fn is_idle(&mut self) -> bool {
        self.seen.extend(self.events.try_recv());
        self.seen.is_empty()
    }
}

/// Waits until `condition` holds.
pub(crate) async fn eventually(what: &str, mut condition: impl FnMut() -> bool) {
    let waited = timeout(TEST_TIMEOUT, async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    });
    waited.await.unwrap_or_else(|_| panic!("timed out waiting for: {what}"));
}

/// A message with a number and this many bytes.
pub(crate) fn forward(sequence: u64, bytes: usize) -> PeerMessage {
    let command = Bytes::from(vec![sequence.to_le_bytes()[0]; bytes]);
    PeerMessage::Forward(Forward { sequence, timeout_ms: 1, wait_ms: 0, command })
}

pub(crate) fn sequence(message: &PeerMessage) -> u64 {
    match message {
        PeerMessage::Forward(forward) => forward.sequence,
        other => panic!("{other:?} instead of a command"),
    }
}

pub(crate) fn batch(messages: Vec<PeerMessage>) -> PeerBatch {
    PeerBatch { clock_ms: 1, applied: LogIndex(2), digest: 3, messages, ..PeerBatch::default() }
}

/// Two connected servers with certificates.
pub(crate) async fn pair() -> (Server, Server) {
    let certificates = Certificates::new("demo");
    pair_with([certificates.of_node(1), certificates.of_node(2)], |_| {}).await
}

pub(crate) async fn pair_with(
    security: [Security; 2],
    change: impl Fn(&mut PeersConfig),
) -> (Server, Server) {
    let [(one, one_at), (two, two_at)] = [listener().await, listener().await];
    let [first, second] = security;
    let mut configs = [config(1, first, &[(2, two_at)]), config(2, second, &[(1, one_at)])];
    configs.iter_mut().for_each(change);
    let [first, second] = configs;
    let (mut one, mut two) = (Server::start(first, one), Server::start(second, two));
    assert_eq!(one.connected().await.0, member(2));
    assert_eq!(two.connected().await.0, member(1));
    (one, two)
}
