//! What etcd reads in a certificate. None of this verifies it.

use rustls::pki_types::CertificateDer;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::x509::X509Version;

pub(crate) fn parse<'a>(certificate: &'a CertificateDer<'_>) -> Option<X509Certificate<'a>> {
    x509_parser::parse_x509_certificate(certificate).ok().map(|(_, parsed)| parsed)
}

/// The common name, if it is not empty. Of several, Go takes the last.
pub(crate) fn common_name(certificate: &CertificateDer<'_>) -> Option<String> {
    let parsed = parse(certificate)?;
    let name = parsed.subject().iter_common_name().last()?.as_str().ok()?;
    (!name.is_empty()).then(|| name.to_owned())
}

/// The DNS names, which may have wildcards.
pub(crate) fn dns_names(certificate: &CertificateDer<'_>) -> Vec<String> {
    let parsed = parse(certificate);
    let names = parsed.as_ref().and_then(|parsed| parsed.subject_alternative_name().ok()?);
    let dns_name = |name: &GeneralName<'_>| {
        if let GeneralName::DNSName(name) = name { Some((*name).to_owned()) } else { None }
    };
    names.iter().flat_map(|names| &names.value.general_names).filter_map(dns_name).collect()
}

/// Whether it has a DNS name or an IP address.
pub(crate) fn names_any_host(certificate: &CertificateDer<'_>) -> bool {
    let parsed = parse(certificate);
    let names = parsed.as_ref().and_then(|parsed| parsed.subject_alternative_name().ok()?);
    let is_host =
        |name: &GeneralName<'_>| matches!(name, GeneralName::DNSName(_) | GeneralName::IPAddress(_));
    names.iter().flat_map(|names| &names.value.general_names).any(is_host)
}

/// Whether it is valid for a host name or an IP address.
pub(crate) fn names_host(certificate: &CertificateDer<'_>, host: &str) -> bool {
    let (Ok(parsed), Ok(host)) = (certificate.try_into(), host.try_into()) else { return false };
    rustls::client::verify_server_name(&parsed, &host).is_ok()
}

pub(crate) fn is_ca_or_version_1(certificate: &CertificateDer<'_>) -> bool {
    parse(certificate).is_some_and(|parsed| parsed.is_ca() || parsed.version() == X509Version::V1)
}

pub(crate) fn serial_number(certificate: &CertificateDer<'_>) -> Option<Vec<u8>> {
    Some(parse(certificate)?.raw_serial().to_vec())
}

/// When the first of them expires, in seconds since 1970.
pub(crate) fn expiry(certificates: &[CertificateDer<'_>]) -> Option<u64> {
    let not_after = |certificate| u64::try_from(parse(certificate)?.validity().not_after.timestamp()).ok();
    certificates.iter().filter_map(not_after).min()
}
