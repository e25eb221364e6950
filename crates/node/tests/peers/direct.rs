//! Frames directly over TLS between servers of this version, and HTTP/2 with older ones.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use buffa::Message;
use raftmap_node::peers::PeersConfig;
use raftmap_node::tls::identity::Role;
use raftmap_proto::peer::PeerFrame;
use raftmap_proto::peer::peer_frame::Frame;
use raftmap_raft::NodeId;
use rustls::ClientConfig;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::timeout;
use tokio_rustls::client::TlsStream;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use crate::logs::Logs;
use crate::raw::hello;
use crate::servers::{Certificates, Server, TEST_TIMEOUT, batch, config, forward, listener, nowhere};

/// A simulated peer.
struct Direct(TlsStream<TcpStream>);

impl Direct {
    /// Connects as server 1, and exchanges hellos.
    async fn greet(address: SocketAddr, tls: &Arc<ClientConfig>) -> Self {
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_recv_buffer_size(4096).unwrap();
        let socket = socket.connect(address).await.unwrap();
        let tls = TlsConnector::from(Arc::clone(tls)).connect("127.0.0.1".try_into().unwrap(), socket);
        let mut this = Self(tls.await.unwrap());
        assert_eq!(this.0.get_ref().1.alpn_protocol(), Some(&b"raftmap-peers/1"[..]));
        let hello = PeerFrame { frame: Some(Frame::Hello(hello(1, 2))) }.encode_to_vec();
        let mut bytes = vec![0];
        bytes.extend(u32::try_from(hello.len()).unwrap().to_be_bytes());
        bytes.extend(hello);
        this.0.write_all(&bytes).await.unwrap();
        let response = this.message().await;
        assert!(matches!(response, Some(Frame::Hello(_))), "{response:?} instead of a hello");
        this
    }

    /// Receives the next frame and its kind; `None` at the end.
    async fn next(&mut self) -> Option<(u8, Vec<u8>)> {
        timeout(TEST_TIMEOUT, async {
            let kind = self.0.read_u8().await.ok()?;
            let mut frame = vec![0; self.0.read_u32().await.unwrap().try_into().unwrap()];
            self.0.read_exact(&mut frame).await.unwrap();
            Some((kind, frame))
        })
        .await
        .expect("a frame in time")
    }

    async fn message(&mut self) -> Option<Frame> {
        let (kind, frame) = self.next().await?;
        assert_eq!(kind, 0, "a message");
        PeerFrame::decode(&mut &*frame).unwrap().frame
    }
}

/// Starts only server 2, and returns the TLS settings for server 1.
async fn start_second_server(
    change: impl FnOnce(&mut PeersConfig),
) -> (Server, SocketAddr, Arc<ClientConfig>) {
    let certificates = Certificates::new("demo");
    let mut tls = certificates.of(&Role::Node(NodeId(1))).dialler().unwrap();
    Arc::make_mut(&mut tls).alpn_protocols.insert(0, b"raftmap-peers/1".to_vec());
    // A small buffer fills up quickly while the other side does not read.
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_send_buffer_size(4096).unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let two = socket.listen(8).unwrap();
    let two_at = two.local_addr().unwrap();
    let mut config = config(2, certificates.of_node(2), &[(1, nowhere().await)]);
    change(&mut config);
    (Server::start(config, two), two_at, tls)
}

#[tokio::test]
async fn invalid_frames_are_refused_with_a_reason() {
    let (mut two, two_at, tls) = start_second_server(|_| {}).await;
    for (bytes, expected) in [
        (&[7, 0, 0, 0, 0][..], "received a frame of unknown kind 7"),
        (&[0, 0xff, 0, 0, 0], "a frame has 4278190080 bytes, but the limit is 8388608"),
        (&[0, 0, 0, 0, 4, 0xff, 0xff, 0xff, 0xff], "a frame is malformed"),
    ] {
        let mut one = Direct::greet(two_at, &tls).await;
        two.connected().await;
        one.0.write_all(bytes).await.unwrap();
        match one.message().await {
            Some(Frame::Refusal(refusal)) => {
                assert!(refusal.reason.contains(expected), "{}", refusal.reason);
            }
            other => panic!("{other:?} instead of a refusal"),
        }
        assert_eq!(one.next().await, None, "nothing follows a refusal");
        assert_eq!(two.lost().await, NodeId(1));
    }
}

#[tokio::test]
async fn a_connection_that_ends_within_a_frame_is_lost() {
    let logs = Logs::capture();
    let (mut two, two_at, tls) = start_second_server(|_| {}).await;
    let mut one = Direct::greet(two_at, &tls).await;
    two.connected().await;
    one.0.write_all(&[0, 0, 0, 0, 9, 1]).await.unwrap();
    one.0.shutdown().await.unwrap();
    assert_eq!(two.lost().await, NodeId(1));
    logs.expect(&["the connection was lost", "ended in the middle of a frame"]).await;
}

#[tokio::test]
async fn a_ping_is_answered() {
    let (mut two, two_at, tls) =
        start_second_server(|config| config.limits.ping_interval = Duration::from_secs(3600)).await;
    let mut one = Direct::greet(two_at, &tls).await;
    two.connected().await;
    one.0.write_all(&[1, 0, 0, 0, 0]).await.unwrap();
    assert_eq!(one.next().await, Some((2, Vec::new())));
}

#[tokio::test]
async fn pongs_keep_a_connection_open_and_silence_ends_it() {
    let logs = Logs::capture();
    let (mut two, two_at, tls) =
        start_second_server(|config| config.limits.ping_interval = Duration::from_millis(500)).await;
    let mut one = Direct::greet(two_at, &tls).await;
    two.connected().await;
    // Longer than the time limit for silent peers.
    for _ in 0..6 {
        let (kind, _) = one.next().await.expect("a ping or a pong");
        assert!(kind == 1 || kind == 2, "{kind}");
        one.0.write_all(&[2, 0, 0, 0, 0]).await.unwrap();
    }
    assert!(two.is_idle());
    assert_eq!(two.lost().await, NodeId(1));
    logs.expect(&["the connection was lost", "no response for 1.5s"]).await;
}

/// Pings that do not fit into a full socket must be omitted, never truncated: the following data would be misread.
#[tokio::test]
async fn pings_are_never_truncated_by_a_full_socket() {
    let (mut two, two_at, tls) =
        start_second_server(|config| config.limits.ping_interval = Duration::from_secs(3600)).await;
    // An encrypted pong has 27 bytes. Messages of different sizes before it make it end at each possible position.
    for size in 0..27 {
        let mut one = Direct::greet(two_at, &tls).await;
        two.connected().await;
        two.peers.send(NodeId(1), batch(vec![forward(1, 30_000 + size)]));
        one.0.write_all(&[1, 0, 0, 0, 0].repeat(10_000)).await.unwrap();
        one.0.write_all(&[7, 0, 0, 0, 0]).await.unwrap();
        let refusal = loop {
            match one.next().await.expect("the stream continues") {
                (2, pong) => assert!(pong.is_empty()),
                (0, frame) => match PeerFrame::decode(&mut &*frame).unwrap().frame {
                    Some(Frame::Batch(_)) => {}
                    last => break last,
                },
                (kind, _) => panic!("a torn frame, read as one of kind {kind}"),
            }
        };
        assert!(matches!(refusal, Some(Frame::Refusal(_))), "{refusal:?}");
        assert_eq!(two.lost().await, NodeId(1));
    }
}

/// A server of an earlier version only supports HTTP/2. All tests with a `Raw` peer check the opposite direction.
#[tokio::test]
async fn servers_use_http_2_with_older_versions() {
    let certificates = Certificates::new("demo");
    let [(one, _), (old, old_at)] = [listener().await, listener().await];
    let mut settings = (*certificates.of(&Role::Node(NodeId(2))).peer_listener().unwrap().config).clone();
    settings.alpn_protocols = vec![b"h2".to_vec()];
    let _one = Server::start(config(1, certificates.of_node(1), &[(2, old_at)]), one);
    let (socket, _) = old.accept().await.unwrap();
    let mut accepted = TlsAcceptor::from(Arc::new(settings)).accept(socket).await.unwrap();
    let mut preface = [0; 14];
    timeout(TEST_TIMEOUT, accepted.read_exact(&mut preface)).await.unwrap().unwrap();
    assert_eq!(&preface, b"PRI * HTTP/2.0");
}
