//! Servers that join later, and servers whose address changes.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use raftmap_node::peers::{PeersConfig, Refusal, Security};
use raftmap_raft::NodeId;
use raftmap_replica::RefusalKind;

use crate::servers::{Server, batch, config, forward, listener, member, nowhere, pair};

fn at(addresses: &[(u64, SocketAddr)]) -> BTreeMap<NodeId, String> {
    addresses.iter().map(|(id, address)| (NodeId(*id), address.to_string())).collect()
}

fn plain(id: u64, members: &[(u64, SocketAddr)]) -> PeersConfig {
    let mut config = config(id, Security::insecure(), members);
    config.limits.dial_delay = Duration::from_millis(50);
    config
}

/// Raft paper, section 6: a server also accepts messages from servers that are not in its membership. The current
/// leader may have joined while it was offline. It does not know that server's address, so the other one dials,
/// whatever the IDs.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_accepts_messages_from_unknown_servers() {
    let [(one, one_at), (two, two_at)] = [listener().await, listener().await];
    let mut one = Server::start(plain(1, &[(1, one_at)]), one);
    let mut two = Server::start(plain(2, &[(1, one_at), (2, two_at)]), two);
    assert_eq!(one.connected().await.0, member(2));
    assert_eq!(two.connected().await.0, member(1));
    one.peers.send(NodeId(2), batch(vec![forward(1, 1)]));
    two.peers.send(NodeId(1), batch(vec![forward(2, 1)]));
    assert_eq!(one.sequences_until(2).await, [2]);
    assert_eq!(two.sequences_until(1).await, [1]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_is_dialed_at_its_address_in_the_log() {
    let [(one, one_at), (three, three_at)] = [listener().await, listener().await];
    let mut one = Server::start(plain(1, &[(1, one_at), (3, nowhere().await)]), one);
    // Its data directory contains no other addresses, so it only accepts connections.
    let mut three = Server::start(plain(3, &[]), three);
    one.peers.locate(at(&[(1, one_at), (3, three_at)]));
    assert_eq!(one.connected().await.0, member(3));
    assert_eq!(three.connected().await.0, member(1));

    three.without_sink().stop().await;
    assert_eq!(one.lost().await, NodeId(3));
    let (again, again_at) = listener().await;
    let mut three = Server::start(plain(3, &[]), again);
    one.peers.locate(at(&[(1, one_at), (3, again_at)]));
    assert_eq!(one.connected().await.0, member(3));
    assert_eq!(three.connected().await.0, member(1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removed_server_is_refused_with_a_reason() {
    let (mut one, mut two) = pair().await;
    one.peers.locate(at(&[]));
    let refusal = Refusal { reason: "server 2 was removed".to_owned(), kind: RefusalKind::Removed };
    one.peers.refuse(NodeId(2), refusal.clone());
    assert_eq!(two.lost().await, NodeId(1));
    assert_eq!(two.refusal().await, (NodeId(1), refusal));
    assert_eq!(one.lost().await, NodeId(2));
}
