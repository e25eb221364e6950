//! The URLs at which a server listens, and their sockets.

use std::fs;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::AsFd;
use std::os::unix::fs::FileTypeExt;

use raftmap_node::front::{Entrance, Listener, Security};
use raftmap_os::host;
use tokio::net::{TcpListener, UnixListener, UnixStream};

use super::given::Given;
use crate::screen::Screen;
use crate::url::Url;

pub(super) const DEFAULT_CLIENT_URL: &str = "http://localhost:2379";

#[derive(Debug)]
pub(super) struct Listen {
    /// Those of both flags.
    pub(super) client_urls: Vec<Url>,
    /// Those of `--listen-client-urls`.
    pub(super) grpc_urls: Vec<Url>,
    /// Those of `--listen-client-http-urls`. If there are any, only they serve HTTP.
    http_urls: Vec<Url>,
    has_gateway: bool,
    /// The hosts that HTTP requests without TLS may name. Empty: all.
    pub(super) hosts: Vec<String>,
    /// Not empty, and all with the same scheme.
    pub(super) peer_urls: Vec<Url>,
    pub(super) metrics_urls: Vec<Url>,
}

impl Listen {
    pub(super) fn of(given: &Given) -> Result<Self, String> {
        let local = |urls: Vec<Url>| {
            urls.iter().filter(|url| !url.is_unix).try_for_each(|url| ip(url).map(drop)).map(|()| urls)
        };
        let list = |name, default| given.parse(name, default, |text| local(Url::list(text)?));
        let grpc_urls = list("listen-client-urls", DEFAULT_CLIENT_URL)?;
        let http_urls = list("listen-client-http-urls", "")?;
        let hosts = given.list("host-whitelist");
        Ok(Self {
            client_urls: [&grpc_urls[..], &http_urls].concat(),
            grpc_urls,
            http_urls,
            has_gateway: given.text("enable-grpc-gateway") != Some("false"),
            hosts: if hosts.iter().any(|host| host == "*") { Vec::new() } else { hosts },
            peer_urls: given
                .parse("listen-peer-urls", "http://localhost:2380", |text| local(peer_urls(text)?))?,
            metrics_urls: list("listen-metrics-urls", "")?,
        })
    }

    /// What a socket for clients serves.
    pub(super) fn screen(&self, socket: &Bound) -> Screen {
        let is_in = |urls: &[Url]| urls.iter().any(|url| place(url) == socket.place);
        Screen {
            serves_grpc: is_in(&self.grpc_urls),
            serves_http: self.http_urls.is_empty() || is_in(&self.http_urls),
            has_gateway: self.has_gateway,
            hosts: if socket.has_plaintext { self.hosts.clone() } else { Vec::new() },
        }
    }

    pub(super) fn has_peer_tls(&self) -> bool {
        self.peer_urls[0].has_tls
    }

    pub(super) fn has_client_tls(&self) -> bool {
        self.client_urls.iter().chain(&self.metrics_urls).any(|url| url.has_tls)
    }
}

/// Parses the peer URLs of one member.
pub(super) fn peer_urls(text: &str) -> Result<Vec<Url>, String> {
    let urls = Url::list(text)?;
    match urls.first() {
        None => Err("a member needs a peer URL".to_owned()),
        Some(_) if urls.iter().any(|url| url.is_unix) => Err("only clients can use Unix sockets".to_owned()),
        Some(first) if urls.iter().any(|url| url.has_tls != first.has_tls) => {
            Err("peer URLs must have the same scheme".to_owned())
        }
        Some(_) => Ok(urls),
    }
}

/// Whether two lists of URLs can mean the same. A name may stand for any address.
pub(super) fn are_the_same(one: &[Url], other: &[Url]) -> bool {
    let may_be_same = |one: &Url, other: &Url| {
        let ips = one.host().parse::<IpAddr>().ok().zip(other.host().parse::<IpAddr>().ok());
        (one.has_tls, one.port()) == (other.has_tls, other.port())
            && ips.is_none_or(|(one, other)| one == other)
    };
    one.len() == other.len() && one.iter().all(|one| other.iter().any(|other| may_be_same(one, other)))
}

/// What to advertise if only the URLs to listen at are set. The machine's name stands for all its addresses.
pub(super) fn reachable(urls: &[Url]) -> Vec<Url> {
    let host = host::name();
    let named = |url: &Url| {
        let is_unspecified = !url.is_unix && ip(url).is_ok_and(|ip| ip.is_unspecified());
        let text = url.to_string().replace(&url.address, &format!("{host}:{}", url.port()));
        text.parse().ok().filter(|_| is_unspecified).unwrap_or_else(|| url.clone())
    };
    urls.iter().map(named).collect()
}

fn ip(url: &Url) -> Result<IpAddr, String> {
    match url.host() {
        host if host.eq_ignore_ascii_case("localhost") => Ok(Ipv4Addr::LOCALHOST.into()),
        host => {
            host.parse().map_err(|_| format!("{url} must have an IP address or localhost, to listen there"))
        }
    }
}

/// As in Go, either unspecified address means all addresses of both families.
pub(super) fn socket_address(url: &Url) -> Result<SocketAddr, String> {
    let ip = match ip(url)? {
        ip if ip.is_unspecified() && host::has_dual_sockets() => Ipv6Addr::UNSPECIFIED.into(),
        ip => ip,
    };
    Ok(SocketAddr::new(ip, url.port()))
}

/// The same for all URLs of one socket: its address, or else its path.
type Place = Result<SocketAddr, String>;

fn place(url: &Url) -> Place {
    if url.is_unix { Err(url.address.clone()) } else { socket_address(url) }
}

/// A socket, and the schemes that its URLs have.
pub(super) struct Bound {
    listener: Listener,
    place: Place,
    has_tls: bool,
    has_plaintext: bool,
}

impl Bound {
    /// Binds each address of `urls` once.
    pub(super) async fn all(urls: &[Url]) -> Result<Vec<Self>, String> {
        let mut bound = Vec::new();
        for (index, url) in urls.iter().enumerate() {
            let sharing = || urls.iter().filter(|other| place(other) == place(url));
            if urls[..index].iter().all(|earlier| place(earlier) != place(url)) {
                let listener = bind(url).await.map_err(|error| format!("cannot listen at {url}: {error}"))?;
                bound.push(Self {
                    listener,
                    place: place(url),
                    has_tls: sharing().any(|url| url.has_tls),
                    has_plaintext: sharing().any(|url| !url.has_tls),
                });
            }
        }
        Ok(bound)
    }

    /// The address of the first TCP socket.
    pub(super) fn first_address(all: &[Self]) -> Option<SocketAddr> {
        all.iter().find_map(|bound| match &bound.listener {
            Listener::Tcp(listener) => listener.local_addr().ok(),
            Listener::Unix(_) => None,
        })
    }

    /// Another handle of the same socket.
    pub(super) fn try_clone(&self) -> std::io::Result<Self> {
        let listener = match &self.listener {
            Listener::Tcp(it) => {
                Listener::Tcp(TcpListener::from_std(it.as_fd().try_clone_to_owned()?.into())?)
            }
            Listener::Unix(it) => {
                Listener::Unix(UnixListener::from_std(it.as_fd().try_clone_to_owned()?.into())?)
            }
        };
        Ok(Self { listener, place: self.place.clone(), ..*self })
    }

    /// `tls` must be there if a URL has such a scheme.
    pub(super) fn entrance(self, tls: Option<&Security>) -> Entrance {
        let security =
            if self.has_tls { tls.cloned().expect("the settings are checked") } else { Security::Plaintext };
        Entrance { listener: self.listener, security, also_plaintext: self.has_tls && self.has_plaintext }
    }
}

async fn bind(url: &Url) -> std::io::Result<Listener> {
    if !url.is_unix {
        return TcpListener::bind(socket_address(url).map_err(std::io::Error::other)?)
            .await
            .map(Listener::Tcp);
    }
    let is_socket = fs::metadata(&url.address).is_ok_and(|found| found.file_type().is_socket());
    if is_socket && UnixStream::connect(&url.address).await.is_err() {
        fs::remove_file(&url.address)?;
    }
    UnixListener::bind(&url.address).map(Listener::Unix)
}
