//! Error messages for servers with an incompatible TLS setup.

use std::io::{Read, Write};
use std::net::TcpListener;
use std::sync::Arc;
use std::thread;

use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::PrivateKeyDer;
use rustls::{ServerConfig, ServerConnection};

use crate::support::{raftmap, run, write};

#[test]
fn tls_errors_are_in_plain_words() {
    let folder = tempfile::tempdir().unwrap();
    let mut certificate = CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
    certificate.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let key = KeyPair::generate().unwrap();
    let certificate = certificate.self_signed(&key).unwrap();
    let ca = write(folder.path(), "ca.pem", certificate.pem());
    let get = |listener: &TcpListener| {
        let port = listener.local_addr().unwrap().port();
        let mut get = raftmap();
        get.args(["get", "k", "--timeout-ms", "2000", "--endpoints", &format!("localhost:{port}"), "--ca"]);
        run(get.arg(&ca)).failure(1)
    };

    let old = TcpListener::bind("127.0.0.1:0").unwrap();
    let server = old.try_clone().unwrap();
    thread::spawn(move || {
        for stream in server.incoming() {
            let mut stream = stream.unwrap();
            let _hello = stream.read(&mut [0; 4096]);
            // The fatal alert `protocol_version`, which a server without TLS 1.3 sends.
            let _sent = stream.write_all(b"\x15\x03\x03\x00\x02\x02\x46");
        }
    });
    let error = get(&old);
    assert!(error.contains("does not speak TLS 1.3") && !error.contains("ProtocolVersion"), "{error}");

    let config = ServerConfig::builder_with_provider(Arc::new(default_provider()));
    let config = config.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let key = PrivateKeyDer::Pkcs8(key.serialize_der().into());
    let config = Arc::new(config.with_single_cert(vec![certificate.der().clone()], key).unwrap());
    let self_signed = TcpListener::bind("127.0.0.1:0").unwrap();
    let server = self_signed.try_clone().unwrap();
    thread::spawn(move || {
        for stream in server.incoming() {
            let mut connection = ServerConnection::new(Arc::clone(&config)).unwrap();
            let _rejected = connection.complete_io(&mut stream.unwrap());
        }
    });
    let error = get(&self_signed);
    assert!(error.contains("certificate is self-signed") && !error.contains("OtherError"), "{error}");
}
