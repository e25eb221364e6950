//! Accepts the certificates of clients that Go takes and webpki does not: those of X.509 version 1, of a CA, and for
//! any purpose. Runbooks for etcd make such certificates. They must be trusted themselves, or be signed directly by a
//! trusted CA.

use std::sync::Arc;

use raftmap_node::tls::config::provider;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::verify_tls13_signature_with_raw_key;
use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use webpki::RawPublicKeyEntity;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{ParsedExtension, X509Extension};
use x509_parser::time::ASN1Time;
use x509_parser::x509::X509Version;

use crate::certificate::parse;

#[derive(Debug)]
pub(super) struct Lenient {
    pub(super) strict: Arc<dyn ClientCertVerifier>,
    pub(super) trusted: Vec<CertificateDer<'static>>,
}

impl Lenient {
    fn verify(&self, leaf: &X509Certificate<'_>, now: UnixTime) -> Result<(), CertificateError> {
        let now =
            ASN1Time::from_timestamp(now.as_secs().cast_signed()).map_err(|_| CertificateError::Expired)?;
        let vouches = |ca: X509Certificate<'_>| {
            let has_signed = may_sign(&ca)
                && ca.subject().as_raw() == leaf.issuer().as_raw()
                && ca.name_constraints().is_ok_and(|constraints| constraints.is_none())
                && is_signed_by(
                    ca.public_key().raw,
                    provider().signature_verification_algorithms.all,
                    leaf.tbs_certificate.as_ref(),
                    &leaf.signature_value.data,
                );
            ca.validity().is_valid_at(now) && (has_signed || ca.as_raw() == leaf.as_raw())
        };
        match () {
            () if now < leaf.validity().not_before => Err(CertificateError::NotValidYet),
            () if !leaf.validity().is_valid_at(now) => Err(CertificateError::Expired),
            () if !leaf.extensions().iter().all(allows_clients) => Err(CertificateError::InvalidPurpose),
            () if !self.trusted.iter().filter_map(parse).any(vouches) => Err(CertificateError::UnknownIssuer),
            () => Ok(()),
        }
    }
}

/// A trusted file can have the certificate of a client, which vouches only for itself.
pub(super) fn may_sign(trusted: &X509Certificate<'_>) -> bool {
    trusted.is_ca() || trusted.version() == X509Version::V1
}

fn is_unusual(leaf: &X509Certificate<'_>) -> bool {
    let is_for_any_purpose = leaf.extended_key_usage().ok().flatten().is_some_and(|usage| usage.value.any);
    leaf.version() == X509Version::V1 || leaf.is_ca() || is_for_any_purpose
}

fn allows_clients(extension: &X509Extension<'_>) -> bool {
    match extension.parsed_extension() {
        ParsedExtension::ExtendedKeyUsage(usage) => usage.any || usage.client_auth,
        ParsedExtension::BasicConstraints(_)
        | ParsedExtension::KeyUsage(_)
        | ParsedExtension::SubjectAlternativeName(_) => true,
        ParsedExtension::ParseError { .. } => false,
        _ => !extension.critical,
    }
}

fn is_signed_by(
    public_key: &[u8],
    algorithms: &[&dyn SignatureVerificationAlgorithm],
    message: &[u8],
    signature: &[u8],
) -> bool {
    RawPublicKeyEntity::try_from(&SubjectPublicKeyInfoDer::from(public_key)).is_ok_and(|key| {
        algorithms.iter().any(|algorithm| key.verify_signature(*algorithm, message, signature).is_ok())
    })
}

/// The public key, if rustls cannot parse the certificate.
fn key_of_version_1<'a>(certificate: &'a CertificateDer<'_>) -> Option<&'a [u8]> {
    parse(certificate)
        .filter(|it| it.version() == X509Version::V1)
        .map(|it| it.tbs_certificate.subject_pki.raw)
}

impl ClientCertVerifier for Lenient {
    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.strict.verify_client_cert(leaf, others, now).or_else(|error| {
            let is_trusted = self.trusted.iter().any(|trusted| trusted == leaf);
            self.verify(&parse(leaf).filter(|leaf| is_trusted || is_unusual(leaf)).ok_or(error)?, now)?;
            Ok(ClientCertVerified::assertion())
        })
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.strict.root_hint_subjects()
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let Some(key) = key_of_version_1(certificate) else {
            return self.strict.verify_tls12_signature(message, certificate, signed);
        };
        let mut schemes = provider().signature_verification_algorithms.mapping.iter();
        let is_valid = schemes.any(|(scheme, algorithms)| {
            *scheme == signed.scheme && is_signed_by(key, algorithms, message, signed.signature())
        });
        is_valid.then(HandshakeSignatureValid::assertion).ok_or_else(|| CertificateError::BadSignature.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let Some(key) = key_of_version_1(certificate) else {
            return self.strict.verify_tls13_signature(message, certificate, signed);
        };
        let algorithms = provider().signature_verification_algorithms;
        verify_tls13_signature_with_raw_key(message, &key.into(), signed, &algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.strict.supported_verify_schemes()
    }
}
