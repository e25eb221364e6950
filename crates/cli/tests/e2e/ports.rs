//! Connections to the peer port from programs that are not members, and requests that clients may not make.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use bytes::Bytes;
use raftmap_node::tls::certs::{Authority, LIFETIME};
use raftmap_node::tls::config::{ALPN_H2, ALPN_HTTP1, TlsFiles, provider};
use raftmap_node::tls::identity::{ClusterName, Role};
use raftmap_raft::NodeId;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::support::dialing::files;
use crate::support::load::must_put;
use crate::support::{World, soon};

/// The log message for failed connections to the peer port.
const CONNECTION_FAILED: &str = "a connection to the peer port failed";

fn add_tls_arguments(command: &mut Command, files: &TlsFiles) {
    command.arg("--ca").arg(&files.ca).arg("--cert").arg(&files.certificate).arg("--key").arg(&files.key);
}

/// Creates a certificate for server `id` in `folder`.
fn certificate_by(authority: &Authority, folder: &Path, id: NodeId) -> TlsFiles {
    let addresses = ["127.0.0.1".to_owned()];
    authority.issue_to(folder, &Role::Node(id), &addresses, LIFETIME).unwrap();
    files(folder, &format!("node-{id}"))
}

/// Waits until server `id` has logged `at_server`, and the other servers have logged `at_others`.
async fn wait_for_rejections(world: &World, id: NodeId, at_others: &str, at_server: &str) {
    for other in world.others(&[id]) {
        world.wait_for_log(other, 0, at_others).await;
    }
    world.wait_for_log(id, 0, at_server).await;
}

/// A server with a certificate from another CA, both as the dialing side (the first) and as the accepting
/// one (the last).
#[tokio::test(flavor = "multi_thread")]
async fn a_server_with_another_ca_is_rejected_and_both_sides_know_why() {
    for position in [0, 2] {
        let mut world = World::start().await;
        let id = world.ids()[position];
        world.stop(id).await.unwrap();
        let folder = world.path("other-authority");
        let authority = Authority::open_or_create(&folder, world.plan().cluster.clone()).unwrap();
        let foreign = certificate_by(&authority, &folder, id);
        world.start_changed(&[id], |_, command| add_tls_arguments(command, &foreign)).await;
        let others = world.others(&[id]);
        let reason = "the other side's certificate is from another CA";
        let untrusted = "the other side does not trust this server's certificate";
        // The dialing side sees the other certificate first.
        match position {
            0 => wait_for_rejections(&world, id, untrusted, reason).await,
            _ => wait_for_rejections(&world, id, reason, untrusted).await,
        }
        must_put(&world.client_among(&others).await, "k", "the others do without it").await;
    }
}

/// A server of another cluster that has our addresses, and a certificate from the same CA.
#[tokio::test(flavor = "multi_thread")]
async fn a_server_of_another_cluster_is_rejected_and_both_sides_know_why() {
    for position in [0, 2] {
        let mut world = World::start().await;
        let id = world.ids()[position];
        world.stop(id).await.unwrap();
        let other_cluster: ClusterName = "elsewhere".parse().unwrap();
        let data = world.data_dir(id);
        fs::remove_dir_all(&data).unwrap();
        raftmap_node::node::init(&data, &other_cluster, id, world.plan().founding_members()).unwrap();
        let foreign = shared_authority(&world, &other_cluster, id);
        world.start_changed(&[id], |_, command| add_tls_arguments(command, &foreign)).await;
        let others = world.others(&[id]);
        // Either side can reject the connection first, and tells the other one the reason.
        let reason = "the certificate is for cluster";
        wait_for_rejections(&world, id, reason, reason).await;
        must_put(&world.client_among(&others).await, "k", "the others do without it").await;
    }
}

/// `raftmap certs` does not create such certificates, but a CA that two clusters share would.
fn shared_authority(world: &World, cluster: &ClusterName, id: NodeId) -> TlsFiles {
    use rcgen::{CertificateParams, DnType, ExtendedKeyUsagePurpose, Issuer, KeyPair, SanType};
    let (certs, folder) = (world.certs_dir(), world.path("shared-authority"));
    fs::create_dir(&folder).unwrap();
    fs::copy(certs.join("ca.pem"), folder.join("ca.pem")).unwrap();
    let authority_key = KeyPair::from_pem(&fs::read_to_string(certs.join("ca.key")).unwrap()).unwrap();
    let mut authority = CertificateParams::default();
    authority.distinguished_name = rcgen::DistinguishedName::new();
    authority.distinguished_name.push(DnType::OrganizationName, world.plan().cluster.as_str());
    authority.distinguished_name.push(DnType::CommonName, "raftmap authority");
    let mut params = CertificateParams::default();
    let name = format!("raftmap://{cluster}/node/{id}");
    params.subject_alt_names.push(SanType::URI(name.try_into().unwrap()));
    params.subject_alt_names.push(SanType::IpAddress("127.0.0.1".parse().unwrap()));
    params.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ClientAuth, ExtendedKeyUsagePurpose::ServerAuth];
    let key = KeyPair::generate().unwrap();
    let certificate = params.signed_by(&key, &Issuer::new(authority, authority_key)).unwrap();
    let files = files(&folder, &format!("node-{id}"));
    fs::write(&files.certificate, certificate.pem()).unwrap();
    fs::write(&files.key, key.serialize_pem()).unwrap();
    files
}

async fn dial(address: SocketAddr, tls: Arc<rustls::ClientConfig>) -> TlsStream<TcpStream> {
    let socket = TcpStream::connect(address).await.unwrap();
    TlsConnector::from(tls).connect(ServerName::from(address.ip()), socket).await.unwrap()
}

/// A client's certificate is valid only for the client port.
#[tokio::test(flavor = "multi_thread")]
async fn a_client_is_rejected_at_the_peer_port_and_both_sides_know_why() {
    let world = World::start().await;
    let member = &world.plan().members[0];
    let tls = world.dialler();
    let stream = dial(member.peer_listen, tls).await;
    let (requests, connection) = h2::client::handshake(stream).await.unwrap();
    tokio::spawn(connection);
    let request = http::Request::post(format!("http://{}/raftmap.peer.v1.Peer/Stream", member.peer_listen))
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .body(())
        .unwrap();
    let (response, mut body) = requests.ready().await.unwrap().send_request(request, false).unwrap();
    // An empty message.
    body.send_data(Bytes::from_static(&[0; 5]), false).unwrap();
    let mut response = soon("a response", response).await.unwrap().into_body();
    let mut received = Vec::new();
    while let Some(chunk) = soon("the end of the response", response.data()).await {
        received.extend_from_slice(&chunk.unwrap());
    }
    let reason = "the certificate belongs to client/client, but only servers can connect to this port";
    assert!(String::from_utf8_lossy(&received).contains(reason), "{:?}", String::from_utf8_lossy(&received));
    let line = world.wait_for_log(member.id, 0, CONNECTION_FAILED).await;
    assert!(line.contains(reason), "{line}");
}

/// TLS without a client certificate.
#[tokio::test(flavor = "multi_thread")]
async fn connections_without_a_certificate_are_rejected_at_the_peer_port_and_both_sides_know_why() {
    let world = World::start().await;
    let member = &world.plan().members[0];
    let mut roots = rustls::RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(world.certs_dir().join("ca.pem")).unwrap()).unwrap();
    let tls = rustls::ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .unwrap()
        .with_root_certificates(roots);
    let mut tls = tls.with_no_client_auth();
    tls.alpn_protocols = vec![ALPN_H2.to_vec()];
    // In TLS 1.3, the client's handshake ends before the server has checked its certificate.
    let mut stream = dial(member.peer_listen, Arc::new(tls)).await;
    let error = soon("the server's reason", stream.read_u8()).await.unwrap_err();
    assert!(error.to_string().contains("CertificateRequired"), "{error}");
    let line = world.wait_for_log(member.id, 0, CONNECTION_FAILED).await;
    assert!(line.contains("the other side presented no certificate"), "{line}");
}

/// No TLS. A client that only reads plaintext cannot receive the reason.
#[tokio::test(flavor = "multi_thread")]
async fn plaintext_is_rejected_at_the_peer_port_and_logged() {
    let world = World::start().await;
    let member = world.plan().members[1].clone();
    let mut socket = TcpStream::connect(member.peer_listen).await.unwrap();
    socket.write_all(b"GET / HTTP/1.1\r\nhost: raftmap\r\n\r\n").await.unwrap();
    let mut received = Vec::new();
    soon("the end of the connection", socket.read_to_end(&mut received)).await.unwrap();
    // A TLS alert (RFC 8446, section 6), and nothing else.
    assert!(received.len() <= 7 && received.first() == Some(&21), "{received:?}");
    let line = world.wait_for_log(member.id, 0, CONNECTION_FAILED).await;
    assert!(line.contains("the other side does not speak TLS"), "{line}");
    must_put(&world.client().await.unwrap(), "k", "the servers continue").await;
}

/// A client's certificate can read the membership, but not change it.
#[tokio::test(flavor = "multi_thread")]
async fn a_client_can_read_the_membership_and_is_denied_unknown_calls() {
    let world = World::start().await;
    let client = world.client().await.unwrap();
    assert_eq!(client.cluster_status().await.unwrap().members.len(), 3);
    let address = world.plan().members[0].client_listen;
    for (call, status) in [("Members", "200"), ("ChangeMembers", "403"), ("TransferLeadership", "403")] {
        let mut tls = world.dialler();
        Arc::make_mut(&mut tls).alpn_protocols = vec![ALPN_HTTP1.to_vec()];
        let mut stream = dial(address, tls).await;
        let request = format!(
            "POST /raftmap.v1.Cluster/{call} HTTP/1.1\r\nhost: raftmap\r\nconnection: close\r\n\
             content-type: application/json\r\ncontent-length: 2\r\n\r\n{{}}"
        );
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut response = Vec::new();
        soon("the response", stream.read_to_end(&mut response)).await.unwrap();
        let response = String::from_utf8_lossy(&response);
        assert!(response.starts_with(&format!("HTTP/1.1 {status}")), "{call}: {response}");
    }
}
