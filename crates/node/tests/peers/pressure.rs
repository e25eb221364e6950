//! Slow and silent peers, and invalid data.

use std::time::Duration;

use bytes::Bytes;
use raftmap_node::peers::{PeerEvent, PeersConfig, Security};
use raftmap_proto::peer;
use raftmap_proto::peer::peer_frame::Frame;
use raftmap_raft::NodeId;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::logs::Logs;
use crate::raw::{Raw, hello};
use crate::servers::{
    Certificates, Server, TEST_TIMEOUT, batch, config, eventually, forward, listener, nowhere, pair_with,
    sequence,
};

/// Starts server 2 without TLS, so that a simulated server 1 can connect.
async fn start_second_server(change: impl Fn(&mut PeersConfig)) -> (Server, std::net::SocketAddr) {
    let (two, two_at) = listener().await;
    let mut config = config(2, Security::insecure(), &[(1, nowhere().await)]);
    change(&mut config);
    (Server::start(config, two), two_at)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_peer_that_reads_nothing_only_fills_its_bounded_queue() {
    const QUEUE: usize = 1 << 20;
    let certificates = Certificates::new("demo");
    let [(one, one_at), (two, two_at), (three, three_at)] =
        [listener().await, listener().await, listener().await];
    let mut sender = config(1, certificates.of_node(1), &[(2, two_at), (3, three_at)]);
    sender.limits.outbox_bytes_max = QUEUE;
    let mut one = Server::start(sender, one);
    let mut stuck = Server::with_inbox(config(2, certificates.of_node(2), &[(1, one_at)]), two, 1);
    let mut three = Server::start(config(3, certificates.of_node(3), &[(1, one_at)]), three);
    one.connected().await;
    one.connected().await;
    stuck.connected().await;
    three.connected().await;

    let dropped = |one: &Server| one.peers.status()[0].dropped_batches;
    let mut number = 0;
    while dropped(&one) < 100 {
        number += 1;
        one.peers.send(NodeId(2), batch(vec![forward(number, 10 << 10)]));
        assert!(one.peers.status()[0].queued_bytes <= QUEUE);
        if number % 100 == 0 {
            one.peers.send(NodeId(3), batch(vec![forward(number, 1)]));
            assert_eq!(three.received().await.1, batch(vec![forward(number, 1)]));
        }
    }
    assert!(number < 10_000, "{number} batches of 10 KiB were accepted before one was dropped");

    // When the peer reads again, it receives the queued messages in order, then new ones.
    let mut last = 0;
    while last == 0 || one.peers.status()[0].queued_bytes > 0 {
        for message in stuck.received().await.1.messages {
            let sequence = sequence(&message);
            assert!(sequence > last, "{sequence} after {last}");
            last = sequence;
        }
    }
    one.peers.send(NodeId(2), batch(vec![forward(1_000_000, 1)]));
    assert_eq!(stuck.sequences_until(1_000_000).await.last(), Some(&1_000_000));
}

/// HTTP/2 closes a connection on which too many small frames stay unread.
#[tokio::test]
async fn unread_small_batches_do_not_close_the_connection_of_a_busy_replica() {
    const WINDOW: usize = 1 << 20;
    let (two, two_at) = listener().await;
    let config = config(2, Security::insecure(), &[(1, nowhere().await)]);
    let mut busy = Server::with_inbox(config, two, 1);
    let mut raw = Raw::plaintext(two_at).await;
    raw.greet(1, 2).await;
    busy.connected().await;
    // Sends the shortest frames separately, as many as the HTTP/2 window allows.
    let (mut count, mut sent) = (0, 0);
    while sent < WINDOW {
        count += 1;
        let running_digest = vec![0; 16].into();
        let batch = peer::Batch { group_id: 1, clock_ms: count, running_digest, ..Default::default() };
        sent += raw.frame(Frame::Batch(batch));
    }
    // Waits for all frames to arrive. If some do not, the test is only less strict.
    tokio::time::sleep(Duration::from_millis(500)).await;
    for clock_ms in 1..=count {
        assert_eq!(busy.received().await.1.clock_ms, clock_ms);
    }
    assert!(busy.is_idle(), "the connection must stay open");
}

/// Received data counts until the replica has processed it, whatever the number of events.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unprocessed_data_is_limited_in_size() {
    const INBOX: u32 = 1 << 20;
    const COUNT: u64 = 300;
    let security = [Security::insecure(), Security::insecure()];
    let (one, mut two) = pair_with(security, |config| config.limits.inbox_bytes_max = INBOX).await;
    for number in 1..=COUNT {
        one.peers.send(NodeId(2), batch(vec![forward(number, 100 << 10)]));
    }
    let (mut held, mut sequences) = (Vec::new(), Vec::new());
    let mut next = Some(two.event().await);
    while let Some(event) = next {
        let PeerEvent::Received { batch, .. } = &event else { panic!("{event:?}") };
        sequences.extend(batch.messages.iter().map(sequence));
        held.push(event);
        next = two.event_within(Duration::from_millis(500)).await;
    }
    assert!(sequences.len() * (100 << 10) <= INBOX as usize, "{sequences:?} are held");
    eventually("the sender has to wait", || one.peers.status()[0].queued_bytes > 0).await;
    held.clear();
    sequences.extend(two.sequences_until(COUNT).await);
    assert_eq!(sequences, (1..=COUNT).collect::<Vec<_>>());
}

#[tokio::test]
async fn a_frame_that_claims_to_be_larger_than_the_limit_is_refused() {
    let logs = Logs::capture();
    let (mut two, two_at) = start_second_server(|_| {}).await;
    let mut raw = Raw::plaintext(two_at).await;
    raw.greet(1, 2).await;
    two.connected().await;
    raw.bytes(Bytes::from_static(&[0, 0xff, 0xff, 0xff, 0xff, 1, 2, 3]));
    let reason = raw.refusal().await;
    assert!(reason.contains("4294967295") && reason.contains("8388608"), "{reason}");
    assert_eq!(two.lost().await, NodeId(1));
    logs.expect(&["refusing the connection of a peer", &reason]).await;

    let mut raw = Raw::plaintext(two_at).await;
    raw.bytes(Bytes::from_static(&[0, 0xff, 0xff, 0xff, 0xff]));
    assert!(raw.refusal().await.contains("4294967295"), "also as the first frame");
    let mut raw = Raw::plaintext(two_at).await;
    raw.greet(1, 2).await;
    two.connected().await;
}

#[tokio::test]
async fn invalid_data_is_refused_and_the_server_continues() {
    let (mut two, two_at) = start_second_server(|_| {}).await;
    let gap = peer::Append {
        entries: [1, 3].map(|index| peer::LogEntry { index, ..Default::default() }).into(),
        ..Default::default()
    };
    let body = peer::raft_message::Body::Append(gap);
    let message = peer::peer_message::Message::Raft(peer::RaftMessage { term: 1, body: Some(body) });
    let batch = |group_id, message| {
        let messages = vec![peer::PeerMessage { message }];
        Frame::Batch(peer::Batch {
            group_id,
            running_digest: vec![0; 16].into(),
            messages,
            ..Default::default()
        })
    };
    let frames = [
        (Frame::Hello(hello(1, 2)), "unexpected second hello"),
        (batch(1, None), "a message is unset or unknown: does the other server run another version?"),
        (batch(7, None), "this server does not host group 7"),
        (batch(1, Some(message)), "the append has a gap: it has entry 3 instead of entry 2"),
    ];
    for (frame, expected) in frames {
        let mut raw = Raw::plaintext(two_at).await;
        raw.greet(1, 2).await;
        two.connected().await;
        raw.frame(frame);
        assert_eq!(raw.refusal().await, expected);
        assert_eq!(two.lost().await, NodeId(1));
    }
    for (bytes, expected) in [
        (&[0, 0, 0, 0, 4, 0xff, 0xff, 0xff, 0xff][..], "a frame is malformed"),
        (&[0, 0, 0, 0, 0], "the frame is unset or unknown"),
        (&[1, 0, 0, 0, 1, 0], "received a compressed frame"),
    ] {
        let mut raw = Raw::plaintext(two_at).await;
        raw.greet(1, 2).await;
        two.connected().await;
        raw.bytes(bytes);
        let reason = raw.refusal().await;
        assert!(reason.contains(expected), "{reason}");
        assert_eq!(two.lost().await, NodeId(1));
    }
    let mut raw = Raw::plaintext(two_at).await;
    raw.frame(batch(1, None));
    assert_eq!(
        raw.refusal().await,
        "a message is unset or unknown: does the other server run another version?"
    );
}

#[tokio::test]
async fn a_stream_that_ends_within_a_frame_is_lost() {
    let logs = Logs::capture();
    let (mut two, two_at) = start_second_server(|_| {}).await;
    let mut raw = Raw::plaintext(two_at).await;
    raw.greet(1, 2).await;
    two.connected().await;
    raw.send.send_data(Bytes::from_static(&[0, 0, 0, 0, 9, 1]), true).unwrap();
    assert_eq!(two.lost().await, NodeId(1));
    logs.expect(&["the connection was lost", "ended in the middle of a frame"]).await;
}

#[tokio::test]
async fn a_disconnected_peer_is_reported_immediately() {
    let (mut two, two_at) = start_second_server(|_| {}).await;
    let mut raw = Raw::plaintext(two_at).await;
    raw.greet(1, 2).await;
    two.connected().await;
    drop(raw);
    assert_eq!(two.lost().await, NodeId(1));
}

#[tokio::test]
async fn a_silent_peer_is_disconnected() {
    let logs = Logs::capture();
    let (mut two, two_at) =
        start_second_server(|config| config.limits.ping_interval = Duration::from_millis(50)).await;
    let proxy = crate::proxy::Proxy::start(two_at).await;
    let mut raw = Raw::plaintext(proxy.address).await;
    raw.greet(1, 2).await;
    two.connected().await;
    // The peer sends no frames, but responds to pings, so it is not silent.
    let before = proxy.reads();
    eventually("ten pings and their responses", || proxy.reads() >= before + 20).await;
    assert!(two.is_idle());
    proxy.kill(1);
    assert_eq!(two.lost().await, NodeId(1));
    logs.expect(&["the connection was lost", "no response for 150ms"]).await;
}

#[tokio::test]
async fn connections_without_a_hello_are_closed() {
    let logs = Logs::capture();
    let (_two, two_at) =
        start_second_server(|config| config.limits.handshake_timeout = Duration::from_millis(300)).await;
    let mut silent = TcpStream::connect(two_at).await.unwrap();
    timeout(TEST_TIMEOUT, silent.read_to_end(&mut Vec::new())).await.unwrap().unwrap();
    logs.expect(&["a connection to the peer port failed", "timed out after 300ms"]).await;
}

#[tokio::test]
async fn connections_without_a_hello_do_not_block_peers() {
    let logs = Logs::capture();
    let (mut two, two_at) = start_second_server(|config| {
        config.limits.handshakes_max = 2;
        config.limits.handshake_timeout = Duration::from_secs(3600);
    })
    .await;
    let mut pending = Vec::new();
    for _ in 0..10 {
        pending.push(TcpStream::connect(two_at).await.unwrap());
    }
    let mut peer = Raw::plaintext(two_at).await;
    peer.greet(1, 2).await;
    two.connected().await;
    for oldest in &mut pending[..9] {
        timeout(TEST_TIMEOUT, oldest.read_to_end(&mut Vec::new())).await.unwrap().unwrap();
    }
    logs.expect(&[
        "a connection to the peer port failed",
        "closed in favor of newer connections",
        "more than 2",
    ])
    .await;
    // The peer has identified itself, and stays connected.
    for _ in 0..10 {
        pending.push(TcpStream::connect(two_at).await.unwrap());
    }
    two.peers.send(NodeId(1), batch(vec![forward(1, 1)]));
    assert!(matches!(peer.next().await, Some(Frame::Batch(_))));
    assert!(two.is_idle());
}
