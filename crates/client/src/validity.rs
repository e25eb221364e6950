//! Readable errors for certificates that have expired or are not valid yet: rustls reports Unix times in seconds;
//! this module converts them to dates.

use std::sync::Arc;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::{AlertDescription, Error, RootCertStore};
use time::OffsetDateTime;

use crate::security::{Security, Tls};

/// Rewrites a TLS error about a certificate that is not valid at present, with dates. `whose` names the owner of the
/// certificate and `by` the owner of the clock, for example "the server's". Returns `None` for other errors.
pub fn explain_certificate_dates(error: &str, whose: &str, by: &str) -> Option<String> {
    let time_after = |prefix: &str| {
        let (_, rest) = error.split_once(prefix)?;
        let end = rest.find(|letter: char| !letter.is_ascii_digit()).unwrap_or(rest.len());
        OffsetDateTime::from_unix_timestamp(rest[..end].parse().ok()?).ok()
    };
    let now = time_after("verification time ")?;
    let (limit, verb) = match time_after("certificate is not valid after ") {
        Some(limit) => (limit, "expired on"),
        None => (time_after("certificate is not valid before ")?, "is not valid before"),
    };
    let shown = |moment: OffsetDateTime| match limit.date() == now.date() {
        true => format!("{} {:02}:{:02} UTC", moment.date(), moment.hour(), moment.minute()),
        false => moment.date().to_string(),
    };
    Some(format!("{whose} certificate {verb} {}; {by} clock says {}", shown(limit), shown(now)))
}

/// Whether an error of rustls concerns the dates of either side's certificate. HTTP/2 keeps only its text.
pub(crate) fn is_about_dates(error: &str) -> bool {
    error.contains(&expiry_alert()) || explain_certificate_dates(error, "", "").is_some()
}

fn expiry_alert() -> String {
    Error::AlertReceived(AlertDescription::CertificateExpired).to_string()
}

/// Rewrites the error about a server's certificate.
pub(crate) fn of_server(error: String) -> String {
    explain_certificate_dates(&error, "the server's", "this machine's").unwrap_or(error)
}

/// Rewrites the reason why servers rejected the client, if its certificate has expired.
pub(crate) fn of_client(reason: String, security: &Security) -> String {
    let alert = expiry_alert();
    let (Some(alert_start), Security::Tls(tls)) = (reason.find(&alert), security) else { return reason };
    let text = match own_certificate_error(tls) {
        Some(error) => explain_certificate_dates(&error, "the client", "this machine's"),
        None => Some(
            "the server says that the client certificate is not valid now, but by this machine's clock it is: \
             compare the clocks"
                .to_owned(),
        ),
    };
    let Some(text) = text else { return reason };
    // Replace the alert and the text before it, which says how it arrived. Keep the rest, which names the servers.
    let (start, end) = (reason[..alert_start].rfind("; ").map_or(0, |at| at + 2), alert_start + alert.len());
    format!("{}{text}{}", &reason[..start], &reason[end..])
}

/// Verifies the client's certificate with its own CA and clock, and returns the error, if any.
fn own_certificate_error(tls: &Tls) -> Option<String> {
    let certificates =
        |pem: &[u8]| CertificateDer::pem_slice_iter(pem).filter_map(Result::ok).collect::<Vec<_>>();
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(certificates(&tls.ca));
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider).build().ok()?;
    let chain = certificates(&tls.identity.as_ref()?.certificate);
    let (own, others) = chain.split_first()?;
    verifier.verify_client_cert(own, others, UnixTime::now()).err().map(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rustls::CertificateError;

    use super::*;

    /// The texts come from rustls and may change with its version.
    #[test]
    fn seconds_become_dates() {
        let at = |seconds| UnixTime::since_unix_epoch(Duration::from_secs(seconds));
        let text = |error: CertificateError| of_server(format!("TLS: {}", Error::InvalidCertificate(error)));
        let (first, later, last) = (1_796_083_200, 1_796_086_860, 1_797_811_200);
        assert_eq!(
            text(CertificateError::ExpiredContext { time: at(last), not_after: at(first) }),
            "the server's certificate expired on 2026-12-01; this machine's clock says 2026-12-21"
        );
        assert_eq!(
            text(CertificateError::NotValidYetContext { time: at(first), not_before: at(last) }),
            "the server's certificate is not valid before 2026-12-21; this machine's clock says 2026-12-01"
        );
        assert_eq!(
            text(CertificateError::ExpiredContext { time: at(later), not_after: at(first) }),
            "the server's certificate expired on 2026-12-01 00:00 UTC; this machine's clock says 2026-12-01 01:01 UTC"
        );
        assert_eq!(text(CertificateError::UnknownIssuer), "TLS: invalid peer certificate: UnknownIssuer");
    }
}
