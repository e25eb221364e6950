//! Names the cluster of a backup, and tells it from others.

use std::fmt;

use bytes::Bytes;
use raftmap_client::Client;
use raftmap_node::backup::BackupHeader;
use raftmap_state::{ClusterIdentity, Discarded, EngineError, Ingest, MemoryEngine};

use crate::exit::Failure;

/// What is known of a cluster. Below feature level 18, it has no identity, and its backups lack its name.
pub(crate) struct ClusterLabel {
    pub(crate) name: Option<String>,
    /// Equal for clusters with the same name.
    pub(crate) id: Option<u128>,
    pub(crate) identity: Option<u128>,
}

impl ClusterLabel {
    pub(crate) fn of_backup(header: &BackupHeader, identity: Option<ClusterIdentity>) -> Self {
        let (name, identity) = identity.map(|it| (it.name, it.id)).unzip();
        Self { name, id: Some(header.cluster), identity }
    }

    pub(crate) async fn of_running(client: &Client) -> Result<Self, Failure> {
        let id = client.cluster_members().await.map_err(Failure::of_read)?.cluster_id;
        Ok(Self {
            name: client.summary().await.ok().map(|summary| summary.cluster),
            id: id[..].try_into().ok().map(u128::from_be_bytes),
            identity: client.cluster_identity().await.map_err(Failure::of_read)?,
        })
    }

    pub(crate) fn differs_from(&self, other: &Self) -> bool {
        self.identity.zip(other.identity).or(self.id.zip(other.id)).is_some_and(|(own, other)| own != other)
    }

    /// Takes the name of a cluster with the same ID, if it has none.
    pub(crate) fn learn_name(&mut self, other: &Self) {
        if self.name.is_none() && self.id == other.id {
            self.name.clone_from(&other.name);
        }
    }
}

impl fmt::Display for ClusterLabel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.name {
            Some(name) => write!(f, "{}", name.escape_debug())?,
            None => write!(f, "{:032x}", self.id.unwrap_or_default())?,
        }
        self.identity.map_or(Ok(()), |identity| write!(f, " ({:08x})", identity >> 96))
    }
}

/// Discards all rows of a backup but that of its identity.
pub(crate) struct OnlyIdentity<'a>(pub(crate) &'a mut Option<ClusterIdentity>);

impl Ingest for OnlyIdentity<'_> {
    type Engine = MemoryEngine;

    fn add(&mut self, key: Bytes, value: Bytes) -> Result<(), EngineError> {
        if self.0.is_none() {
            *self.0 = ClusterIdentity::of_row(&key, &value);
        }
        Ok(())
    }

    fn finish(self) -> Result<MemoryEngine, EngineError> {
        Discarded.finish()
    }
}
