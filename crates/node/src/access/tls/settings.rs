//! The TLS settings of a port.

use std::sync::Arc;

use rustls::ServerConfig;
use rustls::server::danger::ClientCertVerifier;

/// TLS settings of a port.
#[derive(Clone)]
pub struct ServerSettings {
    /// The settings for handshakes.
    pub config: Arc<ServerConfig>,
    pub(super) verifier: Arc<dyn ClientCertVerifier>,
    /// Whether all calls on connections without a certificate are refused.
    pub(crate) requires_certificate: bool,
}

impl ServerSettings {
    /// `verifier` is that of `config`. It checks the certificates of open connections again after a reload.
    pub fn new(config: ServerConfig, verifier: Arc<dyn ClientCertVerifier>) -> Self {
        Self { config: Arc::new(config), verifier, requires_certificate: false }
    }
}
