//! Certificates that are expired or not yet valid: each side logs both dates, once.

use std::sync::Arc;
use std::time::Duration;

use raftmap_node::tls::certs::Authority;
use raftmap_node::tls::identity::Role;
use rcgen::{CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, SanType, date_time_ymd};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use crate::support::{OneServer, SERVER, raftmap, run, wait_until, write};

/// Starts a TLS server whose certificate was valid only in 2020. Returns its address and its CA certificate.
fn expired_server() -> (String, String) {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    params.distinguished_name.push(DnType::CommonName, "test");
    let authority = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
    let mut params = CertificateParams::default();
    params.subject_alt_names.push(SanType::IpAddress([127, 0, 0, 1].into()));
    (params.not_before, params.not_after) = (date_time_ymd(2020, 1, 1), date_time_ymd(2020, 12, 31));
    let key = KeyPair::generate().unwrap();
    let certificate = params.signed_by(&key, &authority).unwrap().pem();

    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let mut config = rustls::ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(
            vec![CertificateDer::from_pem_slice(certificate.as_bytes()).unwrap()],
            PrivateKeyDer::from_pem_slice(key.serialize_pem().as_bytes()).unwrap(),
        )
        .unwrap();
    config.alpn_protocols = vec![b"h2".to_vec()];
    let (sender, receiver) = std::sync::mpsc::channel();
    // The thread ends with the test process.
    std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            sender.send(listener.local_addr().unwrap().to_string()).unwrap();
            let acceptor = TlsAcceptor::from(Arc::new(config));
            loop {
                let (socket, _) = listener.accept().await.unwrap();
                let acceptor = acceptor.clone();
                tokio::spawn(async move { drop(acceptor.accept(socket).await) });
            }
        });
    });
    (receiver.recv().unwrap(), authority.pem())
}

#[test]
fn every_command_reports_an_expired_server_certificate() {
    let folder = tempfile::tempdir().unwrap();
    let (address, ca) = expired_server();
    let (ca, tokens) = (write(folder.path(), "ca.pem", ca), folder.path().join("token"));
    run(raftmap().args(["token", "ann", "--out"]).arg(&tokens)).text();
    let lines = write(folder.path(), "lines.tsv", "tea\t12\n");
    let (lines, out) = (lines.to_str().unwrap().to_owned(), folder.path().join("out").display().to_string());
    for line in [
        "get k",
        "put k v",
        "del k",
        "cas k v --absent",
        "scan",
        "count",
        "status",
        "member list",
        "member remove 2",
        "shell",
        "console --no-open",
        "export",
        &format!("import {lines}"),
        &format!("backup --out {out}"),
        "bench --seconds 1",
    ] {
        let mut command = raftmap();
        command.args(line.split(' ')).env("RAFTMAP_ENDPOINTS", &address).env("RAFTMAP_CA", &ca);
        command.env("RAFTMAP_TOKEN_FILE", &tokens);
        let ended = crate::support::run_with(&mut command, b"get k\n");
        assert_eq!(ended.code, Some(1), "{line}: {ended:?}");
        let expected = "the server's certificate expired on 2020-12-31; this machine's clock says 20";
        assert_eq!(ended.err.matches(expected).count(), 1, "{line}: {ended:?}");
        assert!(!ended.err.contains("UNIX"), "{line}: {ended:?}");
    }
}

#[test]
fn client_and_server_report_an_expired_client_certificate() {
    let one = OneServer::start();
    let authority = Authority::open(&one.cluster.certs_dir(), one.cluster.plan().cluster.clone()).unwrap();
    let role = Role::Client("brief".to_owned());
    authority.issue_to(&one.cluster.certs_dir(), &role, &[], Duration::from_secs(1)).unwrap();
    let mut error = String::new();
    wait_until("its certificate has expired", || {
        let ended = one.run("get nothing --as brief");
        error = ended.err;
        ended.code == Some(1) && error.contains("expired")
    });
    assert_eq!(error.matches("the client certificate expired on 20").count(), 1, "{error}");
    assert!(
        error.contains("; this machine's clock says 20") && error.contains("correct the clock"),
        "{error}"
    );
    wait_until("the server logs the expired certificate", || {
        let log = one.cluster.log_text(SERVER);
        let line = log.lines().find(|line| line.contains("client certificate rejected"));
        line.is_some_and(|line| {
            line.contains("client/brief")
                && line.contains("its certificate expired on 20")
                && line.contains("this server's clock says 20")
        })
    });
}
