//! The ports of one server.

use std::fmt::Display;
use std::sync::Arc;

use raftmap_local_cluster::LocalCluster;
use raftmap_node::tls::config::{Credentials, TlsFiles};
use raftmap_raft::NodeId;
use rustls::pki_types::ServerName;
use serde::Serialize;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

/// The arguments with which a server opens all ports.
pub const ALL_PORTS: [&str; 4] = ["--etcd-listen", "127.0.0.1:0", "--redis-listen", "127.0.0.1:0"];

/// An error is the text that the client saw.
pub type Outcome<T> = Result<T, String>;

pub(crate) fn text(error: impl Display) -> String {
    error.to_string()
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Port {
    Client,
    Etcd,
    Redis,
}

pub trait Socket: AsyncRead + AsyncWrite + Unpin + Send + Sync {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send + Sync> Socket for S {}

/// One port of a server.
#[derive(Clone)]
pub struct Target {
    pub port: Port,
    address: String,
    tls: Option<Arc<rustls::ClientConfig>>,
}

impl Target {
    /// A port with TLS. The server's certificate must name 127.0.0.1.
    pub(crate) fn with_tls(port: Port, address: String, tls: Arc<rustls::ClientConfig>) -> Self {
        Self { port, address, tls: Some(tls) }
    }

    /// The ports of a running server that was started with [`ALL_PORTS`].
    ///
    /// # Errors
    /// Fails if the files of the cluster cannot be read.
    pub fn all(cluster: &LocalCluster, id: NodeId) -> Outcome<[Self; 3]> {
        let file = |name| cluster.certs_dir().join(name);
        let files = TlsFiles { ca: file("ca.pem"), certificate: file("client.pem"), key: file("client.key") };
        let tls = Credentials::load(&files).map_err(text)?.dialler().map_err(text)?;
        let ready = std::fs::read(cluster.plan().folder.join(format!("server-{id}/ready"))).map_err(text)?;
        let ready: serde_json::Value = serde_json::from_slice(&ready).map_err(text)?;
        let target = |port, name: &str, tls| {
            let address = ready[name].as_str().ok_or(format!("server {id} has no {name} port"))?.to_owned();
            Ok::<_, String>(Self { port, address, tls })
        };
        Ok([
            target(Port::Client, "client", Some(tls))?,
            target(Port::Etcd, "etcd", None)?,
            target(Port::Redis, "redis", None)?,
        ])
    }

    /// # Errors
    /// Fails if there is no connection.
    pub async fn dial(&self) -> Outcome<Box<dyn Socket>> {
        let socket = TcpStream::connect(&self.address).await.map_err(text)?;
        socket.set_nodelay(true).map_err(text)?;
        let Some(tls) = &self.tls else { return Ok(Box::new(socket)) };
        let name = ServerName::try_from("127.0.0.1").map_err(text)?;
        Ok(Box::new(TlsConnector::from(Arc::clone(tls)).connect(name, socket).await.map_err(text)?))
    }
}
