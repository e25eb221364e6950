//! TLS settings for all connections: TLS 1.3 with aws-lc-rs, mutual authentication, no resumption.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use raftmap_client::explain_certificate_dates;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::{ClientConfig, RootCertStore, ServerConfig};

use super::clients::LoggingVerifier;
use super::expiry::Expiry;
use super::identity::{Identity, IdentityError};
use super::settings::ServerSettings;

/// The ALPN name of HTTP/2 (RFC 9113, section 3.1).
pub const ALPN_H2: &[u8] = b"h2";

/// The ALPN name of HTTP/1.1 (RFC 7301, section 6).
pub const ALPN_HTTP1: &[u8] = b"http/1.1";

/// The ALPN name of the peer protocol directly over TLS, without HTTP/2.
pub(crate) const ALPN_PEERS: &[u8] = b"raftmap-peers/1";

/// The cryptographic provider for all connections. Settings name it explicitly, so that they do not depend on the
/// default of the process.
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::aws_lc_rs::default_provider())
}

/// The PEM files of a server or client.
#[derive(Clone, Debug)]
pub struct TlsFiles {
    /// The trusted CA certificates. There are several while a CA is being replaced.
    pub ca: PathBuf,
    /// The holder's certificate, with its chain if it has one.
    pub certificate: PathBuf,
    /// The holder's private key.
    pub key: PathBuf,
}

/// Whether the client port requests certificates from clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClientAuth {
    /// Clients need a certificate of the cluster's CA.
    #[default]
    Required,
    /// Clients can present a certificate, or authenticate by a token.
    Optional,
    /// Certificates are not requested.
    None,
}

/// The certificate and key of a server or client, and the CAs that it trusts.
pub struct Credentials {
    roots: Arc<RootCertStore>,
    authorities: Vec<CertificateDer<'static>>,
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
}

/// Why credentials cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file cannot be read, or does not contain the required PEM.
    #[error("{}: {}", .path.display(), describe(.error))]
    File {
        /// The file.
        path: PathBuf,
        /// The cause.
        error: pem::Error,
    },
    /// A CA certificate is invalid.
    #[error("{}: not a valid CA certificate: {error}", .path.display())]
    Authority {
        /// The file.
        path: PathBuf,
        /// The error of the TLS library.
        error: rustls::Error,
    },
    /// The holder's certificate does not match its key, or is invalid otherwise.
    #[error("the certificate and key cannot be used: {0}")]
    Unusable(#[from] rustls::Error),
    /// Others that trust the same CAs would reject the holder's certificate.
    #[error("{}", untrusted(.0))]
    Untrusted(rustls::Error),
    /// The verification of client certificates cannot be set up.
    #[error("cannot verify client certificates: {0}")]
    Verifier(#[from] rustls::server::VerifierBuilderError),
    /// The holder's certificate contains no identity.
    #[error("this server's certificate cannot be used: {0}")]
    Identity(#[from] IdentityError),
    /// A renewed certificate has another identity than the previous one.
    #[error(
        "the new certificate belongs to {is}, and the previous one to {was}: restart the server to change \
         its identity"
    )]
    OtherIdentity {
        /// The new identity.
        is: Box<Identity>,
        /// The previous identity.
        was: Box<Identity>,
    },
}

impl TlsFiles {
    /// The paths of all files.
    pub(super) fn paths(&self) -> Vec<PathBuf> {
        vec![self.ca.clone(), self.certificate.clone(), self.key.clone()]
    }
}

impl Credentials {
    /// Reads `files`.
    ///
    /// # Errors
    /// Fails if a file cannot be read, or does not contain the required PEM.
    pub fn load(files: &TlsFiles) -> Result<Self, TlsError> {
        let mut roots = RootCertStore::empty();
        let authorities = certificates(&files.ca)?;
        for certificate in authorities.iter().cloned() {
            roots.add(certificate).map_err(|error| TlsError::Authority { path: files.ca.clone(), error })?;
        }
        let key = private_key(&files.key)?;
        Ok(Self { roots: Arc::new(roots), authorities, chain: certificates(&files.certificate)?, key })
    }

    /// The identity in the holder's certificate.
    ///
    /// # Errors
    /// Fails if there is none, or more than one.
    pub fn identity(&self) -> Result<Identity, TlsError> {
        let leaf = self.chain.first().ok_or(IdentityError::NoCertificate)?;
        Ok(Identity::of_certificate(leaf)?)
    }

    /// Checks that others which trust the same CAs would accept the holder's certificate: that one of them signed it,
    /// and that it is valid now.
    ///
    /// # Errors
    /// Fails if they would reject it.
    pub fn check(&self) -> Result<(), TlsError> {
        let verifier = self.verifier()?;
        let (leaf, others) = self.chain.split_first().ok_or(IdentityError::NoCertificate)?;
        let verified = verifier.verify_client_cert(leaf, others, UnixTime::now());
        verified.map(drop).map_err(TlsError::Untrusted)
    }

    /// The expiry of the certificates.
    pub(super) fn expiry(&self) -> Result<Expiry, TlsError> {
        Ok(Expiry::of(&*self.verifier()?, &self.chain, &self.authorities))
    }

    fn verifier(&self) -> Result<Arc<dyn ClientCertVerifier>, TlsError> {
        Ok(WebPkiClientVerifier::builder_with_provider(Arc::clone(&self.roots), provider()).build()?)
    }

    /// The settings of the client port: HTTP/2 and HTTP/1.1, with or without client certificates.
    pub(super) fn client_port_settings(&self, client_auth: ClientAuth) -> Result<ServerSettings, TlsError> {
        // The handshake accepts a client without a certificate, and the connection is refused later. Otherwise, a
        // browser could not show the reason.
        let requires_certificate = client_auth == ClientAuth::Required;
        let client_auth = if requires_certificate { ClientAuth::Optional } else { client_auth };
        let settings = self.server(client_auth, &[ALPN_H2, ALPN_HTTP1])?;
        Ok(ServerSettings { requires_certificate, ..settings })
    }

    /// The settings of the peer port, with or without HTTP/2. It requires a certificate of the CA. Whether it belongs
    /// to a server of this cluster is checked after the handshake by [`Identity::of_peer`], which can return a reason.
    ///
    /// # Errors
    /// Fails if the certificate does not match the key.
    pub fn peer_listener(&self) -> Result<ServerSettings, TlsError> {
        self.server(ClientAuth::Required, &[ALPN_PEERS, ALPN_H2])
    }

    /// The settings for connecting to a server by HTTP/2.
    ///
    /// # Errors
    /// Fails if the certificate does not match the key.
    pub fn dialler(&self) -> Result<Arc<ClientConfig>, TlsError> {
        let mut config = ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .with_root_certificates(Arc::clone(&self.roots))
            .with_client_auth_cert(self.chain.clone(), self.key.clone_key())?;
        config.alpn_protocols = vec![ALPN_H2.to_vec()];
        config.resumption = rustls::client::Resumption::disabled();
        Ok(Arc::new(config))
    }

    fn server(&self, client_auth: ClientAuth, alpn: &[&[u8]]) -> Result<ServerSettings, TlsError> {
        let builder = WebPkiClientVerifier::builder_with_provider(Arc::clone(&self.roots), provider());
        let verifier = match client_auth {
            ClientAuth::Required => builder.build()?,
            ClientAuth::Optional => builder.allow_unauthenticated().build()?,
            ClientAuth::None => WebPkiClientVerifier::no_client_auth(),
        };
        // The peer port logs rejected certificates itself.
        let handshake_verifier: Arc<dyn ClientCertVerifier> = match client_auth {
            ClientAuth::Optional => LoggingVerifier::new(Arc::clone(&verifier)),
            ClientAuth::Required | ClientAuth::None => Arc::clone(&verifier),
        };
        let mut config = ServerConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .with_client_cert_verifier(handshake_verifier)
            .with_single_cert(self.chain.clone(), self.key.clone_key())?;
        config.alpn_protocols = alpn.iter().map(|name| name.to_vec()).collect();
        // A resumed session would accept a certificate that has expired, or whose CA was removed, in the meantime.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Ok(ServerSettings { config: Arc::new(config), verifier, requires_certificate: false })
    }
}

fn untrusted(error: &rustls::Error) -> String {
    explain_certificate_dates(&error.to_string(), "the", "this machine's")
        .unwrap_or_else(|| format!("the certificate was not issued by a CA in ca.pem: {error}"))
}

/// Describes an error in a PEM file. Often, the file has another format.
fn describe(error: &pem::Error) -> String {
    match error {
        pem::Error::NoItemsFound => {
            "no certificate or unencrypted private key in PEM format found; convert DER \
                                     files and decrypt keys first, for example with openssl"
                .to_owned()
        }
        error => error.to_string(),
    }
}

/// Reads all certificates in a file, at least one.
///
/// # Errors
/// Fails if the file cannot be read, or has none.
pub fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let found = fs::read(path).map_err(pem::Error::Io).and_then(|text| certificates_in(&text));
    found.map_err(|error| TlsError::File { path: path.to_owned(), error })
}

/// Reads the first private key in a file.
///
/// # Errors
/// Fails if the file cannot be read, or has none.
pub fn private_key(path: &Path) -> Result<PrivateKeyDer<'static>, TlsError> {
    let text = fs::read(path).map_err(pem::Error::Io);
    let key = text.and_then(|text| PrivateKeyDer::from_pem_slice(&separate_pem_sections(&text)));
    key.map_err(|error| TlsError::File { path: path.to_owned(), error })
}

/// Like [`certificates`], for the text of a file.
pub(super) fn certificates_in(text: &[u8]) -> Result<Vec<CertificateDer<'static>>, pem::Error> {
    let found: Vec<_> =
        CertificateDer::pem_slice_iter(&separate_pem_sections(text)).collect::<Result<_, _>>()?;
    if found.is_empty() { Err(pem::Error::NoItemsFound) } else { Ok(found) }
}

/// Starts each PEM section on a new line. In concatenated files, the newline between two sections may be missing, or a
/// byte-order mark may precede the second one. The parser would skip it then.
fn separate_pem_sections(text: &[u8]) -> Vec<u8> {
    let mut lines: Vec<u8> = Vec::with_capacity(text.len() + 1);
    for (at, byte) in text.iter().enumerate() {
        if text[at..].starts_with(b"-----BEGIN ") && !matches!(lines.last(), None | Some(b'\n')) {
            lines.push(b'\n');
        }
        lines.push(*byte);
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::super::certs::Authority;
    use super::*;

    #[test]
    fn all_certificates_in_a_concatenated_file_are_read() {
        let [one, two] = [(), ()].map(|()| Authority::generate("demo".parse().unwrap()).unwrap());
        let (first, second) = (one.pem.trim_end(), two.pem.trim_end());
        let both = certificates_in(format!("{first}\n{second}\n").as_bytes()).unwrap();
        assert_eq!(both.len(), 2);
        for text in [
            format!("{first}{second}"),
            format!("\u{feff}{first}\r\n\u{feff}{second}"),
            format!("the old CA:\n{first}\n\nthe new one: {second}\n"),
        ] {
            assert_eq!(certificates_in(text.as_bytes()).unwrap(), both, "{text}");
        }
        let error = certificates_in(b"nothing").unwrap_err();
        assert!(describe(&error).contains("no certificate"), "{}", describe(&error));
    }
}
