//! Derives the address to listen on from the one that others connect to.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use raftmap_client::look_up_within;
use raftmap_os::sockets::has_ipv6;

use super::OpenFailure;
use crate::reach::LOOKUP_WAIT;

/// The address to listen on: `configured` if it is set. Otherwise it follows from `advertised`, the address of this
/// server that the other members use. `all` has the addresses of all members.
pub fn listen_address<'a>(
    configured: Option<SocketAddr>,
    advertised: &str,
    mut all: impl Iterator<Item = &'a str>,
) -> Result<SocketAddr, OpenFailure> {
    if let Some(address) = configured.or_else(|| advertised.parse().ok()) {
        return Ok(available(address));
    }
    let parts = advertised.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse::<u16>().ok()?)));
    let (host, port) = parts.ok_or_else(|| {
        OpenFailure::Unusable(format!(
            "the address {advertised:?} in the data directory has no port: list the members again"
        ))
    })?;
    // The name may not resolve yet, for example that of a new pod. The server starts anyway.
    let resolved = resolve(advertised);
    let mut ip = address_for_name(host, &resolved, &raftmap_os::host::name(), has_ipv6());
    // A hosts file may map only the machine's own name to loopback. If other members have other addresses, they must be
    // able to connect.
    if ip.is_loopback() && !all.all(|address| is_loopback(&resolve(address))) {
        ip = all_addresses(&[], has_ipv6());
    }
    let address = SocketAddr::new(ip, port);
    if address.ip().is_loopback() {
        tracing::info!(name = host, %address, "this name resolves to a loopback address: other machines cannot connect");
    }
    Ok(address)
}

/// The addresses to which a host resolves on this machine. Empty if it does not resolve or no name server responds.
fn resolve(address: &str) -> Vec<IpAddr> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let host = host.trim_start_matches('[').trim_end_matches(']');
    let found = look_up_within(host, 0, LOOKUP_WAIT).unwrap_or_default();
    found.iter().map(SocketAddr::ip).collect()
}

fn is_loopback(resolved: &[IpAddr]) -> bool {
    !resolved.is_empty() && resolved.iter().all(IpAddr::is_loopback)
}

/// The address to listen on for clients that know this server as `host`, which resolves to the addresses `resolved`
/// here.
///
/// A name for the loopback interface is only used by programs on this machine. For any other name, the server listens
/// on all addresses, because the name may resolve to another one later. This includes the machine's own name: many
/// systems resolve it to a loopback address locally (Debian: 127.0.1.1), while other machines know it by another
/// address.
fn address_for_name(host: &str, resolved: &[IpAddr], local_hostname: &str, has_ipv6: bool) -> IpAddr {
    let first_label = |name: &str| name.split('.').next().unwrap_or_default().to_ascii_lowercase();
    let is_localhost = host.split('.').any(|label| label.eq_ignore_ascii_case("localhost"));
    let is_other_name = !resolved.is_empty() && first_label(host) != first_label(local_hostname);
    if resolved.iter().all(IpAddr::is_loopback) && (is_localhost || is_other_name) {
        // Prefer IPv4, because people who do not use the name write 127.0.0.1.
        let found = resolved.iter().find(|ip| ip.is_ipv4()).or(resolved.first());
        return found.copied().unwrap_or(Ipv4Addr::LOCALHOST.into());
    }
    all_addresses(resolved, has_ipv6)
}

/// The unspecified address for the address families in `resolved`, or for both if it is empty.
fn all_addresses(resolved: &[IpAddr], has_ipv6: bool) -> IpAddr {
    let needs_ipv6 = resolved.is_empty() || resolved.iter().any(IpAddr::is_ipv6);
    // A socket on `[::]` also accepts IPv4 connections.
    if needs_ipv6 && has_ipv6 { Ipv6Addr::UNSPECIFIED.into() } else { Ipv4Addr::UNSPECIFIED.into() }
}

/// Replaces `[::]` by `0.0.0.0` on machines without IPv6.
pub fn available(address: SocketAddr) -> SocketAddr {
    without_missing_ipv6(address, has_ipv6())
}

fn without_missing_ipv6(address: SocketAddr, has_ipv6: bool) -> SocketAddr {
    match address.ip() {
        IpAddr::V6(ip) if ip.is_unspecified() && !has_ipv6 => (Ipv4Addr::UNSPECIFIED, address.port()).into(),
        _ => address,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_configured_address_takes_precedence() {
        let listen = |configured: Option<&str>, advertised: &str| {
            let all = [advertised, "127.0.0.1:7000"].into_iter();
            listen_address(configured.map(|configured| configured.parse().unwrap()), advertised, all)
                .unwrap()
                .to_string()
        };
        assert_eq!(listen(None, "10.0.0.1:7000"), "10.0.0.1:7000");
        assert_eq!(listen(None, "[::1]:7000"), "[::1]:7000");
        assert_eq!(listen(Some("127.0.0.1:1"), "host1:7000"), "127.0.0.1:1");
        assert!(listen(None, "localhost:7000").parse::<SocketAddr>().unwrap().ip().is_loopback());
        assert!(listen_address(None, "host1", [].into_iter()).is_err());
        // It is a loopback address here, but not for the other members.
        let all = ["localhost:7000", "10.0.0.2:7000"].into_iter();
        assert!(listen_address(None, "localhost:7000", all).unwrap().ip().is_unspecified());
    }

    #[test]
    fn the_listen_address_follows_from_what_a_name_resolves_to() {
        let listen_ip = |host: &str, resolved: &[&str]| {
            let resolved: Vec<IpAddr> = resolved.iter().map(|ip| ip.parse().unwrap()).collect();
            address_for_name(host, &resolved, "host1", true).to_string()
        };
        for (host, resolved, expected) in [
            ("localhost", &["::1", "127.0.0.1"][..], "127.0.0.1"),
            ("localhost", &[], "127.0.0.1"),
            ("localhost.localdomain", &["127.0.0.1"], "127.0.0.1"),
            ("six1", &["::1"], "::1"),
            ("trial", &["127.0.0.7"], "127.0.0.7"),
            // Debian resolves a machine's own name to this address.
            ("host1", &["127.0.1.1"], "0.0.0.0"),
            ("host1.example.org", &["127.0.1.1"], "0.0.0.0"),
            ("db1", &["10.0.0.1"], "0.0.0.0"),
            ("db1", &["2001:db8::1"], "::"),
            ("db1", &["2001:db8::1", "10.0.0.1"], "::"),
            ("db1", &["127.0.0.1", "10.0.0.1"], "0.0.0.0"),
            ("unknown", &[], "::"),
        ] {
            assert_eq!(listen_ip(host, resolved), expected, "{host} {resolved:?}");
        }
        let both = ["2001:db8::1".parse().unwrap(), "10.0.0.1".parse().unwrap()];
        assert_eq!(address_for_name("db1", &both, "host1", false).to_string(), "0.0.0.0");
    }

    #[test]
    fn the_unspecified_address_falls_back_to_ipv4_without_ipv6() {
        let all: SocketAddr = "[::]:7000".parse().unwrap();
        assert_eq!(without_missing_ipv6(all, true), all);
        assert_eq!(without_missing_ipv6(all, false).to_string(), "0.0.0.0:7000");
        let one: SocketAddr = "[::1]:7000".parse().unwrap();
        assert_eq!(without_missing_ipv6(one, false), one);
    }
}
