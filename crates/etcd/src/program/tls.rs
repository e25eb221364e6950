//! TLS with etcd's flags. The files are loaded again when they change.

use std::fs;
use std::io::Write;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use raftmap_node::tls::config::{ALPN_H2, ALPN_HTTP1, certificates, private_key, provider};
use raftmap_node::tls::renewal::{PeerSettings, ServerSettings, ServerTls};
use raftmap_node::{front, peers, renewed};
use rustls::client::WebPkiServerVerifier;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, RootCertStore, ServerConfig, SupportedProtocolVersion};

use super::given::Given;
use super::lenient::{Lenient, may_sign};
use super::listen::Listen;
use super::verify::{Allowed, OfMember, Restricted, revoked_serials};
use crate::certificate;
use crate::url::Url;

/// Where systems keep the CAs that they trust.
const SYSTEM_BUNDLES: [&str; 3] =
    ["/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt", "/etc/ssl/cert.pem"];

#[derive(Debug)]
pub(super) struct TlsSettings {
    /// `None`: no URL of that kind has TLS.
    client: Option<Port>,
    peer: Option<Port>,
    /// What a server presents to those that it connects to, if that differs.
    dialler: Option<Pair>,
    checks_source: bool,
    /// For clients. Servers use TLS 1.3 among themselves.
    versions: Vec<&'static SupportedProtocolVersion>,
    provider: Arc<CryptoProvider>,
    self_signed_years: u32,
}

/// A certificate and its key.
#[derive(Clone, Debug)]
struct Pair([PathBuf; 2]);

/// The settings for clients, or for peers.
#[derive(Clone, Debug)]
struct Port {
    /// `None`: a self-signed one.
    own: Option<Pair>,
    /// With it, callers need a certificate.
    ca: Option<PathBuf>,
    /// Whether callers need a certificate although there is no CA, so that all are rejected.
    lacks_ca: bool,
    is_for_clients: bool,
    crl: Option<PathBuf>,
    allowed: Allowed,
}

impl Pair {
    fn of(given: &Given, prefix: &str) -> Result<Option<Self>, String> {
        match ["cert-file", "key-file"].map(|name| given.text(&format!("{prefix}{name}"))) {
            [Some(certificate), Some(key)] => Ok(Some(Self([certificate.into(), key.into()]))),
            [None, None] => Ok(None),
            _ => Err(format!("set both --{prefix}cert-file and --{prefix}key-file, or neither")),
        }
    }

    /// The self-signed certificate in `folder`, where etcd has it, too. It is made if it is missing or has expired.
    fn self_signed(folder: &Path, hosts: Vec<String>, years: u32) -> Result<Self, String> {
        let (pair, now) = (Self(["cert.pem", "key.pem"].map(|name| folder.join(name))), SystemTime::now());
        let expiry = certificates(&pair.0[0]).ok().and_then(|chain| certificate::expiry(&chain));
        if expiry.is_some_and(|seconds| SystemTime::UNIX_EPOCH + Duration::from_secs(seconds) > now) {
            return Ok(pair);
        }
        let make = || -> Result<(), Box<dyn std::error::Error>> {
            let mut params = rcgen::CertificateParams::new(hosts)?;
            let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
            params.not_after = (now + Duration::from_secs(u64::from(years) * 365 * 86_400)).into();
            fs::DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
            for (path, text) in
                [(&pair.0[1], key.serialize_pem()), (&pair.0[0], params.self_signed(&key)?.pem())]
            {
                let mut file =
                    fs::File::options().create(true).write(true).truncate(true).mode(0o600).open(path)?;
                file.write_all(text.as_bytes()).and_then(|()| file.sync_all())?;
            }
            Ok(())
        };
        make().map_err(|error| format!("cannot make a certificate in {}: {error}", folder.display()))?;
        Ok(pair)
    }

    fn load<T>(
        &self,
        build: impl FnOnce(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>) -> Result<T, rustls::Error>,
    ) -> Result<T, String> {
        let [certificate, key] = &self.0;
        let loaded = certificates(certificate).and_then(|chain| Ok((chain, private_key(key)?)));
        let (chain, secret) = loaded.map_err(|error| error.to_string())?;
        build(chain, secret).map_err(|error| {
            format!("{} and {} cannot be used: {error}", certificate.display(), key.display())
        })
    }
}

impl Port {
    /// `flags` are the prefix of most flags, and the names of those for the list of revoked certificates and for host
    /// names.
    fn of(
        given: &Given,
        [prefix, crl, hosts]: [&str; 3],
        names: Vec<String>,
        is_used: bool,
    ) -> Result<Option<Self>, String> {
        let path = |name: &str| given.text(name).map(PathBuf::from);
        let mut port = Self {
            lacks_ca: false,
            is_for_clients: prefix.is_empty(),
            own: if is_used { Pair::of(given, prefix)? } else { None },
            ca: path(&format!("{prefix}trusted-ca-file")),
            crl: path(crl),
            allowed: Allowed { names, hosts: given.list(hosts) },
        };
        let is_restricted = given.is_on(&format!("{prefix}client-cert-auth"))
            || port.crl.is_some()
            || !port.allowed.is_everyone();
        port.lacks_ca = is_restricted && port.ca.is_none();
        // etcd would accept the certificates of all public CAs. A member without peers could not serve anybody.
        if port.lacks_ca && is_used && !port.is_for_clients {
            return Err(format!(
                "--{prefix}client-cert-auth, --{crl} and lists of allowed names need a CA: set --{prefix}trusted-ca-file"
            ));
        }
        if is_used && port.own.is_none() && !given.is_on(&format!("{prefix}auto-tls")) {
            return Err(format!(
                "a URL with https needs --{prefix}cert-file and --{prefix}key-file, or --{prefix}auto-tls"
            ));
        }
        Ok(is_used.then_some(port))
    }

    fn files(&self, own: &Pair) -> Vec<PathBuf> {
        own.0.iter().chain(&self.ca).chain(&self.crl).cloned().collect()
    }

    fn restricted<V>(&self, inner: V) -> Result<Restricted<V>, String> {
        let revoked = self.crl.as_deref().map(revoked_serials).transpose()?.unwrap_or_default();
        Ok(Restricted { inner, revoked, allowed: self.allowed.clone() })
    }

    fn verifier(&self, provider: &Arc<CryptoProvider>) -> Result<Arc<dyn ClientCertVerifier>, String> {
        let (mut roots, trusted) = match &self.ca {
            Some(ca) => (roots(ca)?, certificates(ca).map_err(|error| error.to_string())?),
            None if self.lacks_ca => (root_of_nobody()?, Vec::new()),
            None => return Ok(WebPkiClientVerifier::no_client_auth()),
        };
        if self.is_for_clients {
            // webpki takes any root as a CA, and needs at least one.
            let signers = trusted.iter().filter(|it| certificate::parse(it).is_some_and(|it| may_sign(&it)));
            roots = RootCertStore::empty();
            if let (0, _) = roots.add_parsable_certificates(signers.cloned()) {
                roots = root_of_nobody()?;
            }
        }
        let strict = WebPkiClientVerifier::builder_with_provider(roots.into(), Arc::clone(provider)).build();
        let strict = strict.map_err(|error| error.to_string())?;
        let inner = if self.is_for_clients { Arc::new(Lenient { strict, trusted }) } else { strict };
        Ok(Arc::new(self.restricted(inner)?))
    }

    fn listener(
        &self,
        own: &Pair,
        provider: &Arc<CryptoProvider>,
        versions: &[&'static SupportedProtocolVersion],
    ) -> Result<ServerSettings, String> {
        let verifier = self.verifier(provider)?;
        let mut config = own.load(|chain, key| {
            let builder =
                ServerConfig::builder_with_provider(Arc::clone(provider)).with_protocol_versions(versions)?;
            builder.with_client_cert_verifier(Arc::clone(&verifier)).with_single_cert(chain, key)
        })?;
        config.alpn_protocols = vec![ALPN_H2.to_vec(), ALPN_HTTP1.to_vec()];
        // A resumed session would outlast the revocation of its certificate.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Ok(ServerSettings::new(config, verifier))
    }

    fn dialler(&self, own: &Pair) -> Result<ClientConfig, String> {
        let system = || SYSTEM_BUNDLES.iter().map(Path::new).find(|bundle| bundle.exists());
        let roots = match self.ca.as_deref().or_else(|| self.own.as_ref().and_then(|_| system())) {
            None if self.own.is_some() => {
                return Err("this system trusts no CA: set --peer-trusted-ca-file".to_owned());
            }
            ca => ca.map(roots).transpose()?,
        };
        let inner =
            roots.map(|roots| WebPkiServerVerifier::builder_with_provider(roots.into(), provider()).build());
        let verifier = Arc::new(self.restricted(inner.transpose().map_err(|error| error.to_string())?)?);
        let mut config = own.load(|chain, key| {
            let builder =
                ClientConfig::builder_with_provider(provider()).with_protocol_versions(&[&TLS13])?;
            builder.dangerous().with_custom_certificate_verifier(verifier).with_client_auth_cert(chain, key)
        })?;
        config.resumption = rustls::client::Resumption::disabled();
        Ok(config)
    }
}

fn roots(path: &Path) -> Result<RootCertStore, String> {
    let mut roots = RootCertStore::empty();
    match roots.add_parsable_certificates(certificates(path).map_err(|error| error.to_string())?) {
        (0, _) => Err(format!("{} has no valid certificate of a CA", path.display())),
        _ => Ok(roots),
    }
}

/// A CA whose key is thrown away.
fn root_of_nobody() -> Result<RootCertStore, String> {
    let made = rcgen::generate_simple_self_signed([]).map_err(|error| error.to_string())?;
    let mut roots = RootCertStore::empty();
    roots.add(made.cert.into()).map(|()| roots).map_err(|error| error.to_string())
}

impl TlsSettings {
    pub(super) fn of(given: &Given, listen: &Listen, warnings: &mut Vec<String>) -> Result<Self, String> {
        let client = Port::of(
            given,
            ["", "client-crl-file", "client-cert-allowed-hostname"],
            Vec::new(),
            listen.has_client_tls(),
        )?;
        let peer_names = given.list("peer-cert-allowed-cn");
        let peer = Port::of(
            given,
            ["peer-", "peer-crl-file", "peer-cert-allowed-hostname"],
            peer_names,
            listen.has_peer_tls(),
        )?;
        if peer.as_ref().is_none_or(|peer| peer.ca.is_none()) {
            warnings.push("peers are not authenticated: anyone who reaches --listen-peer-urls can act as a member; use https and --peer-trusted-ca-file".to_owned());
        }
        if client.as_ref().is_some_and(|client| client.lacks_ca) {
            warnings.push(
                "every client with TLS is rejected: certificates can only be checked with --trusted-ca-file"
                    .to_owned(),
            );
        }
        if given.text("trusted-ca-file").is_some() {
            let open = listen.client_urls.iter().filter(|url| !url.has_tls);
            warnings.extend(open.map(|url| format!("{url} has no TLS, so its clients need no certificate")));
        }
        let provider = restricted_provider(&given.list("cipher-suites"), warnings)?;
        let version = |name, default| given.choice(name, default, &[("TLS1.2", 2), ("TLS1.3", 3)]);
        let wanted = version("tls-min-version", "TLS1.2")?..=version("tls-max-version", "TLS1.3")?;
        let is_possible = |version| provider.cipher_suites.iter().any(|suite| suite.version() == version);
        let versions = [(2, &TLS12), (3, &TLS13)]
            .into_iter()
            .filter(|(number, version)| wanted.contains(number) && is_possible(*version));
        let versions: Vec<_> = versions.map(|(_, version)| version).collect();
        if versions.is_empty() {
            return Err(
                "--tls-min-version, --tls-max-version and --cipher-suites leave no version of TLS".to_owned()
            );
        }
        Ok(Self {
            client,
            peer,
            dialler: Pair::of(given, "peer-client-")?,
            checks_source: !given.is_on("peer-skip-client-san-verification"),
            versions,
            provider: Arc::new(provider),
            self_signed_years: given.nearest("self-signed-cert-validity", 1, 1..=1000, warnings)?,
        })
    }

    fn own(&self, port: &Port, folder: &Path, urls: &[Url]) -> Result<Pair, String> {
        let hosts = urls.iter().filter(|url| !url.is_unix).map(|url| url.host().to_owned()).collect();
        port.own.clone().map_or_else(|| Pair::self_signed(folder, hosts, self.self_signed_years), Ok)
    }

    /// The security of URLs for clients and metrics that have TLS. Needs a tokio runtime.
    pub(super) fn for_clients(
        &self,
        data_dir: &Path,
        listen: &Listen,
    ) -> Result<Option<front::Security>, String> {
        let Some(port) = self.client.clone() else { return Ok(None) };
        let own = self.own(&port, &data_dir.join("fixtures/client"), &listen.client_urls)?;
        let (files, provider, versions) =
            (port.files(&own), Arc::clone(&self.provider), self.versions.clone());
        let settings = renewed::of_files("certificates for clients", files, move || {
            port.listener(&own, &provider, &versions)
        })?;
        Ok(Some(front::Security::Tls(ServerTls::reloaded(settings))))
    }

    /// Needs a tokio runtime.
    pub(super) fn for_peers(&self, data_dir: &Path, listen: &Listen) -> Result<peers::Security, String> {
        let Some(port) = self.peer.clone() else { return Ok(peers::Security::insecure()) };
        let own = self.own(&port, &data_dir.join("fixtures/peer"), &listen.peer_urls)?;
        let dialling = self.dialler.clone().unwrap_or_else(|| own.clone());
        let check = OfMember { checks_host: port.allowed.is_everyone(), checks_source: self.checks_source };
        let files = [port.files(&own), dialling.0.to_vec()].concat();
        let settings = renewed::of_files("certificates between servers", files, move || {
            let expiry = |path: &PathBuf| certificate::expiry(&certificates(path).ok()?);
            let (listener, dialler) =
                (port.listener(&own, &provider(), &[&TLS13])?, port.dialler(&dialling)?);
            Ok::<_, String>(PeerSettings::new(
                listener,
                dialler,
                expiry(&own.0[0]),
                port.ca.as_ref().and_then(expiry),
            ))
        })?;
        Ok(peers::Security::checked(settings, Arc::new(check)))
    }
}

/// Keeps the cipher suites of TLS 1.2 that have these names, or all. As in Go, those of TLS 1.3 cannot be chosen.
fn restricted_provider(names: &[String], warnings: &mut Vec<String>) -> Result<CryptoProvider, String> {
    let mut provider = Arc::unwrap_or_clone(provider());
    // Go also has the names of ChaCha20's suites without their hash.
    let is_named = |suite: &rustls::SupportedCipherSuite, name: &String| {
        let own = format!("{:?}", suite.suite()).replace("TLS13_", "TLS_");
        [&*own, &own.replace("POLY1305_SHA256", "POLY1305")].iter().any(|own| own.eq_ignore_ascii_case(name))
    };
    let missing: Vec<_> = names
        .iter()
        .filter(|name| !provider.cipher_suites.iter().any(|suite| is_named(suite, name)))
        .cloned()
        .collect();
    if let Some(wrong) = missing.iter().find(|name| !name.starts_with("TLS_") || !name.contains("_WITH_")) {
        return Err(format!("{wrong} in --cipher-suites is not a cipher suite"));
    }
    if !missing.is_empty() {
        warnings.push(format!(
            "only cipher suites with ECDHE, and GCM or ChaCha20, are offered, and not {}",
            missing.join(", ")
        ));
    }
    provider.cipher_suites.retain(|suite| {
        names.is_empty() || suite.version() == &TLS13 || names.iter().any(|name| is_named(suite, name))
    });
    Ok(provider)
}
