//! The client address of a server.

use std::net::Ipv6Addr;

use hyper::Uri;
use hyper::http::uri::{Authority, Scheme};
use rustls::pki_types::ServerName;

use crate::error::SetupError;
use crate::lookup::Lookup;

/// A `host:port` in lower case. The host is a DNS name, an IPv4 address, or an IPv6 address in brackets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Endpoint {
    text: String,
    host: String,
    port: u16,
    server_name: ServerName<'static>,
    authority: Authority,
}

impl Endpoint {
    /// Parses lists of endpoints. They may contain spaces, empty parts and a trailing comma.
    ///
    /// # Errors
    /// If there is no endpoint, or one of them is invalid. `secured` says whether connections are encrypted.
    pub(crate) fn parse_all(lists: &[String], secured: bool) -> Result<Vec<Self>, SetupError> {
        let parts = lists.iter().flat_map(|list| list.split(',')).map(str::trim);
        let endpoints = parts.filter(|part| !part.is_empty()).map(|part| {
            // `https://` without TLS is rejected. `http://` with TLS is accepted: it is only more secure than
            // requested.
            if !secured && part.to_ascii_lowercase().starts_with("https://") {
                let reason = "https needs TLS, and this client was set up without".to_owned();
                return Err(SetupError::BadEndpoint { endpoint: part.to_owned(), reason });
            }
            Self::parse(part)
        });
        match endpoints.collect::<Result<Vec<_>, _>>()? {
            empty if empty.is_empty() => Err(SetupError::NoEndpoint),
            endpoints => Ok(endpoints),
        }
    }

    /// Parses `host:port`, optionally with `http://` or `https://` before it. A URL must have no path other than `/`.
    pub(crate) fn parse(endpoint: &str) -> Result<Self, SetupError> {
        let invalid = |reason: &str| SetupError::BadEndpoint {
            endpoint: endpoint.to_owned(),
            reason: reason.to_owned(),
        };
        // Lower case, so that each server has one name however users and members write it.
        let lower = endpoint.to_ascii_lowercase();
        let text = match lower.split_once("://") {
            Some(("https" | "http", rest)) => rest.strip_suffix('/').unwrap_or(rest),
            Some(_) => return Err(invalid("the scheme is neither https nor http")),
            None => lower.as_str(),
        };
        let (host, port) = text.rsplit_once(':').ok_or_else(|| invalid("it has no port"))?;
        let port = port.parse().map_err(|_| invalid("the port is not a number up to 65535"))?;
        let host = match host.strip_prefix('[') {
            Some(rest) => {
                let host = rest.strip_suffix(']').ok_or_else(|| invalid("the closing bracket is missing"))?;
                host.parse::<Ipv6Addr>()
                    .map_err(|_| invalid("the brackets do not contain an IPv6 address"))?;
                host
            }
            None if host.contains(':') => return Err(invalid("the IPv6 address has no brackets")),
            None => host,
        };
        let server_name = ServerName::try_from(host.to_owned())
            .map_err(|_| invalid("the host is neither a DNS name nor an address"))?;
        let authority = Authority::try_from(text).map_err(|_| invalid("it is not valid in a URI"))?;
        Ok(Self { text: text.to_owned(), host: host.to_owned(), port, server_name, authority })
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.text
    }

    /// The host and port to resolve and connect to.
    pub(crate) fn address(&self) -> (&str, u16) {
        (&self.host, self.port)
    }

    /// The name that the server's certificate must contain.
    pub(crate) fn server_name(&self) -> ServerName<'static> {
        self.server_name.clone()
    }

    /// The base URI of every call.
    pub(crate) fn uri(&self, tls: bool) -> Uri {
        let scheme = if tls { Scheme::HTTPS } else { Scheme::HTTP };
        Uri::builder()
            .scheme(scheme)
            .authority(self.authority.clone())
            .path_and_query("/")
            .build()
            .expect("a scheme, an authority and a path make a URI")
    }
}

impl Lookup {
    /// Like [`Self::start`], for an endpoint as a client takes it. `None` if it is invalid.
    pub fn of_endpoint(endpoint: &str) -> Option<Self> {
        Endpoint::parse(endpoint).ok().map(|endpoint| Self::start(&endpoint.host, endpoint.port))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_addresses_are_endpoints() {
        for (text, host, port) in [
            ("localhost:7001", "localhost", 7001),
            ("db-1.example.org:443", "db-1.example.org", 443),
            ("127.0.0.1:1", "127.0.0.1", 1),
            ("[::1]:65535", "::1", 65_535),
        ] {
            let endpoint = Endpoint::parse(text).unwrap();
            assert_eq!(endpoint.address(), (host, port));
            assert_eq!(endpoint.uri(true).to_string(), format!("https://{text}/"));
        }
    }

    #[test]
    fn lists_may_contain_spaces_and_empty_parts() {
        let read = |lists: &[&str], secured| -> Result<Vec<String>, SetupError> {
            let lists: Vec<String> = lists.iter().map(|list| (*list).to_owned()).collect();
            let endpoints = Endpoint::parse_all(&lists, secured)?;
            Ok(endpoints.iter().map(|endpoint| endpoint.as_str().to_owned()).collect())
        };
        let all = ["a:1", "b:2", "[::1]:3"].map(str::to_owned).to_vec();
        for lists in [
            &["a:1", "b:2", "[::1]:3"][..],
            &[" a:1, b:2 ,[::1]:3,"],
            &["a:1", "", " ", "\tB:2\n,,[::1]:3"],
            &["https://A:1/", "HTTPS://b:2,http://[::1]:3"],
        ] {
            assert_eq!(read(lists, true), Ok(all.clone()), "{lists:?}");
        }
        assert_eq!(read(&["", " , "], true), Err(SetupError::NoEndpoint));
        assert_eq!(read(&["http://a:1"], false), Ok(vec!["a:1".to_owned()]));
        let error = read(&["a:1,HTTPS://b:2"], false).unwrap_err().to_string();
        assert!(error.contains("HTTPS://b:2") && error.contains("needs TLS"), "{error}");
    }

    #[test]
    fn invalid_endpoints_are_rejected_with_a_reason() {
        for (text, part) in [
            ("localhost", "no port"),
            ("localhost:http", "not a number"),
            ("localhost:65536", "not a number"),
            ("::1:7001", "has no brackets"),
            ("[::1:7001", "bracket is missing"),
            ("a b:1", "neither"),
            (":1", "neither"),
            ("ftp://localhost:1", "scheme"),
            ("https://localhost:1/map", "not a number"),
            ("[127.0.0.1]:1", "do not contain an IPv6 address"),
        ] {
            let error = Endpoint::parse(text).unwrap_err().to_string();
            assert!(error.contains(part), "{text}: {error}");
        }
    }
}
