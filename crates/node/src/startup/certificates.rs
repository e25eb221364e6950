//! Finds the certificate of a server, which may not know its ID yet.

use std::fs;
use std::path::PathBuf;

use raftmap_client::{Security, Tls};
use raftmap_log::Identity;
use raftmap_raft::NodeId;

use super::{OpenFailure, parse_id};
use crate::access::tls::config::{Credentials, TlsFiles, certificates};
use crate::access::tls::identity::{ClusterName, Identity as Holder, Role, cluster_id};
use crate::node::StartFailure;

/// Where the certificates of a server are.
#[derive(Clone, Debug, Default)]
pub struct Certificates {
    /// As `raftmap certs` writes it.
    pub folder: Option<PathBuf>,
    /// Instead of `ca.pem` in the folder.
    pub ca: Option<PathBuf>,
    /// Instead of `node-ID.pem`.
    pub certificate: Option<PathBuf>,
    /// Instead of `node-ID.key`.
    pub key: Option<PathBuf>,
    /// The server uses none.
    pub is_insecure: bool,
}

impl Certificates {
    /// The files of the server that owns a data directory, and the name of its cluster.
    ///
    /// # Errors
    /// Fails if they cannot be loaded, or belong to another server.
    pub fn of(&self, identity: &Identity) -> Result<(TlsFiles, ClusterName), OpenFailure> {
        let files = self.files(identity.node())?;
        let own =
            Credentials::load(&files).and_then(|loaded| loaded.identity()).map_err(StartFailure::Tls)?;
        let owner_of_data = if cluster_id(&own.cluster) != identity.cluster() {
            Some("another cluster".to_owned())
        } else if own.role != Role::Node(identity.node()) {
            Some(format!("server {}", identity.node()))
        } else {
            None
        };
        if let Some(owner_of_data) = owner_of_data {
            return Err(OpenFailure::Unusable(format!(
                "wrong certificate or data directory: {} belongs to {own}, and the data directory to {owner_of_data}",
                files.certificate.display(),
            )));
        }
        Ok((files, own.cluster))
    }

    /// The servers whose certificates are here.
    pub(super) fn certified_ids(&self) -> Vec<NodeId> {
        if let Some(path) = &self.certificate {
            let holder =
                certificates(path).ok().and_then(|chain| Holder::of_certificate(chain.first()?).ok());
            return if let Some(Holder { role: Role::Node(id), .. }) = holder {
                vec![id]
            } else {
                Vec::new()
            };
        }
        let entries = self.folder.iter().flat_map(fs::read_dir).flatten().flatten();
        let id_in = |name: &str| parse_id(name.strip_prefix("node-")?.strip_suffix(".pem")?).ok();
        entries.filter_map(|entry| id_in(entry.file_name().to_str()?)).collect()
    }

    pub(super) fn lacks_certificate_of(&self, id: NodeId) -> bool {
        let is_loadable = || self.files(id).is_ok_and(|files| Credentials::load(&files).is_ok());
        !(self.is_insecure || (self.certified_ids().contains(&id) && is_loadable()))
    }

    /// The name of the cluster, and how a server without data asks the others. If `id` has been replaced, there may
    /// only be the certificate of its successor.
    pub(super) fn of_server(&self, id: NodeId) -> Result<(Option<ClusterName>, Security), OpenFailure> {
        if self.is_insecure {
            return Ok((None, Security::Insecure));
        }
        let certified = self.certified_ids();
        let successor = certified.iter().copied().max().filter(|last| *last > id && !certified.contains(&id));
        let files = self.files(successor.unwrap_or(id))?;
        let own =
            Credentials::load(&files).and_then(|loaded| loaded.identity()).map_err(StartFailure::Tls)?;
        let read = |path: &PathBuf| fs::read(path).map_err(|error| OpenFailure::io("read", path, &error));
        let tls = Tls::new(read(&files.ca)?, read(&files.certificate)?, read(&files.key)?);
        Ok((Some(own.cluster), tls.into()))
    }

    fn files(&self, id: NodeId) -> Result<TlsFiles, OpenFailure> {
        let stem = format!("node-{id}");
        let file = |given: &Option<PathBuf>, name: String| {
            let in_folder = || self.folder.as_ref().map(|folder| folder.join(name));
            given.clone().or_else(in_folder).ok_or_else(|| {
                OpenFailure::Setting(
                    "no certificates given: set --certs DIR, or --ca, --cert and --key; create them with `raftmap certs`"
                        .to_owned(),
                )
            })
        };
        Ok(TlsFiles {
            ca: file(&self.ca, "ca.pem".to_owned())?,
            certificate: file(&self.certificate, format!("{stem}.pem"))?,
            key: file(&self.key, format!("{stem}.key"))?,
        })
    }
}
