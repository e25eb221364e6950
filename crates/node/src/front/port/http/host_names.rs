//! Keeps websites from a port without TLS.
//!
//! The owner of a domain can point it to this machine. A page of that domain then calls the port as its own site ("DNS
//! rebinding"), and only the host name shows that. Without TLS, browsers never use HTTP/2, so gRPC can use any name.

use std::net::IpAddr;

use http::uri::Authority;
use http::{Request, Version, header};

use crate::api::{Code, Failure};
use crate::front::port::client_text::excerpt;

/// No public name server has these domains. `svc` ends the names of Kubernetes' services.
const LOCAL_DOMAINS: [&str; 4] = ["localhost", "internal", "local", "svc"];

/// Why a request without TLS is refused, if a website could have its host name. `own` are the names of this server,
/// with or without a port.
pub(super) fn refusal<B>(request: &Request<B>, own: &[String]) -> Option<Failure> {
    if request.version() >= Version::HTTP_2 {
        return None;
    }
    let hosts = request.headers().get_all(header::HOST).iter();
    let host = hosts.map(|host| String::from_utf8_lossy(host.as_bytes())).find(|host| !is_safe(host, own))?;
    let reason = format!(
        "{} could be the name of a website, and this port has no TLS: use an IP address, a name without a dot, or the \
         name in this server's client address",
        excerpt(&host)
    );
    Some(Failure::not_applied(Code::Denied, reason))
}

fn is_safe(authority: &str, own: &[String]) -> bool {
    let Ok(authority) = authority.parse::<Authority>() else { return false };
    let host = authority.host();
    let is_local_domain = |(_, last): (_, &str)| LOCAL_DOMAINS.iter().any(|it| last.eq_ignore_ascii_case(it));
    host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
        || host.rsplit_once('.').is_none_or(is_local_domain)
        || own
            .iter()
            .flat_map(|own| own.parse::<Authority>())
            .any(|own| own.host().eq_ignore_ascii_case(host))
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_own_names_and_those_that_no_website_can_have_are_safe() {
        let is_safe = |name| super::is_safe(name, &["db.shop.example:7000".to_owned()]);
        let safe = [
            "127.0.0.1:7",
            "[::1]:7",
            "[::ffff:10.0.0.1]",
            "map:7",
            "a.LOCALHOST",
            "host.docker.internal:7",
            "raftmap.shop.svc",
            "DB.shop.example:80",
        ];
        let public = [
            "news.example:7",
            "127.0.0.1.example",
            "localhost.example",
            "ai.",
            "a.internal.",
            "a.db.shop.example",
            "",
        ];
        assert_eq!((safe.map(is_safe), public.map(is_safe)), ([true; 8], [false; 7]));
    }
}
