//! The sockets between servers: their options, and a wrapper that counts received bytes and keeps the first error.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};

use rustls::{AlertDescription, CertificateError, InvalidMessage};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use super::arrivals::Arrivals;
use super::stream_end::Lost;

/// The kernel would otherwise take megabytes, which no heartbeat can overtake.
const UNSENT_BYTES_MAX: u32 = 256 << 10;

pub(super) fn configure(socket: &TcpStream) -> io::Result<()> {
    raftmap_os::sockets::limit_unsent_bytes(&socket2::SockRef::from(socket), UNSENT_BYTES_MAX);
    // Messages are already batched, so the kernel must not wait for more.
    socket.set_nodelay(true)
}

/// A socket for HTTP/2 connections. `h2` reports neither the number of received bytes nor TLS errors.
#[derive(Debug)]
pub(super) struct MeteredSocket<IO> {
    pub(super) io: IO,
    pub(super) stats: Arc<SocketStats>,
}

/// The received bytes and the first error of a socket.
#[derive(Debug, Default)]
pub(super) struct SocketStats {
    bytes: AtomicU64,
    pub(super) arrivals: Arc<Arrivals>,
    error: OnceLock<String>,
}

impl SocketStats {
    /// The number of received bytes.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Why a connection ended: the first error of the socket, else the error of HTTP/2.
    pub(super) fn lost(&self, error: &h2::Error) -> Lost {
        Lost::Broken(self.error.get().cloned().unwrap_or_else(|| error.to_string()))
    }

    fn keep_error<T>(&self, result: io::Result<T>) -> io::Result<T> {
        result.inspect_err(|error| {
            self.error.get_or_init(|| explain(error));
        })
    }
}

impl<IO: AsyncRead + Unpin> AsyncRead for MeteredSocket<IO> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let result = ready!(Pin::new(&mut self.io).poll_read(context, buffer));
        let bytes = buffer.filled().len() - before;
        self.stats.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        self.stats.arrivals.received(bytes);
        Poll::Ready(self.stats.keep_error(result))
    }
}

impl<IO: AsyncWrite + Unpin> AsyncWrite for MeteredSocket<IO> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write_vectored(context, bytes)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(context)
    }
}

/// Describes a socket error for operators: the TLS error and its usual cause.
pub(super) fn explain(error: &io::Error) -> String {
    let tls = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
    match tls.and_then(likely_cause) {
        Some(cause) => format!("{error}: {cause}"),
        None => error.to_string(),
    }
}

fn likely_cause(error: &rustls::Error) -> Option<&'static str> {
    Some(match error {
        rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType) => {
            "the other side does not speak TLS; was it started with --insecure, or an http:// peer URL?"
        }
        rustls::Error::InvalidCertificate(
            CertificateError::UnknownIssuer | CertificateError::BadSignature,
        ) => "the other side's certificate is from another CA",
        rustls::Error::NoCertificatesPresented => "the other side presented no certificate",
        rustls::Error::AlertReceived(
            AlertDescription::UnknownCA | AlertDescription::BadCertificate | AlertDescription::DecryptError,
        ) => "the other side does not trust this server's certificate; are both from the same CA?",
        rustls::Error::AlertReceived(AlertDescription::CertificateRequired) => {
            "the other side requires a certificate"
        }
        rustls::Error::AlertReceived(AlertDescription::CertificateExpired) => {
            "the other side says that this server's certificate has expired"
        }
        _ => return None,
    })
}
