//! The security settings of `raftmap serve`: certificates and users.

use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::{fs, io};

use clap::{Args, ValueEnum};
use raftmap_log::Identity;
use raftmap_node::front::{Admission, Security};
use raftmap_node::node::StartFailure;
use raftmap_node::startup::Certificates;
use raftmap_node::tls::config::{ClientAuth, Credentials, TlsError, TlsFiles};
use raftmap_node::tls::identity::ClusterName;
use raftmap_node::tls::renewal::ServerTls;
use raftmap_node::users::{Remarks, Users, UsersError};
use tokio::net::TcpListener;

use crate::exit::Failure;
use crate::io::output;

#[derive(Args)]
#[command(next_help_heading = "Security")]
pub(super) struct SecurityArgs {
    /// Folder with the certificates from `raftmap certs`; they are reloaded when they change
    #[arg(long, env = "RAFTMAP_CERTS", value_name = "DIR")]
    certs: Option<PathBuf>,

    /// CA certificate, instead of DIR/ca.pem
    #[arg(long, value_name = "FILE")]
    ca: Option<PathBuf>,

    /// Server certificate, instead of DIR/node-ID.pem
    #[arg(long, value_name = "FILE")]
    cert: Option<PathBuf>,

    /// Private key, instead of DIR/node-ID.key
    #[arg(long, value_name = "FILE")]
    key: Option<PathBuf>,

    /// Whether clients need a certificate
    #[arg(long, value_name = "MODE", default_value = "required")]
    client_auth: ClientCertificates,

    /// Users file (TOML), with users, roles and the hashes of tokens; it is reloaded when it changes
    #[arg(long, value_name = "FILE")]
    users: Option<PathBuf>,

    /// Use no TLS, neither for clients nor between servers; only for tests on one machine
    #[arg(long, conflicts_with_all = ["certs", "ca", "cert", "key"])]
    insecure: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum ClientCertificates {
    /// A client without a certificate is rejected
    Required,
    /// A client without a certificate must send a token; requires --users
    Optional,
    /// Certificates are not used: anyone who can connect can read and write the map, or with --users, anyone with a token
    None,
}

/// The security of a port for Redis or etcd clients. On loopback it uses neither TLS nor certificates: such programs
/// expect that there, and few Redis clients support client certificates.
pub(super) fn for_protocol(
    listener: &TcpListener,
    security: &Security,
    admission: &Admission,
) -> io::Result<(Security, Admission)> {
    let is_loopback = listener.local_addr()?.ip().is_loopback();
    Ok(if is_loopback { in_plaintext(admission) } else { (security.clone(), admission.clone()) })
}

/// The security of a port without TLS, where only tokens identify users.
pub(super) fn in_plaintext(admission: &Admission) -> (Security, Admission) {
    let admission = match admission {
        Admission::Users { users, .. } => Admission::Users { cluster: None, users: users.clone() },
        _ => Admission::Everyone,
    };
    (Security::Plaintext, admission)
}

/// Valid security settings: how the server authenticates, and what it requires of clients.
pub(super) struct Checked {
    /// The certificates for connections between servers; `None` without TLS.
    pub(super) files: Option<TlsFiles>,
    client_auth: ClientAuth,
    /// The cluster whose certificates are accepted at the client port; `None` if clients need none.
    cluster: Option<ClusterName>,
    users: Option<PathBuf>,
}

impl SecurityArgs {
    /// Whether a port without TLS needs a password: there are no tokens, and the server is not meant to be open.
    pub(super) fn plaintext_needs_password(&self) -> bool {
        self.users.is_none() && !self.insecure
    }

    /// Loads all files that the settings name, and checks them.
    pub(super) fn check(&self, identity: &Identity) -> Result<Checked, Failure> {
        if self.insecure
            && (self.certs.is_some() || self.ca.is_some() || self.cert.is_some() || self.key.is_some())
        {
            let message = "both --insecure and certificates are set: remove one from the command line, the environment or the settings file";
            return Err(Failure::Usage(message.to_owned()));
        }
        if self.client_auth == ClientCertificates::Optional && self.users.is_none() {
            let message = "--client-auth optional requires --users FILE: a client without a certificate must send a token";
            return Err(Failure::Usage(message.to_owned()));
        }
        if let Some(path) = &self.users {
            Users::load(path).map_err(unusable_users)?;
        }
        if self.insecure {
            let (client_auth, users) = (ClientAuth::None, self.users.clone());
            return Ok(Checked { files: None, client_auth, cluster: None, users });
        }
        let (files, cluster) = self.certificates().of(identity)?;
        let failed = |error: TlsError| Failure::from(StartFailure::Tls(error));
        let credentials = Credentials::load(&files).map_err(failed)?;
        let (client_auth, cluster) = match self.client_auth {
            ClientCertificates::Required => (ClientAuth::Required, Some(cluster)),
            ClientCertificates::Optional => (ClientAuth::Optional, Some(cluster)),
            ClientCertificates::None => (ClientAuth::None, None),
        };
        // Builds the TLS settings of the client port only to check that the certificate matches the key.
        credentials.for_client_port(client_auth).map_err(failed)?;
        Ok(Checked { files: Some(files), client_auth, cluster, users: self.users.clone() })
    }

    /// The number of users, with notes and warnings about the users file, if there is one.
    pub(super) fn remarks_on_users(&self) -> Result<Remarks, Failure> {
        let Some(path) = &self.users else { return Ok(Remarks::default()) };
        let users = Users::load(path).map_err(unusable_users)?;
        let with_path = |text: &String| format!("{}: {text}", path.display());
        let count = output::counted(users.count() as u64, "user");
        let found =
            format!("{count}; fingerprint {}: it must be the same on all servers", users.fingerprint());
        let Remarks { notes, warnings } = users.remarks();
        Ok(Remarks {
            notes: [&found].into_iter().chain(notes).map(with_path).collect(),
            warnings: warnings.iter().map(with_path).collect(),
        })
    }

    pub(super) fn certificates(&self) -> Certificates {
        let (folder, ca, certificate, key) =
            (self.certs.clone(), self.ca.clone(), self.cert.clone(), self.key.clone());
        Certificates { folder, ca, certificate, key, is_insecure: self.insecure }
    }
}

impl Checked {
    /// The security and admission rules of the client port. Both reload their files when they change.
    pub(super) fn client_port(&self) -> Result<(Security, Admission), Failure> {
        let security = match &self.files {
            Some(files) => Security::Tls(
                ServerTls::for_client_port(files, self.client_auth)
                    .map_err(|error| Failure::from(StartFailure::Tls(error)))?,
            ),
            None => Security::Plaintext,
        };
        let admission = match (&self.users, &self.cluster) {
            (Some(path), cluster) => {
                let users = Users::of_file(path).map_err(unusable_users)?;
                Admission::Users { cluster: cluster.clone(), users }
            }
            (None, Some(cluster)) => Admission::Certificates(cluster.clone()),
            (None, None) => Admission::Everyone,
        };
        let Remarks { notes, warnings } = self.remarks();
        notes.iter().for_each(|note| tracing::info!("{note}"));
        warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
        Ok((security, admission))
    }

    /// Notes and warnings about access, except those about the users file.
    pub(super) fn remarks(&self) -> Remarks {
        let mut remarks = Remarks::default();
        let Remarks { notes, warnings } = &mut remarks;
        match (&self.files, &self.users, &self.cluster) {
            (None, Some(_), _) => warnings.push(
                "--insecure: no TLS; tokens and data are sent unencrypted, and anyone who can connect to the peer port can act as a server"
                    .to_owned(),
            ),
            (None, None, _) => warnings.push(
                "--insecure: no TLS; anyone who can connect to the ports can read and write everything, and act as a server"
                    .to_owned(),
            ),
            (Some(_), None, None) => warnings.push(
                "--client-auth none: anyone who can connect to the client port can read and write the map"
                    .to_owned(),
            ),
            (Some(_), None, Some(_)) => notes.push(
                "no users file is in use (--users): every client certificate can read and write all maps"
                    .to_owned(),
            ),
            (Some(_), Some(_), _) => {}
        }
        warnings.extend(self.files.iter().flat_map(permission_warnings));
        remarks
    }
}

/// Warns if every account on this machine can read the private key, or change it or a certificate.
fn permission_warnings(files: &TlsFiles) -> Vec<String> {
    let warning = |(path, mask, access, chmod): (&PathBuf, u32, &str, &str)| {
        // A file that cannot be read is reported elsewhere.
        let mode = fs::metadata(path).ok()?.permissions().mode();
        let is_exposed = mode & mask != 0;
        is_exposed.then(|| {
            format!(
                "every account on this machine can {access} {}: run `chmod {chmod}` on it",
                path.display()
            )
        })
    };
    [
        (&files.key, 0o006, "read or change", "o-rw"),
        (&files.certificate, 0o002, "change", "o-w"),
        (&files.ca, 0o002, "change", "o-w"),
    ]
    .into_iter()
    .filter_map(warning)
    .collect()
}

fn unusable_users(error: UsersError) -> Failure {
    Failure::Failed(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_that_others_can_read_or_change_cause_warnings() {
        let folder = tempfile::tempdir().unwrap();
        let file = |name: &str, mode: u32| {
            let path = folder.path().join(name);
            fs::write(&path, "").unwrap();
            fs::set_permissions(&path, fs::Permissions::from_mode(mode)).unwrap();
            path
        };
        let files = |certificates: u32, key: u32| TlsFiles {
            ca: file("ca.pem", certificates),
            certificate: file("node-1.pem", certificates),
            key: file("node-1.key", key),
        };
        assert_eq!(permission_warnings(&files(0o644, 0o640)), Vec::<String>::new());
        let warnings = permission_warnings(&files(0o644, 0o644));
        assert!(warnings.len() == 1 && warnings[0].contains("node-1.key: run `chmod o-rw`"), "{warnings:?}");
        assert_eq!(permission_warnings(&files(0o666, 0o600)).len(), 2);
    }
}
