//! Creates the CA of a cluster, and certificates for its servers, clients and operators (`raftmap certs`).
//!
//! A certificate folder contains `ca.pem` and `ca.key`, and `STEM.pem` and `STEM.key` for each holder. `STEM` is
//! `node-N` for server `N`, else the name of the client or operator. All files are PEM. Keys are PKCS#8, and only their
//! owner can read them (mode 0600). Files are written atomically and never overwritten. A server needs `ca.pem` and its
//! own two files. `ca.key` can sign certificates for the whole cluster, and must not be on a server.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, SanType,
};
use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, DnsName, UnixTime};
use rustls::server::WebPkiClientVerifier;

use super::config::{certificates_in, provider};
use super::identity::{ClusterName, Identity, NameError, Role, check_name};
use crate::out_file::{OutFile, OutFileError};

/// Lifetime of a CA certificate.
pub const AUTHORITY_LIFETIME: Duration = Duration::from_secs(3650 * DAY_SECS);

/// Default lifetime of other certificates. Browsers accept up to 825 days, including the tolerance for clock skew.
pub const LIFETIME: Duration = Duration::from_secs(824 * DAY_SECS);

/// Certificates are valid from this time before their creation, for machines whose clocks are slow.
const CLOCK_TOLERANCE: Duration = Duration::from_hours(1);

const DAY_SECS: u64 = 24 * 3600;

const AUTHORITY_STEM: &str = "ca";

/// The certificate authority (CA) of a cluster, which signs its certificates.
pub struct Authority {
    cluster: ClusterName,
    /// The CA certificate, which all servers and clients trust.
    pub(super) pem: String,
    issuer: Issuer<'static, KeyPair>,
}

/// A certificate and its private key, both as PEM.
pub struct Pair {
    /// The certificate.
    pub certificate_pem: String,
    /// Its private key (PKCS#8). It is secret, and must not be logged.
    pub key_pem: String,
}

/// The two files of a [`Pair`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PairPaths {
    /// The certificate.
    pub certificate: PathBuf,
    /// Its private key.
    pub key: PathBuf,
}

/// Why a certificate cannot be created, written or read.
#[derive(Debug, thiserror::Error)]
pub enum CertsError {
    /// The file exists already. Certificates are never overwritten.
    #[error("{} exists already, and certificates are never overwritten: choose another name or folder", .0.display())]
    Exists(PathBuf),
    /// A file cannot be read or written.
    #[error("{}: {error}", .path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// The error of the operating system.
        error: io::Error,
    },
    /// The CA in the folder belongs to another cluster, does not match its key, or has expired.
    #[error("{} and its key are not the CA of cluster {cluster}: {reason}", .path.display())]
    NotTheAuthority {
        /// The CA certificate.
        path: PathBuf,
        /// The requested cluster.
        cluster: ClusterName,
        /// The error of verifying a certificate that this CA signed.
        reason: String,
    },
    /// An address is neither an IP address nor a DNS name. Ports are not allowed.
    #[error("{0:?} is neither an IP address nor a DNS name (write it without a port)")]
    Address(String),
    /// A server needs at least one address; clients and operators cannot have any.
    #[error("{0} {1}")]
    Addresses(Role, &'static str),
    /// The name of a client or operator is invalid.
    #[error(transparent)]
    Name(#[from] NameError),
    /// The cryptographic library failed.
    #[error("cannot make a certificate: {0}")]
    Crypto(#[from] rcgen::Error),
}

impl Authority {
    /// Creates a new CA in memory.
    ///
    /// # Errors
    /// Fails if the cryptographic library fails.
    pub fn generate(cluster: ClusterName) -> Result<Self, CertsError> {
        let key = new_key()?;
        let pem = authority_params(&cluster).self_signed(&key)?.pem();
        Ok(Self::of_key(cluster, pem, key))
    }

    /// Opens the CA in `folder`, or creates it if there is none. Also creates the folder.
    ///
    /// # Errors
    /// Fails if files cannot be read or written, or if the existing CA does not belong to `cluster`.
    pub fn open_or_create(folder: &Path, cluster: ClusterName) -> Result<Self, CertsError> {
        std::fs::create_dir_all(folder).map_err(|error| CertsError::Io { path: folder.to_owned(), error })?;
        let paths = PairPaths::new(folder, AUTHORITY_STEM);
        if paths.certificate.exists() || paths.key.exists() {
            return Self::open(folder, cluster);
        }
        let authority = Self::generate(cluster)?;
        let pair =
            Pair { certificate_pem: authority.pem.clone(), key_pem: authority.issuer.key().serialize_pem() };
        pair.write(&paths)?;
        Ok(authority)
    }

    /// Opens the CA in `folder`.
    ///
    /// # Errors
    /// Fails if its files cannot be read, or if it does not belong to `cluster`. This is tested by verifying a signed
    /// certificate, so that errors do not first appear in a handshake.
    pub fn open(folder: &Path, cluster: ClusterName) -> Result<Self, CertsError> {
        let paths = PairPaths::new(folder, AUTHORITY_STEM);
        let pem = read(&paths.certificate)?;
        let key = KeyPair::from_pem(&read(&paths.key)?)?;
        let authority = Self::of_key(cluster, pem, key);
        match authority.probe() {
            Ok(()) => Ok(authority),
            Err(error) => Err(CertsError::NotTheAuthority {
                path: paths.certificate,
                cluster: authority.cluster,
                reason: error.to_string(),
            }),
        }
    }

    /// The subject and key ID of the CA depend only on the cluster's name and the key, so its certificate need not be
    /// parsed to sign others.
    fn of_key(cluster: ClusterName, pem: String, key: KeyPair) -> Self {
        let issuer = Issuer::new(authority_params(&cluster), key);
        Self { cluster, pem, issuer }
    }

    /// Checks that servers would accept a certificate signed by this CA.
    fn probe(&self) -> Result<(), Box<dyn std::error::Error>> {
        let mut roots = RootCertStore::empty();
        // There are several while the CA is being replaced. The key belongs to one of them.
        for certificate in certificates_in(self.pem.as_bytes())? {
            roots.add(certificate)?;
        }
        let pair = self.issue(&Role::Client("probe".to_owned()), &[], LIFETIME)?;
        let leaf = CertificateDer::from_pem_slice(pair.certificate_pem.as_bytes())?;
        let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider()).build()?;
        verifier.verify_client_cert(&leaf, &[], UnixTime::now())?;
        Ok(())
    }

    /// Creates a key and a certificate for `role` with the given `lifetime`. `addresses` are the IP addresses and DNS
    /// names of a server. Clients and operators have none.
    ///
    /// # Errors
    /// Fails if an address or name is malformed, if a server has no address, or if another role has one.
    pub fn issue(&self, role: &Role, addresses: &[String], lifetime: Duration) -> Result<Pair, CertsError> {
        let mut params = base_params(&self.cluster, &role.to_string(), lifetime);
        match role {
            Role::Node(_) if addresses.is_empty() => {
                return Err(CertsError::Addresses(role.clone(), "needs a host name or an IP address"));
            }
            Role::Client(_) | Role::Operator(_) if !addresses.is_empty() => {
                return Err(CertsError::Addresses(
                    role.clone(),
                    "cannot have addresses: only servers have them",
                ));
            }
            Role::Client(name) | Role::Operator(name) => {
                check_name(name)?;
            }
            Role::Node(_) => params.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth),
        }
        params.extended_key_usages.push(ExtendedKeyUsagePurpose::ClientAuth);
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.use_authority_key_identifier_extension = true;
        for address in addresses {
            params.subject_alt_names.push(address_name(address)?);
        }
        let identity = Identity { cluster: self.cluster.clone(), role: role.clone() };
        params.subject_alt_names.push(SanType::URI(identity.to_string().try_into()?));

        let key = new_key()?;
        let certificate_pem = params.signed_by(&key, &self.issuer)?.pem();
        Ok(Pair { certificate_pem, key_pem: key.serialize_pem() })
    }

    /// Like [`Self::issue`], but writes the files to `folder`, with the names from the module documentation.
    ///
    /// # Errors
    /// Fails as [`Self::issue`] does, or if a file exists already or cannot be written.
    pub fn issue_to(
        &self,
        folder: &Path,
        role: &Role,
        addresses: &[String],
        lifetime: Duration,
    ) -> Result<PairPaths, CertsError> {
        let stem = match role {
            Role::Node(id) => format!("node-{id}"),
            Role::Client(name) | Role::Operator(name) => name.clone(),
        };
        let paths = PairPaths::new(folder, &stem);
        self.issue(role, addresses, lifetime)?.write(&paths)?;
        Ok(paths)
    }
}

impl PairPaths {
    fn new(folder: &Path, stem: &str) -> Self {
        // `with_extension` would replace the part of a name after a dot.
        Self { certificate: folder.join(format!("{stem}.pem")), key: folder.join(format!("{stem}.key")) }
    }
}

impl Pair {
    /// Writes both files, the key first, so that no certificate exists without its key.
    fn write(&self, paths: &PairPaths) -> Result<(), CertsError> {
        for path in [&paths.key, &paths.certificate] {
            if path.exists() {
                return Err(CertsError::Exists(path.clone()));
            }
        }
        create(&paths.key, &self.key_pem, 0o600)?;
        create(&paths.certificate, &self.certificate_pem, 0o644)
    }
}

fn base_params(cluster: &ClusterName, name: &str, lifetime: Duration) -> CertificateParams {
    let mut params = CertificateParams::default();
    let now = SystemTime::now();
    params.not_before = (now - CLOCK_TOLERANCE).into();
    params.not_after = (now + lifetime).into();
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.distinguished_name.push(DnType::OrganizationName, cluster.as_str());
    params.distinguished_name.push(DnType::CommonName, name);
    params
}

fn authority_params(cluster: &ClusterName) -> CertificateParams {
    let mut params = base_params(cluster, "raftmap authority", AUTHORITY_LIFETIME);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

fn address_name(address: &str) -> Result<SanType, CertsError> {
    if let Ok(ip) = address.parse() {
        return Ok(SanType::IpAddress(ip));
    }
    DnsName::try_from(address).map_err(|_| CertsError::Address(address.to_owned()))?;
    Ok(SanType::DnsName(address.try_into()?))
}

fn read(path: &Path) -> Result<String, CertsError> {
    std::fs::read_to_string(path).map_err(|error| CertsError::Io { path: path.to_owned(), error })
}

/// Creates a file with this content and `mode`.
fn create(path: &Path, content: &str, mode: u32) -> Result<(), CertsError> {
    let create = || {
        let mut file = OutFile::create(path, false)?.with_mode(mode)?;
        file.write(content.as_bytes())?;
        file.commit()
    };
    create().map_err(|error| match error {
        OutFileError::Exists(_) | OutFileError::InUse(_) => CertsError::Exists(path.to_owned()),
        OutFileError::Io { path, source, .. } => CertsError::Io { path, error: source },
    })
}

/// rcgen's default, P-384, makes handshakes several times as costly.
fn new_key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use raftmap_raft::NodeId;

    use super::*;

    fn cluster() -> ClusterName {
        "demo".parse().unwrap()
    }

    fn leaf(pair: &Pair) -> CertificateDer<'static> {
        CertificateDer::from_pem_slice(pair.certificate_pem.as_bytes()).unwrap()
    }

    #[test]
    fn keys_are_on_the_curve_p_256() {
        let authority = Authority::generate(cluster()).unwrap();
        let pair = authority.issue(&Role::Node(NodeId(1)), &["::1".to_owned()], LIFETIME).unwrap();
        assert!(KeyPair::from_pem(&pair.key_pem).unwrap().is_compatible(&rcgen::PKCS_ECDSA_P256_SHA256));
    }

    #[test]
    fn a_server_certificate_carries_its_addresses_and_its_identity() {
        let authority = Authority::generate(cluster()).unwrap();
        let addresses = ["127.0.0.1", "::1", "one.example.org"].map(str::to_owned);
        let pair = authority.issue(&Role::Node(NodeId(1)), &addresses, LIFETIME).unwrap();
        let leaf = leaf(&pair);
        let parsed = webpki::EndEntityCert::try_from(&leaf).unwrap();
        for address in &addresses {
            let name = rustls::pki_types::ServerName::try_from(address.as_str()).unwrap();
            parsed.verify_is_valid_for_subject_name(&name).unwrap();
        }
        let identity = Identity::of_certificate(&leaf).unwrap();
        assert_eq!(identity, Identity { cluster: cluster(), role: Role::Node(NodeId(1)) });
    }

    #[test]
    fn malformed_requests_are_refused() {
        let authority = Authority::generate(cluster()).unwrap();
        let issue = |role: &Role, addresses: &[&str]| {
            let addresses: Vec<_> = addresses.iter().map(|text| (*text).to_owned()).collect();
            authority.issue(role, &addresses, LIFETIME).map(|_| ())
        };
        let node = Role::Node(NodeId(1));
        assert!(matches!(issue(&node, &[]), Err(CertsError::Addresses(..))));
        for address in ["", "host:1", "a b", "https://host"] {
            assert!(matches!(issue(&node, &[address]), Err(CertsError::Address(_))), "{address:?}");
        }
        assert!(matches!(issue(&Role::Client("../x".into()), &[]), Err(CertsError::Name(_))));
        assert!(matches!(issue(&Role::Operator("a".into()), &["h"]), Err(CertsError::Addresses(..))));
    }

    #[test]
    fn files_are_private_written_atomically_and_never_overwritten() {
        let folder = tempfile::tempdir().unwrap();
        let authority = Authority::open_or_create(folder.path(), cluster()).unwrap();
        let role = Role::Client("c".to_owned());
        let paths = authority.issue_to(folder.path(), &role, &[], LIFETIME).unwrap();
        let mode = |path: &Path| path.metadata().unwrap().permissions().mode() & 0o777;
        assert_eq!(mode(&paths.key), 0o600);
        assert_eq!(mode(&folder.path().join("ca.key")), 0o600);
        assert_eq!(mode(&paths.certificate), 0o644);

        let before = read(&paths.key).unwrap();
        let again = authority.issue_to(folder.path(), &role, &[], LIFETIME);
        assert!(matches!(again, Err(CertsError::Exists(path)) if path == paths.key));
        std::fs::remove_file(&paths.certificate).unwrap();
        let again = authority.issue_to(folder.path(), &role, &[], LIFETIME);
        assert!(matches!(again, Err(CertsError::Exists(path)) if path == paths.key));
        assert_eq!(read(&paths.key).unwrap(), before);
        let taken = create(&paths.key, "other", 0o600);
        assert!(matches!(taken, Err(CertsError::Exists(path)) if path == paths.key));

        let mut names: Vec<_> =
            folder.path().read_dir().unwrap().map(|entry| entry.unwrap().file_name()).collect();
        names.sort();
        assert_eq!(names, ["c.key", "ca.key", "ca.pem"], "no partial file remains");
    }

    #[test]
    fn a_reopened_ca_can_sign() {
        let folder = tempfile::tempdir().unwrap();
        let first = Authority::open_or_create(folder.path(), cluster()).unwrap();
        let second = Authority::open_or_create(folder.path(), cluster()).unwrap();
        assert_eq!(first.pem, second.pem);
        assert!(second.probe().is_ok());
    }

    #[test]
    fn a_ca_can_sign_while_a_second_ca_is_trusted() {
        let folder = tempfile::tempdir().unwrap();
        let authority = Authority::open_or_create(folder.path(), cluster()).unwrap();
        let before = Authority::generate(cluster()).unwrap();
        std::fs::write(folder.path().join("ca.pem"), format!("{}{}", before.pem, authority.pem)).unwrap();
        Authority::open_or_create(folder.path(), cluster()).unwrap();
    }

    #[test]
    fn a_ca_of_another_cluster_or_with_another_key_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        Authority::open_or_create(folder.path(), cluster()).unwrap();
        let other = Authority::open_or_create(folder.path(), "other".parse().unwrap());
        assert!(matches!(other, Err(CertsError::NotTheAuthority { .. })));

        let key = KeyPair::generate().unwrap().serialize_pem();
        std::fs::write(folder.path().join("ca.key"), key).unwrap();
        let swapped = Authority::open_or_create(folder.path(), cluster());
        assert!(matches!(swapped, Err(CertsError::NotTheAuthority { .. })));
    }
}
