//! The address of the source and the credentials for it, from the environment variables of `etcdctl`.

use std::path::Path;
use std::sync::Arc;

use http::Uri;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore};

use crate::exit::Failure;
use crate::io::text::read_file;

const CA: &str = "ETCDCTL_CACERT";
const CERTIFICATE: &str = "ETCDCTL_CERT";
const KEY: &str = "ETCDCTL_KEY";
const USER: &str = "ETCDCTL_USER";
const PASSWORD: &str = "ETCDCTL_PASSWORD";

const DEFAULT_PORT: u16 = 2379;

/// How to connect to an etcd server.
pub(crate) struct Access {
    pub(crate) address: Address,
    pub(crate) tls: Option<Arc<ClientConfig>>,
    pub(crate) user: Option<User>,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Address {
    /// Without the brackets of an IPv6 address.
    pub(crate) host: String,
    pub(crate) port: u16,
    /// The base of all calls. Its scheme says whether to use TLS.
    pub(crate) uri: Uri,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct User {
    pub(crate) name: String,
    pub(crate) password: String,
}

impl Access {
    /// `flag` is the name of the flag that gave `address`.
    pub(crate) fn from_environment(flag: &str, address: &str) -> Result<Self, Failure> {
        let has_certificates = variable(CA).is_some() || variable(CERTIFICATE).is_some();
        // The address may contain a password, so the message does not repeat it.
        let address = Address::parse(address, has_certificates).map_err(|reason| {
            Failure::Usage(format!("{flag} needs one HOST:PORT, or an http:// or https:// URL: {reason}"))
        })?;
        let tls = (address.uri.scheme_str() == Some("https")).then(tls_config).transpose()?;
        Ok(Self { address, tls, user: User::from_environment()? })
    }
}

impl Address {
    fn parse(text: &str, is_tls_by_default: bool) -> Result<Self, &'static str> {
        let default_scheme = if is_tls_by_default { "https" } else { "http" };
        let (scheme, rest) = text.trim().split_once("://").unwrap_or((default_scheme, text.trim()));
        let rest = rest.strip_suffix('/').unwrap_or(rest);
        let (host, port) = match rest.rsplit_once(':').filter(|_| !rest.ends_with(']')) {
            Some((host, port)) => (host, port.parse().ok()),
            None => (rest, Some(DEFAULT_PORT)),
        };
        match () {
            () if !matches!(scheme, "http" | "https") => return Err("it has another scheme"),
            () if rest.contains('@') => return Err("set the user in ETCDCTL_USER instead"),
            () if rest.contains(',') => return Err("choose one member, which has all keys"),
            () if rest.contains(['/', '?', '#']) => return Err("it has a path"),
            () if host.is_empty() => return Err("it has no host"),
            () => {}
        }
        let port = port.ok_or("the port is not a number up to 65535")?;
        let uri = format!("{scheme}://{host}:{port}").parse().map_err(|_| "the host is invalid")?;
        Ok(Self { host: host.trim_matches(['[', ']']).to_owned(), port, uri })
    }
}

impl User {
    pub(super) fn from_environment() -> Result<Option<Self>, Failure> {
        variable(USER).map(|user| Self::parse(&user, variable(PASSWORD))).transpose()
    }

    /// As in `etcdctl`, a name can only contain a colon if the password is given separately.
    fn parse(user: &str, password: Option<String>) -> Result<Self, Failure> {
        match (password, user.split_once(':')) {
            (Some(password), _) => Ok(Self { name: user.to_owned(), password }),
            (None, Some((name, password))) => {
                Ok(Self { name: name.to_owned(), password: password.to_owned() })
            }
            (None, None) => Err(Failure::Usage(format!(
                "{USER} has no password: set it to NAME:PASSWORD, or set {PASSWORD}"
            ))),
        }
    }
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

fn tls_config() -> Result<Arc<ClientConfig>, Failure> {
    let unusable = |name: &str, error: rustls::Error| Failure::Usage(format!("{name} is unusable: {error}"));
    let ca = variable(CA).ok_or_else(|| {
        Failure::Usage(format!("TLS needs {CA}: set it to the file of the CA that signed etcd's certificate"))
    })?;
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(certificates(CA, &ca)?);
    let builder =
        ClientConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()));
    let builder = builder.with_protocol_versions(&[&rustls::version::TLS13]);
    let builder = builder.map_err(|error| unusable("TLS", error))?.with_root_certificates(roots);
    let mut config = match (variable(CERTIFICATE), variable(KEY)) {
        (None, None) => builder.with_no_client_auth(),
        (Some(certificate), Some(key)) => {
            let chain = certificates(CERTIFICATE, &certificate)?;
            let key = PrivateKeyDer::from_pem_slice(&read(KEY, &key)?)
                .map_err(|_| Failure::Usage(format!("{KEY}: {key} has no unencrypted private key in PEM")))?;
            builder.with_client_auth_cert(chain, key).map_err(|error| unusable(CERTIFICATE, error))?
        }
        _ => return Err(Failure::Usage(format!("set both {CERTIFICATE} and {KEY}, or neither"))),
    };
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(Arc::new(config))
}

/// The certificates in the file that the variable `name` refers to.
fn certificates(name: &str, path: &str) -> Result<Vec<CertificateDer<'static>>, Failure> {
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&read(name, path)?).collect();
    let found = found.ok().filter(|found| !found.is_empty());
    found.ok_or_else(|| Failure::Usage(format!("{name}: {path} has no certificate in PEM")))
}

fn read(name: &str, path: &str) -> Result<Vec<u8>, Failure> {
    read_file(Path::new(path))
        .map_err(|error| Failure::Failed(format!("{name}: cannot read {path}: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_parsed_as_by_etcdctl() {
        for (text, has_certificates, uri, host) in [
            ("db:1", false, "http://db:1/", "db"),
            ("db:1", true, "https://db:1/", "db"),
            ("http://db:1/", true, "http://db:1/", "db"),
            ("https://db", false, "https://db:2379/", "db"),
            ("[::1]:7", false, "http://[::1]:7/", "::1"),
            ("[::1]", false, "http://[::1]:2379/", "::1"),
        ] {
            let address = Address::parse(text, has_certificates).unwrap();
            assert_eq!((address.uri.to_string().as_str(), address.host.as_str()), (uri, host));
        }
        for text in
            ["", ":1", "db:x", "db:65536", "a:1,b:1", "unix://db:1", "http://u:p@db:1", "db:1/v3", "a b:1"]
        {
            assert!(Address::parse(text, false).is_err(), "{text}");
        }
    }

    #[test]
    fn the_password_follows_the_name_or_is_separate() {
        let user = |name: &str, password: &str| User { name: name.to_owned(), password: password.to_owned() };
        assert_eq!(User::parse("root:a:b", None).unwrap(), user("root", "a:b"));
        assert_eq!(User::parse("root:a", Some("b".to_owned())).unwrap(), user("root:a", "b"));
        assert!(User::parse("root", None).is_err());
    }
}
