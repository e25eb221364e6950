//! Certificates and tokens: how the client and the servers authenticate each other.

use std::io;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use hyper::header::AUTHORIZATION;
use hyper::http::{HeaderMap, HeaderValue};
use rustls::RootCertStore;
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use crate::error::SetupError;

/// Certificates and credentials, all in PEM except the token.
#[derive(Clone)]
pub struct Tls {
    /// The CA certificates that have signed the servers' certificates. A server's certificate must contain the host
    /// name or address of its endpoint.
    pub ca: Vec<u8>,
    /// The client's certificate and key. `None` if it authenticates with a token, or if the servers require neither.
    pub identity: Option<Identity>,
    /// The client's token, as printed by `raftmap token`, for servers started with `--users`. It is only sent over TLS.
    pub token: Option<String>,
}

/// A client certificate and its private key, in PEM.
#[derive(Clone)]
pub struct Identity {
    /// The certificate chain, with the client's own certificate first.
    pub certificate: Vec<u8>,
    /// The private key, unencrypted.
    pub key: Vec<u8>,
}

impl Tls {
    /// Authenticates with a certificate. The arguments are the contents of `ca.pem`, `client.pem` and `client.key`, as
    /// written by `raftmap certs`.
    pub fn new(ca: impl Into<Vec<u8>>, certificate: impl Into<Vec<u8>>, key: impl Into<Vec<u8>>) -> Self {
        let identity = Identity { certificate: certificate.into(), key: key.into() };
        Self { ca: ca.into(), identity: Some(identity), token: None }
    }

    /// Authenticates with a token. The arguments are the contents of `ca.pem`, and a token from `raftmap token`.
    pub fn with_token(ca: impl Into<Vec<u8>>, token: impl Into<String>) -> Self {
        Self { ca: ca.into(), identity: None, token: Some(token.into()) }
    }

    fn credentials(&self) -> Result<Credentials, SetupError> {
        let (tls, headers) = (Arc::new(self.client_config()?), self.headers()?);
        Ok(Credentials { tls, headers, source: self.clone(), is_renewed: false })
    }

    fn is_same(&self, other: &Self) -> bool {
        let [identity, other_identity] =
            [self, other].map(|tls| tls.identity.as_ref().map(|it| (&it.certificate, &it.key)));
        self.ca == other.ca && identity == other_identity && self.token == other.token
    }

    fn headers(&self) -> Result<HeaderMap, SetupError> {
        let mut headers = HeaderMap::new();
        if let Some(token) = &self.token {
            // The token is a secret, so the error must not quote it.
            let mut value = HeaderValue::try_from(format!("Bearer {}", token.trim()))
                .map_err(|_| SetupError::Tls("the token has invalid characters".to_owned()))?;
            // Keeps the token out of logs and of HTTP/2's header table.
            value.set_sensitive(true);
            headers.insert(AUTHORIZATION, value);
        }
        Ok(headers)
    }

    /// TLS 1.3 and HTTP/2 only: every server supports them.
    fn client_config(&self) -> Result<rustls::ClientConfig, SetupError> {
        let tls = |e: rustls::Error| SetupError::Tls(e.to_string());
        let mut roots = RootCertStore::empty();
        for certificate in certificates(&self.ca, "the CA")? {
            roots.add(certificate).map_err(tls)?;
        }
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let builder = rustls::ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(tls)?
            .with_root_certificates(roots);
        let mut config = match &self.identity {
            None => builder.with_no_client_auth(),
            Some(identity) => {
                let chain = certificates(&identity.certificate, "the client's certificate")?;
                let key =
                    PrivateKeyDer::from_pem_slice(&with_line_breaks(&identity.key)).map_err(|error| {
                        let reason = match error {
                            pem::Error::NoItemsFound => "no unencrypted private key in the PEM".to_owned(),
                            error => error.to_string(),
                        };
                        SetupError::Tls(format!("the client's key: {reason}"))
                    })?;
                builder.with_client_auth_cert(chain, key).map_err(tls)?
            }
        };
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(config)
    }
}

fn certificates(pem: &[u8], owner: &str) -> Result<Vec<CertificateDer<'static>>, SetupError> {
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&with_line_breaks(pem)).collect();
    match found {
        Ok(found) if found.is_empty() => Err(SetupError::Tls(format!("{owner}: no certificate in the PEM"))),
        Ok(found) => Ok(found),
        Err(e) => Err(SetupError::Tls(format!("{owner}: {e}"))),
    }
}

/// Puts each PEM delimiter at the start of a line. Otherwise the parser skips the section, as it would after a
/// byte-order mark, or where files were joined without a line break between them.
fn with_line_breaks(pem: &[u8]) -> Vec<u8> {
    let mut lines = Vec::with_capacity(pem.len());
    for (at, byte) in pem.iter().enumerate() {
        let rest = &pem[at..];
        if rest.starts_with(b"-----BEGIN ") || rest.starts_with(b"-----END ") {
            lines.push(b'\n');
        }
        lines.push(*byte);
    }
    lines
}

/// How connections to the servers are secured.
#[derive(Clone)]
pub enum Security {
    /// TLS 1.3.
    Tls(Tls),
    /// No encryption and no authentication. For tests, and for servers started with `--insecure`.
    Insecure,
}

impl From<Tls> for Security {
    fn from(tls: Tls) -> Self {
        Self::Tls(tls)
    }
}

impl Security {
    /// The prepared settings; `None` without TLS.
    pub(crate) fn credentials(&self) -> Result<Option<Arc<Credentials>>, SetupError> {
        match self {
            Self::Tls(tls) => Ok(Some(Arc::new(tls.credentials()?))),
            Self::Insecure => Ok(None),
        }
    }
}

/// The TLS settings of a connection, and the headers of its requests.
pub(crate) struct Credentials {
    pub(crate) tls: Arc<rustls::ClientConfig>,
    pub(crate) headers: HeaderMap,
    source: Tls,
    /// Whether they have replaced others.
    pub(crate) is_renewed: bool,
}

/// See [`Builder::reload_tls`](crate::Builder::reload_tls).
pub(crate) type Reload = Arc<AssertUnwindSafe<Box<dyn Fn() -> io::Result<Tls> + Send + Sync>>>;

/// The latest credentials of a client.
pub(crate) struct Secured {
    current: tokio::sync::Mutex<Arc<Credentials>>,
    reload: Option<Reload>,
}

impl Secured {
    pub(crate) fn new(first: Arc<Credentials>, reload: Option<Reload>) -> Self {
        Self { current: first.into(), reload }
    }

    /// Reads the files again. While they are missing or only half renewed, the last valid credentials stay.
    pub(crate) async fn current(&self) -> Arc<Credentials> {
        let mut current = self.current.lock().await;
        let Some(reload) = self.reload.clone() else { return Arc::clone(&current) };
        let read =
            tokio::task::spawn_blocking(move || (reload.0)()).await.map_err(io::Error::other).flatten();
        let renewed = read.and_then(|tls| {
            (!tls.is_same(&current.source)).then(|| tls.credentials()).transpose().map_err(io::Error::other)
        });
        match renewed {
            Ok(Some(renewed)) => *current = Arc::new(Credentials { is_renewed: true, ..renewed }),
            Ok(None) => {}
            Err(error) => {
                tracing::warn!("cannot reload the client's credentials, so the earlier ones stay: {error}")
            }
        }
        Arc::clone(&current)
    }
}
