//! Connections to a server without the client library.

use std::path::Path;
use std::sync::Arc;

use connectrpc::Protocol;
use connectrpc::client::{ClientConfig, Http2Connection, SharedHttp2Connection};
use raftmap_local_cluster::CLIENT;
use raftmap_node::tls::config::{Credentials, TlsFiles};
use raftmap_raft::NodeId;

use super::World;
use crate::dial::Dial;

/// The TLS files of one server or client in a folder of certificates.
pub(crate) fn files(folder: &Path, stem: &str) -> TlsFiles {
    TlsFiles {
        ca: folder.join("ca.pem"),
        certificate: folder.join(format!("{stem}.pem")),
        key: folder.join(format!("{stem}.key")),
    }
}

impl World {
    /// TLS settings with the client's certificate.
    pub(crate) fn dialler(&self) -> Arc<rustls::ClientConfig> {
        Credentials::load(&files(&self.certs_dir(), CLIENT)).unwrap().dialler().unwrap()
    }

    /// What a generated gRPC client needs to call `server`.
    pub(crate) async fn grpc(&self, server: NodeId) -> (SharedHttp2Connection, ClientConfig) {
        let address = self.client_address(server);
        let uri: http::Uri = format!("https://{address}").parse().unwrap();
        let dial = Dial::new(address.parse().unwrap(), &self.dialler());
        let connection = Http2Connection::builder().connect_with_connector(dial, uri.clone());
        (connection.await.unwrap().shared(1), ClientConfig::new(uri).with_protocol(Protocol::Grpc))
    }
}
