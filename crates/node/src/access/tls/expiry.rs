//! Warns of certificates that expire within 30 days. The certificates of a cluster are often created, and expire, at
//! the same time.

use std::time::Duration;

use metrics::gauge;
use rustls::CertificateError;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use tokio::sync::watch;
use tokio::time::timeout;
use tracing::{error, warn};

const DAY_SECS: u64 = 24 * 3600;

/// Number of days before the expiry from which a warning is logged, once a day.
const WARNING_DAYS: u64 = 30;

/// When the certificates of a server expire, in seconds since 1970. `None`: they do not expire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Expiry {
    /// The earliest expiry in the server's own certificate chain.
    pub(super) server: Option<u64>,
    /// The earliest expiry of the trusted CA certificates.
    pub(super) ca: Option<u64>,
}

impl Expiry {
    /// Determines the expiry of a chain and of CA certificates, all of which `verifier` must trust.
    pub(super) fn of(
        verifier: &dyn ClientCertVerifier,
        chain: &[CertificateDer<'_>],
        authorities: &[CertificateDer<'_>],
    ) -> Self {
        let earliest = |certificates: &[CertificateDer<'_>]| {
            certificates.iter().filter_map(|certificate| not_after(verifier, certificate)).min()
        };
        Self { server: earliest(chain), ca: earliest(authorities) }
    }

    /// How long all certificates remain valid.
    pub(super) fn left(self) -> Option<Duration> {
        let earliest = self.server.into_iter().chain(self.ca).min()?;
        Some(Duration::from_secs(earliest.saturating_sub(UnixTime::now().as_secs())))
    }
}

/// Returns when a certificate expires. The library reports that only when it rejects an expired certificate, so this
/// verifies it at the latest possible time.
fn not_after(verifier: &dyn ClientCertVerifier, certificate: &CertificateDer<'_>) -> Option<u64> {
    let end_of_time = UnixTime::since_unix_epoch(Duration::from_secs(u64::MAX));
    match verifier.verify_client_cert(certificate, &[], end_of_time) {
        Err(rustls::Error::InvalidCertificate(CertificateError::ExpiredContext { not_after, .. })) => {
            Some(not_after.as_secs())
        }
        _ => None,
    }
}

/// A warning about a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Notice {
    Expired,
    /// The certificate expires in this number of whole days.
    Expires(u64),
}

impl Notice {
    fn of(not_after: u64, now: u64) -> Option<Self> {
        match not_after.checked_sub(now) {
            None | Some(0) => Some(Self::Expired),
            Some(left) if left <= WARNING_DAYS * DAY_SECS => Some(Self::Expires(left / DAY_SECS)),
            Some(_) => None,
        }
    }
}

/// Returns the time until the next warning: a day, or less if a certificate expires before.
fn until_next_notice(not_after: [Option<u64>; 2], now: u64) -> Duration {
    let left = not_after.into_iter().flatten().filter_map(|not_after| not_after.checked_sub(now));
    Duration::from_secs(left.filter(|left| *left > 0).min().unwrap_or(DAY_SECS).min(DAY_SECS))
}

/// Reports the expiry of the certificates in `settings` as metrics, and logs warnings each day.
pub(super) async fn report<T>(mut settings: watch::Receiver<T>, expiry_of: fn(&T) -> Expiry) {
    loop {
        let Expiry { server, ca } = expiry_of(&settings.borrow_and_update());
        let now = UnixTime::now().as_secs();
        for (certificate, not_after) in [("server", server), ("ca", ca)] {
            let Some(not_after) = not_after else { continue };
            gauge!("raftmap_certificate_expiry_timestamp_seconds", "certificate" => certificate)
                .set(not_after as f64);
            match Notice::of(not_after, now) {
                Some(Notice::Expired) => {
                    error!(certificate, "a certificate has expired: replace its file (docs/recover.md)");
                }
                Some(Notice::Expires(days)) => {
                    warn!(
                        certificate,
                        days, "a certificate expires soon: replace its file (docs/recover.md)"
                    );
                }
                None => {}
            }
        }
        // The sender is dropped when the server stops.
        if let Ok(Err(_)) = timeout(until_next_notice([server, ca], now), settings.changed()).await {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use raftmap_raft::NodeId;

    use super::super::certs::{AUTHORITY_LIFETIME, Authority};
    use super::super::config::{Credentials, TlsFiles};
    use super::super::identity::Role;
    use super::*;

    #[test]
    fn the_expiry_of_certificates_is_found() {
        let folder = tempfile::tempdir().unwrap();
        let authority = Authority::open_or_create(folder.path(), "demo".parse().unwrap()).unwrap();
        let lifetime = Duration::from_secs(10 * DAY_SECS);
        let pair =
            authority.issue_to(folder.path(), &Role::Node(NodeId(1)), &["h".to_owned()], lifetime).unwrap();
        let ca = folder.path().join("ca.pem");
        let files = TlsFiles { ca, certificate: pair.certificate, key: pair.key };
        let expiry = Credentials::load(&files).unwrap().expiry().unwrap();
        let left = |not_after: Option<u64>| not_after.unwrap() - UnixTime::now().as_secs();
        // Time may have passed since they were created.
        let is_about =
            |left: u64, lifetime: Duration| (lifetime.as_secs() - 600..=lifetime.as_secs()).contains(&left);
        assert!(is_about(left(expiry.server), lifetime), "{expiry:?}");
        assert!(is_about(left(expiry.ca), AUTHORITY_LIFETIME), "{expiry:?}");
        assert!(is_about(expiry.left().unwrap().as_secs(), lifetime), "{expiry:?}");
    }

    #[test]
    fn warnings_start_thirty_days_before_the_expiry() {
        let now = 1_000 * DAY_SECS;
        for (days, notice) in [
            (31, None),
            (30, Some(Notice::Expires(30))),
            (1, Some(Notice::Expires(1))),
            (0, Some(Notice::Expired)),
        ] {
            assert_eq!(Notice::of(now + days * DAY_SECS, now), notice, "{days}");
        }
        assert_eq!(Notice::of(now + 3600, now), Some(Notice::Expires(0)));
        assert_eq!(Notice::of(now - 1, now), Some(Notice::Expired));
    }

    #[test]
    fn the_next_notice_is_due_in_a_day_or_when_a_certificate_expires() {
        let now = 1_000 * DAY_SECS;
        for (not_after, secs) in [
            ([None, None], DAY_SECS),
            ([Some(now + 60), Some(now + 30 * DAY_SECS)], 60),
            ([Some(now), Some(now + 2 * DAY_SECS)], DAY_SECS),
        ] {
            assert_eq!(until_next_notice(not_after, now), Duration::from_secs(secs), "{not_after:?}");
        }
    }
}
