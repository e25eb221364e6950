//! Secures connections between servers, and authenticates the other end.

use std::fmt::Debug;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use raftmap_raft::NodeId;
use rustls::pki_types::{CertificateDer, ServerName};
use tokio::io::{AsyncWriteExt, BufReader, copy, sink};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};
use tokio_util::either::Either;

use super::grpc::Rpc;
use super::socket::explain;
use super::stream_end::CLOSE_TIMEOUT;
use super::wire::hello::{PeerRejected, Proof};
use crate::tls::config::{ALPN_PEERS, Credentials, TlsError, TlsFiles};
use crate::tls::identity::{ClusterName, Identity, Role};
use crate::tls::renewal::{PeerSettings, PeerTls, Trust};

/// An encrypted connection.
pub(super) type Tls = TlsStream<BufReader<TcpStream>>;

/// The negotiated protocol.
pub(super) enum Protocol {
    /// Frames directly over TLS.
    Frames(Tls),
    /// HTTP/2, with or without TLS.
    Http2(Either<TcpStream, Tls>),
}

impl From<Tls> for Protocol {
    fn from(tls: Tls) -> Self {
        if tls.get_ref().1.alpn_protocol() == Some(ALPN_PEERS) {
            Self::Frames(tls)
        } else {
            Self::Http2(Either::Right(tls))
        }
    }
}

/// Size of reads from a socket. TLS alone would read 4 KiB at a time.
const SOCKET_READ_BYTES: usize = 64 << 10;

/// The security of connections between servers.
#[derive(Clone, Debug)]
pub struct Security(Mode);

#[derive(Clone, Debug)]
enum Mode {
    Tls { holders: Holders, tls: PeerTls },
    Plaintext,
}

/// Which certificates of the CA belong to servers.
#[derive(Clone, Debug)]
enum Holders {
    /// Those that name this cluster and a server ID.
    OfCluster(ClusterName),
    /// Those that pass a check.
    Checked(Arc<dyn PeerCheck>),
}

impl Holders {
    fn proof(&self, chain: Option<&[CertificateDer<'_>]>) -> Result<Proof, PeerRejected> {
        match self {
            Self::OfCluster(cluster) => Proof::of_peer(chain, cluster),
            Self::Checked(_) => Ok(Proof::Unnamed),
        }
    }
}

/// Decides whether a certificate that the handshake has verified belongs to a server.
pub trait PeerCheck: Debug + Send + Sync {
    /// Checks the certificate of a connection from `source`, whose server has its peer port at `host`. The error is the
    /// reason to refuse it.
    fn check<'a>(
        &'a self,
        certificate: &'a CertificateDer<'a>,
        source: IpAddr,
        host: &'a str,
    ) -> BoxFuture<'a, Result<(), String>>;
}

/// The host of `host:port`, without the brackets of an IPv6 address.
pub(super) fn host_of(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host).trim_start_matches('[').trim_end_matches(']')
}

/// Why credentials cannot be used between servers.
#[derive(Debug, thiserror::Error)]
pub enum SecurityError {
    /// The credentials are invalid.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The certificate belongs to another server or role.
    #[error("the certificate belongs to {role}, but this is node/{node}")]
    NotOurs {
        /// The holder of the certificate.
        role: Role,
        /// This server.
        node: NodeId,
    },
}

impl Security {
    /// TLS with the credentials of server `node`. Peers must present certificates of the same cluster.
    ///
    /// # Errors
    /// Fails if the credentials are invalid, or do not belong to `node`.
    pub fn tls(credentials: &Credentials, node: NodeId) -> Result<Self, SecurityError> {
        let cluster = cluster_of(credentials.identity()?, node)?;
        Ok(Self(Mode::Tls { holders: Holders::OfCluster(cluster), tls: PeerTls::fixed(credentials)? }))
    }

    /// Like [`Self::tls`], but reads the credentials from `files` and reloads them when they change. Needs a tokio
    /// runtime.
    ///
    /// # Errors
    /// Fails if the current files are invalid, or do not belong to `node`.
    pub fn tls_of_files(files: &TlsFiles, node: NodeId) -> Result<Self, SecurityError> {
        let cluster = cluster_of(Credentials::load(files)?.identity()?, node)?;
        Ok(Self(Mode::Tls { holders: Holders::OfCluster(cluster), tls: PeerTls::of_files(files)? }))
    }

    /// TLS with certificates that name no server. Needs a tokio runtime.
    pub fn checked(settings: watch::Receiver<PeerSettings>, check: Arc<dyn PeerCheck>) -> Self {
        Self(Mode::Tls { holders: Holders::Checked(check), tls: PeerTls::reloaded(settings) })
    }

    /// Checks an accepted connection from `source`, once it is known which peer address its server has.
    pub(super) async fn check_holder(
        &self,
        trust: &Trust,
        source: IpAddr,
        address: &str,
    ) -> Result<(), String> {
        match (&self.0, trust.certificate()) {
            (Mode::Tls { holders: Holders::Checked(check), .. }, Some(certificate)) => {
                check.check(certificate, source, host_of(address)).await
            }
            _ => Ok(()),
        }
    }

    /// No encryption and no authentication: anyone who reaches the port can act as a server. For tests and benchmarks
    /// on one machine. The caller should log a warning.
    pub fn insecure() -> Self {
        Self(Mode::Plaintext)
    }

    /// The scheme of URIs.
    pub(super) fn scheme(&self) -> &'static str {
        match self.0 {
            Mode::Tls { .. } => "https",
            Mode::Plaintext => "http",
        }
    }

    /// A likely reason why a connection broke before the first frame.
    pub(super) fn hint(&self) -> &'static str {
        match self.0 {
            Mode::Tls { .. } => "",
            Mode::Plaintext => {
                " (this server has an http:// peer URL or runs with --insecure; does the other one use TLS?)"
            }
        }
    }

    /// How long the certificates remain valid, if there are any with an expiry time.
    pub(super) fn certificates_left(&self) -> Option<Duration> {
        match &self.0 {
            Mode::Tls { tls, .. } => tls.left(),
            Mode::Plaintext => None,
        }
    }

    /// Secures an accepted connection.
    pub(super) async fn accept(&self, socket: TcpStream) -> Result<Secured, String> {
        let Mode::Tls { holders, tls } = &self.0 else { return Ok(Secured::plaintext(socket)) };
        let (settings, changes) = tls.for_new_connection();
        let socket = BufReader::with_capacity(SOCKET_READ_BYTES, socket);
        match TlsAcceptor::from(settings.listener.config).accept(socket).into_fallible().await {
            Ok(stream) => {
                let chain = stream.get_ref().1.peer_certificates();
                let (proof, trust) = (holders.proof(chain), changes.trust(chain));
                Ok(Secured { protocol: Tls::from(stream).into(), proof, trust })
            }
            Err((error, socket)) => {
                linger(socket.into_inner(), CLOSE_TIMEOUT).await;
                Err(explain(&error))
            }
        }
    }

    /// Secures an outgoing connection to `host`.
    pub(super) async fn connect(&self, socket: TcpStream, host: &str, rpc: Rpc) -> Result<Secured, String> {
        let Mode::Tls { holders, tls } = &self.0 else { return Ok(Secured::plaintext(socket)) };
        let (settings, changes) = tls.for_new_connection();
        let mut dialler = settings.dialler;
        if rpc == Rpc::Stream {
            // Calls for snapshots use HTTP/2.
            Arc::make_mut(&mut dialler).alpn_protocols.insert(0, ALPN_PEERS.to_vec());
        }
        let name = ServerName::try_from(host.to_owned()).map_err(|error| format!("{host:?}: {error}"))?;
        let socket = BufReader::with_capacity(SOCKET_READ_BYTES, socket);
        let connected = TlsConnector::from(dialler).connect(name, socket).await;
        let stream = connected.map_err(|error| explain(&error))?;
        let chain = stream.get_ref().1.peer_certificates();
        let (proof, trust) = (holders.proof(chain), changes.trust(chain));
        Ok(Secured { protocol: Tls::from(stream).into(), proof, trust })
    }
}

/// Returns the cluster of a certificate, which must belong to server `node`.
fn cluster_of(identity: Identity, node: NodeId) -> Result<ClusterName, SecurityError> {
    if identity.role == Role::Node(node) {
        Ok(identity.cluster)
    } else {
        Err(SecurityError::NotOurs { role: identity.role, node })
    }
}

/// A secured connection.
pub(super) struct Secured {
    pub(super) protocol: Protocol,
    /// The authentication of the other end. A failure is returned here rather than as an error, so that the other end
    /// can receive the reason.
    pub(super) proof: Result<Proof, PeerRejected>,
    /// Notifies when the certificate is no longer trusted.
    pub(super) trust: Trust,
}

impl Secured {
    fn plaintext(socket: TcpStream) -> Self {
        Self {
            protocol: Protocol::Http2(Either::Left(socket)),
            proof: Ok(Proof::Unnamed),
            trust: Trust::without_certificate(),
        }
    }
}

/// Closes a connection so that the other end can still read the last data, which is the TLS alert. Closing a socket
/// with unread data resets the connection; the other end's next write would then fail before it reads the alert.
async fn linger(mut socket: TcpStream, within: Duration) {
    let _ = timeout(within, async {
        socket.shutdown().await?;
        copy(&mut socket, &mut sink()).await
    })
    .await;
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn the_other_end_can_keep_writing_and_read_the_last_data() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut dialed = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (mut accepted, _) = listener.accept().await.unwrap();
        dialed.write_all(&[1; 10_000]).await.unwrap();
        accepted.readable().await.unwrap();
        accepted.write_all(b"alert").await.unwrap();
        let closing = tokio::spawn(linger(accepted, Duration::from_secs(60)));
        for _ in 0..100 {
            dialed.write_all(&[2; 10_000]).await.unwrap();
            tokio::task::yield_now().await;
        }
        let mut received = Vec::new();
        dialed.read_to_end(&mut received).await.unwrap();
        assert_eq!(received, b"alert");
        drop(dialed);
        closing.await.unwrap();
    }
}
