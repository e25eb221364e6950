//! Connections to servers, and programs, of version 0.2.0.

use bytes::Bytes;
use raftmap::peers::{Security, Transport};
use raftmap_proto::peer;
use raftmap_proto::peer::peer_frame::Frame;
use raftmap_raft::{Body, Message, NodeId, ReadIndex, Term, VoteReply};
use raftmap_replica::{Forward, ForwardReply, PeerMessage};
use raftmap_state::Answer;

use crate::raw::{Raw, hello};
use crate::servers::{Server, batch, config, listener, pair};

fn ask_room() -> PeerMessage {
    PeerMessage::Forward(Forward { sequence: 0, timeout_ms: 0, wait_ms: 0, command: Bytes::new() })
}

/// The other server is upgraded and then downgraded. `Raw` decodes as 0.2.0 does, so it cannot read the new form.
#[tokio::test]
async fn the_hello_of_each_connection_chooses_the_form() {
    let (two, two_at) = listener().await;
    let mut two = Server::start(config(2, Security::insecure(), &[]), two);
    for (level, is_old) in [(13, true), (14, false), (13, true)] {
        let mut one = Raw::plaintext(two_at).await;
        one.frame(Frame::Hello(peer::Hello { level, ..hello(1, 2) }));
        assert!(matches!(one.next().await, Some(Frame::Hello(_))));
        two.connected().await;
        two.peers.send(NodeId(1), batch(vec![ask_room()]));
        let Some(Frame::Batch(received)) = one.next().await else { panic!("no batch at level {level}") };
        let message = is_old.then(|| peer::peer_message::Message::Forward(peer::Forward::default()));
        assert_eq!(received.messages, [peer::PeerMessage { message }], "level {level}");
        one.send.send_data(Bytes::new(), true).unwrap();
        two.lost().await;
    }
}

#[tokio::test]
async fn a_program_with_the_released_types_receives_what_was_sent() {
    let (one, mut two) = pair().await;
    let raft = |body| PeerMessage::Raft(Message { term: Term(5), body });
    let remove = Bytes::from_static(&[0xff, 2, 4, 0, 0, 0, 0, 0, 0, 0]);
    let sent = batch(vec![
        raft(Body::VoteReply(VoteReply { granted: true })),
        raft(Body::ReadIndex(ReadIndex { id: u64::MAX })),
        ask_room(),
        PeerMessage::ForwardReply(ForwardReply { sequence: 0, result: Ok(Answer::Done) }),
        PeerMessage::Forward(Forward { sequence: 7, timeout_ms: 9, wait_ms: 0, command: remove }),
        PeerMessage::GiveUp { sequence: 7 },
    ]);
    one.peers.send(NodeId(2), sent.clone());
    assert_eq!(two.received().await, (NodeId(1), sent));
}
