//! Connects the generated clients to a client port. The TLS support of `connectrpc` needs other features of rustls than
//! the server, and everything that uses rustls would have to be built again for the tests and examples.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use http::Uri;
use hyper_util::rt::TokioIo;
use raftmap_node::tls::config::ALPN_H2;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tower_service::Service;

/// Connects to one address, with HTTP/2 over TLS.
pub(crate) struct Dial {
    address: SocketAddr,
    tls: TlsConnector,
}

impl Dial {
    pub(crate) fn new(address: SocketAddr, tls: &rustls::ClientConfig) -> Self {
        let mut tls = tls.clone();
        tls.alpn_protocols = vec![ALPN_H2.to_vec()];
        Self { address, tls: TlsConnector::from(Arc::new(tls)) }
    }
}

impl Service<Uri> for Dial {
    type Response = TokioIo<TlsStream<TcpStream>>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Self::Response>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        let (address, tls) = (self.address, self.tls.clone());
        Box::pin(async move {
            let socket = TcpStream::connect(address).await?;
            socket.set_nodelay(true)?;
            let name = ServerName::IpAddress(address.ip().into());
            Ok(TokioIo::new(tls.connect(name, socket).await?))
        })
    }
}
