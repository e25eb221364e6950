//! Replaces certificates while a server runs, and closes connections whose certificate is no longer trusted.
//!
//! New connections use the current certificates and CAs. When these change, existing connections are checked again. If
//! the other end's certificate would now be rejected, because its CA was removed or it has expired, the connection is
//! closed. A CA can thus be replaced without downtime: first trust both, then issue certificates from the new one, then
//! remove the old one.

use std::fmt;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use raftmap_client::explain_certificate_dates;
use rustls::ClientConfig;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

use super::config::{ALPN_H2, ALPN_PEERS, ClientAuth, Credentials, TlsError, TlsFiles};
use super::expiry::{self, Expiry};
use super::identity::Identity;
use crate::renewed;

pub use super::settings::ServerSettings;

/// The current TLS settings of a port.
#[derive(Clone)]
pub struct ServerTls(watch::Receiver<ServerSettings>);

/// The current TLS settings for connections between servers.
#[derive(Clone)]
pub(crate) struct PeerTls {
    settings: watch::Receiver<PeerSettings>,
    /// The task that warns of expiring certificates.
    _expiry_task: Option<Arc<AbortOnDropHandle<()>>>,
}

/// The TLS settings for connections between servers.
#[derive(Clone)]
pub struct PeerSettings {
    pub(crate) listener: ServerSettings,
    pub(crate) dialler: Arc<ClientConfig>,
    pub(super) expiry: Expiry,
}

impl Credentials {
    /// The settings of the client port: HTTP/2 and HTTP/1.1, with or without client certificates.
    ///
    /// # Errors
    /// Fails if the certificate does not match the key.
    pub fn for_client_port(&self, client_auth: ClientAuth) -> Result<ServerTls, TlsError> {
        Ok(ServerTls(watch::channel(self.client_port_settings(client_auth)?).1))
    }
}

impl ServerTls {
    /// Settings that the caller reloads.
    #[doc(hidden)]
    pub fn reloaded(settings: watch::Receiver<ServerSettings>) -> Self {
        Self(settings)
    }

    /// The settings of the client port. They are reloaded when `files` change. Needs a tokio runtime.
    ///
    /// # Errors
    /// Fails if the current files cannot be used.
    pub fn for_client_port(files: &TlsFiles, client_auth: ClientAuth) -> Result<Self, TlsError> {
        let make = move |credentials: &Credentials| credentials.client_port_settings(client_auth);
        Ok(Self(reload_on_change("certificates for clients", files, make)?))
    }

    /// Returns the settings for a new connection, and a receiver for later changes.
    pub(crate) fn for_new_connection(&self) -> (ServerSettings, Changes) {
        let mut changes = self.0.clone();
        let settings = changes.borrow_and_update().clone();
        (settings, Changes::Clients(changes))
    }
}

impl PeerTls {
    /// Settings that are never reloaded.
    pub(crate) fn fixed(credentials: &Credentials) -> Result<Self, TlsError> {
        Ok(Self { settings: watch::channel(PeerSettings::of(credentials)?).1, _expiry_task: None })
    }

    /// Settings that are reloaded when `files` change. Needs a tokio runtime.
    pub(crate) fn of_files(files: &TlsFiles) -> Result<Self, TlsError> {
        reload_on_change("certificates between servers", files, PeerSettings::of).map(Self::reloaded)
    }

    /// Settings that the caller reloads. Needs a tokio runtime.
    pub(crate) fn reloaded(settings: watch::Receiver<PeerSettings>) -> Self {
        let report = expiry::report(settings.clone(), |settings| settings.expiry);
        let expiry_task = AbortOnDropHandle::new(tokio::spawn(report));
        Self { settings, _expiry_task: Some(Arc::new(expiry_task)) }
    }

    /// Returns the settings for a new connection, and a receiver for later changes. They apply in both directions,
    /// since each server uses the same certificate to accept and to dial.
    pub(crate) fn for_new_connection(&self) -> (PeerSettings, Changes) {
        let mut changes = self.settings.clone();
        let settings = changes.borrow_and_update().clone();
        (settings, Changes::Servers(changes))
    }

    /// How long the certificates remain valid, if they expire.
    pub(crate) fn left(&self) -> Option<Duration> {
        self.settings.borrow().expiry.left()
    }
}

impl fmt::Debug for PeerTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PeerTls")
    }
}

impl PeerSettings {
    /// Completes settings with the protocols of the peer port. `server` and `ca` say when the certificates expire, in
    /// seconds since 1970.
    pub fn new(
        mut listener: ServerSettings,
        mut dialler: ClientConfig,
        server: Option<u64>,
        ca: Option<u64>,
    ) -> Self {
        Arc::make_mut(&mut listener.config).alpn_protocols = vec![ALPN_PEERS.to_vec(), ALPN_H2.to_vec()];
        dialler.alpn_protocols = vec![ALPN_H2.to_vec()];
        Self { listener, dialler: Arc::new(dialler), expiry: Expiry { server, ca } }
    }

    fn of(credentials: &Credentials) -> Result<Self, TlsError> {
        Ok(Self {
            listener: credentials.peer_listener()?,
            dialler: credentials.dialler()?,
            expiry: credentials.expiry()?,
        })
    }
}

/// Returns the result of `make` for the credentials in `files`, and updates it when they change. New certificates must
/// have the same identity.
fn reload_on_change<T: Send + Sync + 'static>(
    what: &'static str,
    files: &TlsFiles,
    make: impl Fn(&Credentials) -> Result<T, TlsError> + Send + 'static,
) -> Result<watch::Receiver<T>, TlsError> {
    let was = Credentials::load(files)?.identity()?;
    let (paths, files) = (files.paths(), files.clone());
    let load = move || {
        let credentials = Credentials::load(&files)?;
        credentials.check()?;
        let is = credentials.identity()?;
        if is != was {
            return Err(TlsError::OtherIdentity { is: Box::new(is), was: Box::new(was.clone()) });
        }
        make(&credentials)
    };
    renewed::of_files(what, paths, load)
}

/// Receives changes of the settings after a connection was made.
pub(crate) enum Changes {
    Clients(watch::Receiver<ServerSettings>),
    Servers(watch::Receiver<PeerSettings>),
}

/// Checks whether the certificate of the other end is still trusted.
pub(crate) struct Trust(Option<(Vec<CertificateDer<'static>>, Changes)>);

impl Changes {
    /// Checks `chain`, which the other end presented in the handshake, after each change.
    pub(crate) fn trust(self, chain: Option<&[CertificateDer<'_>]>) -> Trust {
        let owned = |chain: &[CertificateDer<'_>]| chain.iter().map(|der| der.clone().into_owned()).collect();
        Trust(chain.map(|chain| (owned(chain), self)))
    }

    /// Waits for the next change, and returns its verifier. `None`: no further changes are possible.
    async fn next(&mut self) -> Option<Arc<dyn ClientCertVerifier>> {
        match self {
            Self::Clients(receiver) => {
                receiver.changed().await.ok()?;
                Some(Arc::clone(&receiver.borrow_and_update().verifier))
            }
            Self::Servers(receiver) => {
                receiver.changed().await.ok()?;
                Some(Arc::clone(&receiver.borrow_and_update().listener.verifier))
            }
        }
    }
}

impl Trust {
    /// For connections without a certificate, which cannot lose their trust.
    pub(crate) fn without_certificate() -> Self {
        Self(None)
    }

    /// The certificate of the other end, if it has presented one.
    pub(crate) fn certificate(&self) -> Option<&CertificateDer<'static>> {
        self.0.as_ref()?.0.first()
    }

    /// Waits until the certificate is no longer trusted, and returns the reason.
    pub(crate) async fn lost(&mut self) -> String {
        let Some((chain, changes)) = &mut self.0 else { return pending().await };
        let Some((leaf, others)) = chain.split_first() else { return pending().await };
        loop {
            let Some(verifier) = changes.next().await else { return pending().await };
            if verifier.offer_client_auth()
                && let Err(error) = verifier.verify_client_cert(leaf, others, UnixTime::now())
            {
                let whose = Identity::of_certificate(leaf)
                    .map_or_else(|_| String::new(), |it| format!(" of {}", it.role));
                let error = error.to_string();
                let reason = explain_certificate_dates(&error, "the", "this server's").unwrap_or(error);
                return format!("the certificate{whose} is no longer trusted: {reason}");
            }
        }
    }
}

impl fmt::Debug for Trust {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Trust")
    }
}
