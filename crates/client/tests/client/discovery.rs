//! How the client discovers the servers.

use std::net::SocketAddr;
use std::time::Duration;

use raftmap_client::{Client, Code, Security, SetupError};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::timeout;

use crate::server::{Act, Incoming, Server};
use crate::world::not_applied;
use crate::{LONG, SHORT, TestCluster, eventually, members_of};

#[tokio::test]
async fn all_servers_can_be_replaced_one_after_the_other() {
    let cluster = TestCluster::start(1).await;
    let first = &cluster.servers[0];
    let second = Server::start(&cluster.world).await;
    let third = Server::start(&cluster.world).await;
    first.set_members(members_of(&[first, &second], 2, Some(0)));
    second.set_members(members_of(&[&second, &third], 3, Some(0)));
    third.set_members(members_of(&[&third], 4, Some(0)));

    let client = cluster.client().await;
    client.put("k", "1").await.unwrap();
    first.stop().await;
    client.put("k", "2").await.unwrap();
    // Before the next refresh, the client may only know the first two.
    eventually("the discovery of the third server", || third.was_asked_for_members()).await;
    second.stop().await;
    client.put("k", "3").await.unwrap();
    assert_eq!(cluster.puts("k"), 3);
    assert!(!third.received().is_empty());
}

#[tokio::test]
async fn without_discovery_only_the_given_servers_are_used() {
    let cluster = TestCluster::start(2).await;
    let [first, second] = cluster.servers.as_slice() else { panic!() };
    let client = Client::builder([first.address()], Security::Insecure)
        .timeout(LONG)
        .discover(false)
        .connect()
        .await
        .unwrap();
    first.set_members(cluster.members(2, Some(1)));
    let hint = raftmap_proto::v1::Failure { leader: second.address(), ..not_applied(Code::NO_LEADER) };
    first.script_requests([Act::Fail(hint)]);
    client.put("k", "v").await.unwrap();
    assert!(second.received().is_empty() && !second.was_asked_for_members());
}

/// An address that does not respond, as if behind a firewall: its accept queue is full.
async fn silent_address() -> (SocketAddr, impl Sized) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let listener = socket.listen(0).unwrap();
    let address = listener.local_addr().unwrap();
    let mut held = Vec::new();
    while let Ok(connected) = timeout(Duration::from_millis(300), TcpStream::connect(address)).await {
        held.push(connected.unwrap());
    }
    (address, (listener, held))
}

/// A client behind a port forward. The addresses of the members are only reachable from inside.
#[tokio::test]
async fn reachable_endpoints_are_used_if_the_members_addresses_are_not_reachable() {
    let cluster = TestCluster::start(2).await;
    let (address, _held) = silent_address().await;
    let mut members = cluster.members(2, Some(0));
    for member in &mut members.members {
        member.client_address = address.to_string();
    }
    for server in &cluster.servers {
        server.set_members(members.clone());
    }
    let client = cluster.builder().timeout(LONG).connect().await.unwrap();
    // The first call waits for a connection to the leader's address. If every call did, this would take half a minute.
    let calls = async {
        for _ in 0..60 {
            client.put("k", "v").await.unwrap();
        }
    };
    timeout(LONG / 4, calls).await.expect("only the first call may wait for the unreachable address");
}

#[tokio::test]
async fn connecting_fails_with_the_reason_for_each_server() {
    let cluster = TestCluster::start(2).await;
    let addresses: Vec<String> = cluster.servers.iter().map(Server::address).collect();
    for server in &cluster.servers {
        server.stop().await;
    }
    let connecting = Client::builder(addresses.clone(), Security::Insecure).timeout(SHORT);
    let Err(SetupError::Unreachable(reason)) = connecting.connect().await else {
        panic!("connecting must fail without a server")
    };
    for address in addresses {
        assert!(reason.contains(&address), "{reason}");
    }
}

#[tokio::test]
async fn connecting_fails_at_once_if_the_client_is_rejected() {
    let cluster = TestCluster::start(1).await;
    cluster.servers[0].script(|incoming| match incoming {
        Incoming::Members => Act::Fail(not_applied(Code::DENIED)),
        _ => Act::Apply,
    });
    let Err(SetupError::Unreachable(reason)) = cluster.builder().connect().await else {
        panic!("connecting must fail")
    };
    assert!(reason.contains("DENIED"), "{reason}");
}

#[tokio::test]
async fn connecting_waits_for_one_server_only() {
    let cluster = TestCluster::start(2).await;
    cluster.servers[1].script(|incoming| match incoming {
        Incoming::Members => Act::Ignore,
        _ => Act::Apply,
    });
    let client = cluster.client().await;
    client.put("k", "v").await.unwrap();
}

#[tokio::test]
async fn a_full_server_rejects_a_call_and_another_one_is_used() {
    let cluster = TestCluster::start(2).await;
    cluster.servers[0].script(|incoming| match incoming {
        Incoming::Request => Act::Cut,
        _ => Act::Fail(not_applied(Code::OVERLOADED)),
    });
    // The members still report the full server as the leader.
    cluster.client().await.put("k", "v").await.unwrap();
    assert_eq!(cluster.puts("k"), 1);

    let only = Client::builder([cluster.servers[0].address()], Security::Insecure).timeout(SHORT);
    let Err(SetupError::Unreachable(reason)) = only.connect().await else {
        panic!("connecting to a full server must fail")
    };
    assert!(reason.contains("OVERLOADED"), "{reason}");
}

#[tokio::test]
async fn endpoints_are_checked() {
    let none = Client::connect(Vec::<String>::new(), Security::Insecure).await;
    assert_eq!(none.err(), Some(SetupError::NoEndpoint));
    let bad = Client::connect(["localhost"], Security::Insecure).await;
    assert!(matches!(bad.err(), Some(SetupError::BadEndpoint { .. })));
}
