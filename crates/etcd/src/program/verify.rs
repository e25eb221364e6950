//! What etcd's kind of trust requires of a certificate, besides its CA.

use std::collections::{BTreeSet, HashSet};
use std::net::IpAddr;
use std::path::Path;
use std::sync::{Arc, Once};

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use raftmap_client::Lookup;
use raftmap_node::peers::{LOOKUP_WAIT, PeerCheck};
use raftmap_node::tls::config::provider;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

use crate::certificate::{
    common_name, dns_names, is_ca_or_version_1, names_any_host, names_host, serial_number,
};

/// Which holders are accepted. An empty list accepts all.
#[derive(Clone, Debug)]
pub(super) struct Allowed {
    /// Common names.
    pub(super) names: Vec<String>,
    pub(super) hosts: Vec<String>,
}

impl Allowed {
    pub(super) fn is_everyone(&self) -> bool {
        self.names.is_empty() && self.hosts.is_empty()
    }

    fn includes(&self, certificate: &CertificateDer<'_>) -> bool {
        (self.names.is_empty() || common_name(certificate).is_some_and(|name| self.names.contains(&name)))
            && (self.hosts.is_empty() || self.hosts.iter().any(|host| names_host(certificate, host)))
    }
}

/// The serial numbers in a file with lists of revoked certificates, in PEM or DER. As in etcd, the file is trusted.
pub(super) fn revoked_serials(path: &Path) -> Result<HashSet<Vec<u8>>, String> {
    let failed =
        |reason: String| format!("cannot read the revoked certificates in {}: {reason}", path.display());
    let bytes = std::fs::read(path).map_err(|error| failed(error.to_string()))?;
    let lists = CertificateRevocationListDer::pem_slice_iter(&bytes).collect::<Result<Vec<_>, _>>();
    let lists = Some(lists.map_err(|error| failed(error.to_string()))?).filter(|lists| !lists.is_empty());
    let mut serials = HashSet::new();
    for list in lists.unwrap_or_else(|| vec![bytes.into()]) {
        let (_, list) = x509_parser::parse_x509_crl(&list).map_err(|error| failed(error.to_string()))?;
        serials.extend(list.iter_revoked_certificates().map(|revoked| revoked.raw_serial().to_vec()));
    }
    Ok(serials)
}

/// Accepts the certificates that `inner` does, if they are allowed and not revoked.
#[derive(Debug)]
pub(super) struct Restricted<V> {
    pub(super) inner: V,
    pub(super) revoked: HashSet<Vec<u8>>,
    pub(super) allowed: Allowed,
}

impl<V> Restricted<V> {
    fn check(
        &self,
        leaf: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
    ) -> Result<(), CertificateError> {
        let is_revoked =
            |certificate| serial_number(certificate).is_none_or(|serial| self.revoked.contains(&serial));
        if !self.revoked.is_empty() && others.iter().chain([leaf]).any(is_revoked) {
            return Err(CertificateError::Revoked);
        }
        self.allowed.includes(leaf).ok_or(CertificateError::NotValidForName)
    }
}

impl ClientCertVerifier for Restricted<Arc<dyn ClientCertVerifier>> {
    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verified =
            self.inner.verify_client_cert(leaf, others, now).inspect_err(|error| explain(leaf, error))?;
        self.check(leaf, others)?;
        Ok(verified)
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.inner.root_hint_subjects()
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.inner.verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.inner.verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.inner.supported_verify_schemes()
    }
}

/// Logs a peer's certificate that etcd would accept. Anyone can present one, so this happens only once.
fn explain(rejected: &CertificateDer<'_>, error: &Error) {
    static EXPLAINED: Once = Once::new();
    if matches!(error, Error::InvalidCertificate(CertificateError::Other(_))) && is_ca_or_version_1(rejected)
    {
        let name = common_name(rejected).unwrap_or_default();
        EXPLAINED.call_once(|| tracing::warn!(name, "a rejected certificate is that of a CA, or has X.509 version 1: issue one with `basicConstraints=CA:FALSE`"));
    }
}

/// Without `inner`, for `--peer-auto-tls`, every server is accepted. That encrypts, and authenticates nobody.
impl ServerCertVerifier for Restricted<Option<Arc<WebPkiServerVerifier>>> {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if let Some(inner) = &self.inner {
            inner.verify_server_cert(leaf, others, name, ocsp, now)?;
        }
        self.check(leaf, others)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signed, &provider().signature_verification_algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signed, &provider().signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        provider().signature_verification_algorithms.supported_schemes()
    }
}

/// Decides whether a certificate of the peers' CA is that of a member. Installers sign those of clients with the same CA.
#[derive(Debug)]
pub(super) struct OfMember {
    /// Whether it must name the host of the member's peer URL. Not if the operator has listed the holders.
    pub(super) checks_host: bool,
    /// Whether it must name the address that the connection comes from, if it names any.
    pub(super) checks_source: bool,
}

impl OfMember {
    async fn check_source(
        certificate: &CertificateDer<'_>,
        source: IpAddr,
        host: &str,
    ) -> Result<(), String> {
        let mut names = dns_names(certificate);
        if names_host(certificate, &source.to_string()) || !names_any_host(certificate) {
            return Ok(());
        }
        // That covers a wildcard, for which etcd looks up the name of the address.
        names.retain(|name| !name.contains('*'));
        let names = names_host(certificate, host).then(|| host.to_owned()).into_iter().chain(names);
        // All at once, so that a name without an answer does not hide the others.
        let mut lookups: FuturesUnordered<_> =
            names.map(|name| async move { Lookup::start(&name, 0).addresses(LOOKUP_WAIT).await }).collect();
        let mut unresolved = BTreeSet::new();
        while let Some(found) = lookups.next().await {
            match found {
                Ok(found) if found.iter().any(|address| address.ip() == source) => return Ok(()),
                Ok(_) => {}
                Err(reason) => drop(unresolved.insert(format!("{reason}; "))),
            }
        }
        Err(format!(
            "{}the certificate does not name {source}, where the connection comes from: add it, or set --peer-skip-client-san-verification",
            String::from_iter(unresolved)
        ))
    }
}

impl PeerCheck for OfMember {
    fn check<'a>(
        &'a self,
        certificate: &'a CertificateDer<'a>,
        source: IpAddr,
        host: &'a str,
    ) -> BoxFuture<'a, Result<(), String>> {
        let source = source.to_canonical();
        let check = async move {
            if self.checks_host && !names_host(certificate, host) {
                return Err(format!(
                    "the certificate does not name {host}, the host of that member's peer URL: add it, or set --peer-cert-allowed-cn"
                ));
            }
            if self.checks_source {
                Self::check_source(certificate, source, host).await?;
            }
            Ok(())
        };
        check.boxed()
    }
}
