//! The peer port refuses connections that do not belong to the cluster, and both sides log the reason.

use std::sync::Arc;

use raftmap_node::peers::Security;
use raftmap_node::tls::identity::Role;
use raftmap_proto::peer::peer_frame::Frame;
use raftmap_raft::NodeId;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::logs::Logs;
use crate::raw::{Raw, hello};
use crate::servers::{Certificates, Server, batch, config, eventually, forward, listener, nowhere, pair};

/// The log messages of the accepting and the dialing side.
const ACCEPTING: &str = "a connection to the peer port failed";
const DIALING: &str = "not connected";

/// Server 1 dials server 2, and the connection fails.
async fn fail_to_connect(security: [Security; 2]) -> (Server, Server) {
    let [(one, one_at), (two, two_at)] = [listener().await, listener().await];
    let [first, second] = security;
    let one = Server::start(config(1, first, &[(2, two_at)]), one);
    let two = Server::start(config(2, second, &[(1, one_at)]), two);
    (one, two)
}

fn assert_not_connected(servers: &[&Server]) {
    for server in servers {
        assert_eq!(server.peers.status()[0].connected, None);
    }
}

#[tokio::test]
async fn a_certificate_from_another_ca_is_rejected_and_both_sides_know_why() {
    let logs = Logs::capture();
    let [ours, theirs] = [Certificates::new("demo"), Certificates::new("demo")];
    let (one, two) = fail_to_connect([theirs.of_node(1), ours.of_node(2)]).await;
    // The dialing side does not trust the other one either, and detects that first.
    logs.expect(&[DIALING, "the other side's certificate is from another CA"]).await;
    logs.expect(&[ACCEPTING, "address=127.0.0.1:", "does not trust this server's certificate"]).await;
    assert_not_connected(&[&one, &two]);
}

#[tokio::test]
async fn a_certificate_that_the_listener_does_not_trust_is_rejected_and_both_sides_know_why() {
    let logs = Logs::capture();
    let [ours, theirs] = [Certificates::new("demo"), Certificates::new("demo")];
    theirs.trust(&ours);
    let (one, two) = fail_to_connect([theirs.of_node(1), ours.of_node(2)]).await;
    logs.expect(&[ACCEPTING, "address=127.0.0.1:", "the other side's certificate is from another CA"]).await;
    logs.expect(&[DIALING, "does not trust this server's certificate"]).await;
    assert_not_connected(&[&one, &two]);
}

#[tokio::test]
async fn a_certificate_of_another_cluster_is_rejected_and_both_sides_know_why() {
    let logs = Logs::capture();
    let [ours, theirs] = [Certificates::new("demo"), Certificates::new("other")];
    ours.trust(&theirs);
    theirs.trust(&ours);
    let (mut one, mut two) = fail_to_connect([theirs.of_node(1), ours.of_node(2)]).await;
    // Both sides log it.
    logs.expect(&[DIALING, "refused: the certificate is for cluster demo, this is cluster other"]).await;
    logs.expect(&[ACCEPTING, "refused: the certificate is for cluster other, this is cluster demo"]).await;
    assert_not_connected(&[&one, &two]);
    assert!(one.is_idle() && two.is_idle());
}

#[tokio::test]
async fn a_dialing_server_of_another_cluster_receives_the_reason() {
    let logs = Logs::capture();
    let [ours, theirs] = [Certificates::new("demo"), Certificates::new("other")];
    ours.trust(&theirs);
    theirs.trust(&ours);
    let (two, two_at) = listener().await;
    let _two = Server::start(config(2, ours.of_node(2), &[(1, nowhere().await)]), two);
    let mut raw = Raw::tls(two_at, theirs.of(&Role::Node(NodeId(1))).dialler().unwrap()).await;
    raw.frame(Frame::Hello(hello(1, 2)));
    assert_eq!(raw.refusal().await, "the certificate is for cluster other, this is cluster demo");
    logs.expect(&[ACCEPTING, "refused: the certificate is for cluster other, this is cluster demo"]).await;
}

#[tokio::test]
async fn certificates_of_clients_and_operators_are_rejected_and_both_sides_know_why() {
    let logs = Logs::capture();
    let certificates = Certificates::new("demo");
    let (two, two_at) = listener().await;
    let mut two = Server::start(config(2, certificates.of_node(2), &[(1, nowhere().await)]), two);
    for role in [Role::Client("ann".to_owned()), Role::Operator("bob".to_owned())] {
        let mut raw = Raw::tls(two_at, certificates.of(&role).dialler().unwrap()).await;
        raw.frame(Frame::Hello(hello(1, 2)));
        let reason = format!("the certificate belongs to {role}, but only servers can connect to this port");
        assert_eq!(raw.refusal().await, reason);
        logs.expect(&[ACCEPTING, "address=127.0.0.1:", &reason]).await;
    }
    assert!(two.is_idle());
}

#[tokio::test]
async fn a_connection_without_a_certificate_is_rejected_and_both_sides_know_why() {
    let logs = Logs::capture();
    let certificates = Certificates::new("demo");
    let (two, two_at) = listener().await;
    let _two = Server::start(config(2, certificates.of_node(2), &[(1, nowhere().await)]), two);
    let mut roots = rustls::RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(certificates.ca()).unwrap()).unwrap();
    let mut anonymous = rustls::ClientConfig::builder_with_provider(raftmap_node::tls::config::provider())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    anonymous.alpn_protocols = vec![b"h2".to_vec()];
    let socket = TcpStream::connect(two_at).await.unwrap();
    let connector = tokio_rustls::TlsConnector::from(Arc::new(anonymous));
    let mut stream = connector.connect("127.0.0.1".try_into().unwrap(), socket).await.unwrap();
    stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.unwrap();
    let error = stream.read(&mut [0; 100]).await.unwrap_err();
    assert!(error.to_string().contains("CertificateRequired"), "{error}");
    logs.expect(&[ACCEPTING, "address=127.0.0.1:", "presented no certificate"]).await;
}

#[tokio::test]
async fn plaintext_is_rejected_and_both_sides_know_why() {
    let logs = Logs::capture();
    let certificates = Certificates::new("demo");
    let (one, two) = fail_to_connect([Security::insecure(), certificates.of_node(2)]).await;
    logs.expect(&[ACCEPTING, "address=127.0.0.1:", "does not speak TLS"]).await;
    logs.expect(&[DIALING, "runs with --insecure; does the other one use TLS?"]).await;
    assert_not_connected(&[&one, &two]);
}

#[tokio::test]
async fn tls_at_a_plaintext_port_is_rejected_and_both_sides_know_why() {
    let logs = Logs::capture();
    let certificates = Certificates::new("demo");
    let (one, two) = fail_to_connect([certificates.of_node(1), Security::insecure()]).await;
    logs.expect(&[ACCEPTING, "address=127.0.0.1:", "runs with --insecure; does the other one use TLS?"])
        .await;
    logs.expect(&[DIALING, "does not speak TLS"]).await;
    assert_not_connected(&[&one, &two]);
}

#[tokio::test]
async fn a_data_directory_of_another_cluster_is_refused_on_both_sides() {
    let logs = Logs::capture();
    let certificates = Certificates::new("demo");
    let [(one, one_at), (two, two_at)] = [listener().await, listener().await];
    let mut other = config(1, certificates.of_node(1), &[(2, two_at)]);
    other.cluster_id = 0xdead;
    let mut one = Server::start(other, one);
    let _two = Server::start(config(2, certificates.of_node(2), &[(1, one_at)]), two);
    let (by, reason) = one.refused().await;
    assert_eq!(by, NodeId(2));
    assert!(reason.contains("belongs to cluster 0000000000000000000000000000dead"), "{reason}");
    logs.expect(&[ACCEPTING, &reason]).await;
    logs.expect(&[DIALING, "refused by the other server", &reason]).await;
}

#[tokio::test]
async fn a_server_at_the_address_of_another_is_refused_on_both_sides() {
    let logs = Logs::capture();
    let certificates = Certificates::new("demo");
    let [(one, one_at), (three, three_at)] = [listener().await, listener().await];
    let mut one = Server::start(config(1, certificates.of_node(1), &[(2, three_at)]), one);
    let _three = Server::start(config(3, certificates.of_node(3), &[(1, one_at)]), three);
    let reason = "server 3 answers at the address of server 2: check the addresses of the members";
    logs.expect(&[DIALING, reason]).await;
    logs.expect(&[ACCEPTING, reason]).await;
    assert!(one.is_idle());
}

#[tokio::test]
async fn duplicate_unknown_and_mismatched_ids_are_refused() {
    let certificates = Certificates::new("demo");
    let (two, two_at) = listener().await;
    let nowhere = nowhere().await;
    let members = config(2, certificates.of_node(2), &[(1, nowhere), (3, nowhere)]);
    let _two = Server::start(members, two);
    let mut raw = Raw::tls(two_at, certificates.load_existing(2).dialler().unwrap()).await;
    raw.frame(Frame::Hello(hello(2, 2)));
    assert_eq!(
        raw.refusal().await,
        "another server 2 connected to server 2: was a data directory copied, or is an address wrong?"
    );
    let unknown = certificates.of(&Role::Node(NodeId(9))).dialler().unwrap();
    let mut raw = Raw::snapshot(two_at, unknown).await;
    raw.frame(Frame::Hello(hello(9, 2)));
    assert_eq!(raw.refusal().await, "server 9 is not a member of this cluster");
    let mut raw = Raw::tls(two_at, certificates.load_existing(9).dialler().unwrap()).await;
    raw.frame(Frame::Hello(hello(1, 2)));
    assert_eq!(
        raw.refusal().await,
        "the certificate belongs to server 9, but the data directory to server 1"
    );
}

#[tokio::test]
async fn a_server_does_not_start_with_the_certificate_of_another() {
    let certificates = Certificates::new("demo");
    let error = Security::tls(&certificates.of(&Role::Node(NodeId(1))), NodeId(2)).unwrap_err();
    assert_eq!(error.to_string(), "the certificate belongs to node/1, but this is node/2");
    let error = Security::tls(&certificates.of(&Role::Client("ann".to_owned())), NodeId(2)).unwrap_err();
    assert_eq!(error.to_string(), "the certificate belongs to client/ann, but this is node/2");
}

/// The replica can refuse a peer later, for example after detecting a wiped disk.
#[tokio::test]
async fn a_rejected_peer_receives_the_reason() {
    let logs = Logs::capture();
    let (mut one, mut two) = pair().await;
    two.peers.send(NodeId(1), batch(vec![forward(1, 1)]));
    one.received().await;
    two.peers.refuse(NodeId(1), "its disk was wiped".to_owned().into());
    assert_eq!(two.lost().await, NodeId(1));
    assert_eq!(one.lost().await, NodeId(2));
    assert_eq!(one.refused().await, (NodeId(2), "its disk was wiped".to_owned()));
    logs.expect(&["refusing the connection of a peer", "peer=1", "its disk was wiped"]).await;
    logs.expect(&["the peer refused this server", "peer=2", "its disk was wiped"]).await;
    // The peer may have been repaired meanwhile, so it can connect again.
    assert_eq!(one.connected().await.0.node_id, NodeId(2));

    one.peers.refuse(NodeId(2), "so was this one".to_owned().into());
    let (mut lost, mut refused) = (0, None);
    while refused.is_none() {
        match two.event().await {
            raftmap_node::peers::PeerEvent::Refused { by, refusal } => refused = Some((by, refusal.reason)),
            raftmap_node::peers::PeerEvent::Lost(_) => lost += 1,
            _ => {}
        }
    }
    assert_eq!((lost, refused), (1, Some((NodeId(1), "so was this one".to_owned()))));
    eventually("the dialing side has disconnected, too", || one.peers.status()[0].connected.is_none()).await;
}
