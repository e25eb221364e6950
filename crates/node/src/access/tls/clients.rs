//! Verifies client certificates, and logs those that are expired or not valid yet, with their holder and dates. TLS
//! only tells the client that its certificate was refused, and either clock may be wrong.

use std::sync::Arc;
use std::time::Instant;

use raftmap_client::explain_certificate_dates;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use tracing::info;

use super::identity::Identity;
use crate::repeats::Repeats;

/// Wraps another verifier, and logs rejected certificates.
#[derive(Debug)]
pub(super) struct LoggingVerifier {
    inner: Arc<dyn ClientCertVerifier>,
    repeats: Repeats,
}

impl LoggingVerifier {
    pub(super) fn new(inner: Arc<dyn ClientCertVerifier>) -> Arc<Self> {
        Arc::new(Self { inner, repeats: Repeats::default() })
    }

    /// Logs a certificate that is valid except for its dates. Others are not logged, since anyone can create any number
    /// of them.
    fn log(&self, leaf: &CertificateDer<'_>, intermediates: &[CertificateDer<'_>], error: &Error) {
        let Error::InvalidCertificate(
            CertificateError::ExpiredContext { not_after: valid, .. }
            | CertificateError::NotValidYetContext { not_before: valid, .. },
        ) = error
        else {
            return;
        };
        if self.inner.verify_client_cert(leaf, intermediates, *valid).is_err() {
            return;
        }
        let client = Identity::of_certificate(leaf).map(|it| it.role.to_string()).unwrap_or_default();
        let reason =
            explain_certificate_dates(&error.to_string(), "its", "this server's").unwrap_or_default();
        // `Repeats` ignores ASCII digits, but names may differ only in their digits.
        let name: String =
            client.chars().map(|letter| letter.to_digit(10).map_or(letter, full_width_digit)).collect();
        if let Some(repeats) = self.repeats.log(None, &name, Instant::now()) {
            info!(client, reason, repeats = repeats.field(), "client certificate rejected");
        }
    }
}

/// Returns the full-width form of a digit, which `Repeats` does not ignore.
fn full_width_digit(digit: u32) -> char {
    char::from_u32(u32::from('\u{ff10}') + digit).unwrap_or_default()
}

impl ClientCertVerifier for LoggingVerifier {
    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.inner.verify_client_cert(leaf, intermediates, now).map_err(|error| {
            self.log(leaf, intermediates, &error);
            // The port also logs this error, so the exact time is omitted here.
            match error {
                Error::InvalidCertificate(CertificateError::ExpiredContext { .. }) => {
                    CertificateError::Expired.into()
                }
                Error::InvalidCertificate(CertificateError::NotValidYetContext { .. }) => {
                    CertificateError::NotValidYet.into()
                }
                error => error,
            }
        })
    }

    fn offer_client_auth(&self) -> bool {
        self.inner.offer_client_auth()
    }

    fn client_auth_mandatory(&self) -> bool {
        self.inner.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.inner.root_hint_subjects()
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.inner.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.inner.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.inner.supported_verify_schemes()
    }
}
