//! etcd's kind of trust, with certificates as installers make them.

use std::path::Path;
use std::sync::Arc;

use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DnType, IsCa, Issuer, KeyIdMethod,
    KeyPair, RevokedCertParams,
};
use rustls::crypto::CryptoProvider;
use rustls::crypto::aws_lc_rs::{ALL_CIPHER_SUITES, cipher_suite, default_provider};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore, SupportedCipherSuite};
use serde_json::json;

use super::member::{Member, NO_RESPONSE, READY, cluster, start_all};
use super::users::{enable_users, key, log_in};
use crate::support::{raftmap, run, wait_until, write};

/// One CA for peers and clients, in `ca.pem`.
struct Authority<'a> {
    folder: &'a Path,
    issuer: Issuer<'static, KeyPair>,
}

fn params(name: &str, hosts: &[&str]) -> CertificateParams {
    let mut params =
        CertificateParams::new(hosts.iter().map(|host| (*host).to_owned()).collect::<Vec<_>>()).unwrap();
    params.distinguished_name.push(DnType::CommonName, name);
    params.serial_number = Some(name.as_bytes().to_vec().into());
    params
}

impl<'a> Authority<'a> {
    fn new(folder: &'a Path) -> Self {
        let (mut params, key) = (params("ca", &[]), KeyPair::generate().unwrap());
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        write(folder, "ca.pem", params.self_signed(&key).unwrap().pem());
        write(folder, "ca.key", key.serialize_pem());
        Self { folder, issuer: Issuer::new(params, key) }
    }

    /// Writes `NAME.pem` and `NAME.key`.
    fn sign(&self, name: &str, hosts: &[&str]) {
        let key = KeyPair::generate().unwrap();
        write(
            self.folder,
            &format!("{name}.pem"),
            params(name, hosts).signed_by(&key, &self.issuer).unwrap().pem(),
        );
        write(self.folder, &format!("{name}.key"), key.serialize_pem());
    }

    fn revoke(&self, name: &str) {
        let now = time::OffsetDateTime::now_utc();
        let revoked = RevokedCertParams {
            serial_number: name.as_bytes().to_vec().into(),
            revocation_time: now,
            reason_code: None,
            invalidity_date: None,
        };
        let list = CertificateRevocationListParams {
            this_update: now,
            next_update: now + time::Duration::DAY,
            crl_number: 1.into(),
            issuing_distribution_point: None,
            revoked_certs: vec![revoked],
            key_identifier_method: KeyIdMethod::Sha256,
        };
        write(self.folder, "revoked.crl", list.signed_by(&self.issuer).unwrap().der());
    }
}

/// The flags for a member whose certificate is `all.pem`.
const FLAGS: &str = " --cert-file all.pem --key-file all.key --trusted-ca-file ca.pem --client-cert-auth \
    --peer-cert-file all.pem --peer-key-file all.key --peer-trusted-ca-file ca.pem --bcrypt-cost 4";

/// A client that trusts the file `ca`, and presents the certificate `name` from the same folder.
fn client(ca: &Path, name: Option<&str>, suites: &[SupportedCipherSuite]) -> Arc<ClientConfig> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(ca).unwrap()).unwrap();
    let provider = CryptoProvider { cipher_suites: suites.to_vec(), ..default_provider() };
    let versions: Vec<_> = suites.iter().map(SupportedCipherSuite::version).collect();
    let builder = ClientConfig::builder_with_provider(provider.into()).with_protocol_versions(&versions);
    let builder = builder.unwrap().with_root_certificates(roots);
    let Some(name) = name else { return builder.with_no_client_auth().into() };
    let certificate = CertificateDer::from_pem_file(ca.with_file_name(format!("{name}.pem"))).unwrap();
    let key = PrivateKeyDer::from_pem_file(ca.with_file_name(format!("{name}.key"))).unwrap();
    builder.with_client_auth_cert(vec![certificate], key).unwrap().into()
}

/// The hosts of members, and the address from which they connect.
fn hosts(members: &[&Member]) -> Vec<String> {
    members.iter().map(|member| member.peer.ip().to_string()).chain(["127.0.0.1".to_owned()]).collect()
}

fn sign_for(authority: &Authority<'_>, members: &[&Member]) {
    authority.sign("all", &hosts(members).iter().map(String::as_str).collect::<Vec<_>>());
}

#[test]
fn one_certificate_serves_all_members_and_the_name_of_a_client_is_its_user() {
    let folder = tempfile::tempdir().unwrap();
    let (authority, mut members) = (Authority::new(folder.path()), cluster::<2>(folder.path(), "https"));
    sign_for(&authority, &members.each_ref());
    for name in ["root", "till", "nobody"] {
        authority.sign(name, &[]);
    }
    authority.revoke("nobody");
    let ca = folder.path().join("ca.pem");
    let presenting = |name| client(&ca, Some(name), ALL_CIPHER_SUITES);
    for member in &mut members {
        member.flags += &format!(
            "{FLAGS} --client-crl-file revoked.crl --cipher-suites TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384"
        );
        member.tls = Some(presenting("root"));
    }
    start_all(&mut members);
    let [a, b] = &mut members;
    assert!(!a.log().contains("peers are not authenticated"));
    enable_users(a);
    let endpoint = a.client.to_string();
    let mut status = raftmap();
    status.args([
        "status",
        "--endpoints",
        &endpoint,
        "--ca",
        "ca.pem",
        "--cert",
        "root.pem",
        "--key",
        "root.key",
    ]);
    assert!(run(status.current_dir(folder.path())).text().contains("follower"));
    let mut backup = raftmap();
    backup.args([
        "backup",
        "--out",
        "all",
        "--endpoints",
        &endpoint,
        "--ca",
        "ca.pem",
        "--cert",
        "till.pem",
        "--key",
        "till.key",
    ]);
    assert!(run(backup.current_dir(folder.path())).failure(1).contains("DENIED"));
    run(backup.env("RAFTMAP_TOKEN", log_in(a, "root", "root"))).text();

    let mut put_with = |tls: Arc<ClientConfig>, name: &str| {
        b.tls = Some(tls);
        b.call_as("", "kv/put", &key(name)).map(drop)
    };
    let by_tls_1_2 = |suite| client(&ca, Some("till"), &[suite]);
    assert_eq!(
        put_with(by_tls_1_2(cipher_suite::TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384), "orders/1"),
        Ok(())
    );
    assert!(put_with(presenting("till"), "prices/1").unwrap_err().contains("permission denied"));
    for (what, refused) in [
        ("another cipher", by_tls_1_2(cipher_suite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256)),
        ("no certificate", client(&ca, None, ALL_CIPHER_SUITES)),
        ("a revoked certificate", presenting("nobody")),
    ] {
        assert!(put_with(refused, "orders/1").unwrap_err().starts_with(NO_RESPONSE), "{what}");
    }
    authority.revoke("till");
    wait_until("the new list is loaded", || put_with(presenting("till"), "orders/1").is_err());
}

#[test]
fn the_certificate_of_a_client_does_not_make_a_member() {
    let folder = tempfile::tempdir().unwrap();
    let (authority, mut members) = (Authority::new(folder.path()), cluster::<2>(folder.path(), "https"));
    sign_for(&authority, &members.each_ref());
    authority.sign("apiserver", &[]);
    for member in &mut members {
        member.flags +=
            &format!("{FLAGS} --peer-client-cert-file apiserver.pem --peer-client-key-file apiserver.key");
        member.spawn();
    }
    wait_until("one refuses the other", || {
        members.iter().any(|member| member.log().contains("the host of that member's peer URL"))
    });
    for (allowed, expected) in [("peer", "certificate"), ("all,apiserver", READY)] {
        for member in &mut members {
            assert!(!member.log().contains(READY));
            member.stop();
        }
        for member in &mut members {
            member.flags += &format!(" --peer-cert-allowed-cn {allowed}");
            member.spawn();
        }
        members.iter().for_each(|member| member.wait_for_log(expected));
    }
}

#[test]
fn automatic_certificates_encrypt_and_are_said_to_authenticate_nobody() {
    let folder = tempfile::tempdir().unwrap();
    let mut members = cluster::<2>(folder.path(), "https");
    members.iter_mut().for_each(|member| member.flags += " --auto-tls --peer-auto-tls");
    start_all(&mut members);
    let [a, _] = &mut members;
    a.tls = Some(client(&a.data_dir().join("fixtures/client/cert.pem"), None, ALL_CIPHER_SUITES));
    assert_eq!(a.call("cluster/member/list", &json!({}))["members"].as_array().unwrap().len(), 2);
    assert!(a.log().contains("peers are not authenticated"));
}

#[test]
fn a_member_that_connects_from_another_address_is_accepted_with_the_flag_that_the_error_names() {
    const SKIP: &str = " --peer-skip-client-san-verification";
    let folder = tempfile::tempdir().unwrap();
    let (authority, mut members) = (Authority::new(folder.path()), cluster::<2>(folder.path(), "https"));
    sign_for(&authority, &members.each_ref());
    authority.sign("moved", &["127.0.0.2"]);
    for member in &mut members {
        member.flags += FLAGS;
        member.flags += " --peer-client-cert-file moved.pem --peer-client-key-file moved.key --peer-cert-allowed-cn all,moved";
        member.spawn();
    }
    wait_until("one refuses the other", || members.iter().any(|member| member.log().contains(SKIP)));
    for member in &mut members {
        member.stop();
        member.flags += SKIP;
    }
    start_all(&mut members);
}
