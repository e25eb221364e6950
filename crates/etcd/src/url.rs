//! The URLs by which etcd names its ports.

use std::fmt;
use std::str::FromStr;

use http::uri::Authority;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Url {
    text: String,
    pub(crate) has_tls: bool,
    pub(crate) is_unix: bool,
    /// `host:port`, or the path of a Unix socket.
    pub(crate) address: String,
}

impl Url {
    /// Parses URLs that commas separate. They are sorted, as in etcd.
    pub(crate) fn list(text: &str) -> Result<Vec<Self>, String> {
        let urls = text.split(',').filter(|url| !url.trim().is_empty()).map(str::parse);
        let mut urls = urls.collect::<Result<Vec<_>, _>>()?;
        urls.sort();
        urls.dedup();
        Ok(urls)
    }

    /// The inverse of [`Self::list`].
    pub(crate) fn join(urls: &[Self]) -> String {
        urls.iter().map(|url| &*url.text).collect::<Vec<_>>().join(",")
    }

    /// Without the brackets of an IPv6 address.
    pub(crate) fn host(&self) -> &str {
        self.address.rsplit_once(':').map_or("", |(host, _)| host.trim_matches(['[', ']']))
    }

    pub(crate) fn port(&self) -> u16 {
        self.address.rsplit_once(':').and_then(|(_, port)| port.parse().ok()).unwrap_or(0)
    }
}

impl FromStr for Url {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        /// The limit of an address in the log.
        const BYTES_MAX: usize = 300;
        let wrong = |reason: &str| format!("{text:?} is not a URL such as https://host:2379: {reason}");
        let (scheme, address) = text.trim().split_once("://").ok_or_else(|| wrong("it has no scheme"))?;
        let scheme = scheme.to_ascii_lowercase();
        let (is_unix, has_tls) = (scheme.starts_with("unix"), scheme.ends_with('s'));
        if !matches!(&*scheme, "http" | "https" | "unix" | "unixs") {
            return Err(wrong("its scheme is not http, https, unix or unixs"));
        }
        let address = if is_unix { address } else { address.strip_suffix('/').unwrap_or(address) };
        let has_port =
            || address.parse::<Authority>().is_ok_and(|it| it.port_u16().is_some() && !it.host().is_empty());
        match () {
            () if address.is_empty() || address.len() > BYTES_MAX => {
                Err(wrong("its address is empty or too long"))
            }
            () if address.contains([',', '@']) || !(is_unix || has_port()) => {
                Err(wrong("it needs a host, a port and nothing else"))
            }
            () => Ok(Self {
                text: format!("{scheme}://{address}"),
                has_tls,
                is_unix,
                address: address.to_owned(),
            }),
        }
    }
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_are_sorted_and_forgive_spaces_and_case() {
        let urls = Url::list(" HTTPS://b:2/, http://[::1]:1,,unixs:///run/etcd").unwrap();
        assert_eq!(Url::join(&urls), "http://[::1]:1,https://b:2,unixs:///run/etcd");
        assert_eq!((urls[0].host(), urls[0].port(), urls[0].has_tls), ("::1", 1, false));
        assert_eq!((&*urls[2].address, urls[2].has_tls, urls[2].is_unix), ("/run/etcd", true, true));
    }

    #[test]
    fn incomplete_urls_are_refused() {
        for text in [
            "a:1",
            "ftp://a:1",
            "http://a",
            "http://:1",
            "http://a:1/b",
            "http://u@a:1",
            "http://a:99999",
            "unix://",
        ] {
            assert!(text.parse::<Url>().is_err(), "{text}");
        }
    }
}
