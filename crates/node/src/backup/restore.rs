//! Creates the data directory of a server of a new cluster from a backup.
//!
//! The cluster gets a new name, ID and certificates, so that it and the lost servers reject each other. Otherwise, they
//! could return and form a second cluster of that name, which also acknowledges writes.

use std::error::Error;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;

use raftmap_log::{Identity, InitError, Log, LogOptions, RealDisk, RestoredFrom, ServerAddresses};
use raftmap_raft::{Base, GroupId, LogIndex, LogPosition, Membership, NodeId, StateId};
use raftmap_state::{Discarded, EngineError, OfNewCluster, Records, SnapshotError};
use raftmap_state_disk::{DiskEngine, DiskOptions};

use super::error::BackupError;
use super::generation::{self, GenerationError, generation_of};
use super::header::BackupHeader;
use super::reader::{BackupSummary, read_from, read_header};
use crate::access::tls::identity::{ClusterName, cluster_id};
use crate::data_dir::{InitFailure, Unfinished, initial_identity};
use crate::runtime::StateDirs;

/// The server and cluster to create.
#[derive(Clone, Debug)]
pub struct RestorePlan {
    /// The name of the new cluster. It must differ from the backup's.
    pub cluster: ClusterName,
    /// The server to create.
    pub node: NodeId,
    /// All servers of the new cluster. The list must be the same for each of them.
    pub members: Vec<ServerAddresses>,
}

/// Why a restore failed.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The backup file is invalid.
    #[error(transparent)]
    Backup(#[from] BackupError),
    /// The new cluster has the same name as the old one.
    #[error(
        "the backup is from a cluster that is also called {0}: choose another name, so that servers of the \
         old cluster cannot join the new one"
    )]
    SameCluster(ClusterName),
    /// The backup is from an unsupported Raft group.
    #[error("the backup is from Raft group {0}, which this version of raftmap does not support")]
    OtherGroup(GroupId),
    /// The backup is empty.
    #[error(
        "the backup was taken before the first write: there is nothing to restore; start an empty cluster"
    )]
    Empty,
    /// Revisions could repeat.
    #[error(transparent)]
    Generation(#[from] GenerationError),
    /// The file changed while it was read.
    #[error("the file changed during the restore: restore again")]
    Changed,
    /// The identity is invalid, or the directory cannot be created.
    #[error(transparent)]
    Init(#[from] InitFailure),
    /// The state machine cannot be created.
    #[error("cannot create the state machine: {0}")]
    State(#[from] SnapshotError),
}

impl From<InitError> for RestoreError {
    fn from(error: InitError) -> Self {
        Self::Init(error.into())
    }
}

impl From<EngineError> for RestoreError {
    fn from(error: EngineError) -> Self {
        Self::State(error.into())
    }
}

/// The result of a restore.
pub struct Restored {
    /// That of the new server.
    pub identity: Identity,
    /// That of the backup.
    pub summary: BackupSummary,
    /// Whether the backup has etcd's authentication enabled. Only a server in place of etcd applies it.
    pub has_etcd_users: bool,
}

/// Creates the data directory of a server of a new cluster from a backup, whose bytes `open` returns. Sessions and
/// cluster time continue from there, and revisions in a later generation. The backup is read twice, so that a damaged
/// one creates nothing. What an interrupted restore has left in `data_dir` is replaced. `read` is called with the number
/// of bytes after each read. With `has_etcd_trust`, the server is to run in place of etcd.
///
/// The new revisions start in `generation` ([`super::generation_of`]). It must be the same for each server, and higher
/// than those of the backup and of other clusters that were restored from it. `None`: the next one after the backup's.
///
/// # Errors
/// Fails if the backup is damaged or incomplete, if the generation is not higher than the backup's, or if the directory
/// cannot be created. The result is then not a data directory.
pub fn restore_from<R: Read>(
    open: impl Fn() -> io::Result<R>,
    data_dir: &Path,
    plan: RestorePlan,
    generation: Option<u64>,
    has_etcd_trust: bool,
    mut read: impl FnMut(u64),
) -> Result<Restored, RestoreError> {
    let identity = initial_identity(&plan.cluster, plan.node, plan.members)?;
    let identity = if has_etcd_trust { identity.with_etcd_trust() } else { identity };
    let mut file = open().map_err(BackupError::Io)?;
    // Verifying can take minutes, so what the header decides is refused first.
    let (header, start) = read_header(&mut file)?;
    let BackupHeader { position: last, group, cluster, .. } = header;
    if cluster_id(&plan.cluster) == cluster {
        return Err(RestoreError::SameCluster(plan.cluster));
    }
    if group != GroupId::DEFAULT {
        return Err(RestoreError::OtherGroup(group));
    }
    if last.index == LogIndex(0) {
        return Err(RestoreError::Empty);
    }
    let position = LogPosition { index: generation::starting_revision(last.index, generation)?, ..last };
    let (summary, _) = read_from(start.chain(file), Discarded, &mut read)?;
    let identity = identity.restored(RestoredFrom { position, digest: summary.digest });
    let (_unfinished, file) = (Unfinished::clear(data_dir)?, open().map_err(BackupError::Io)?);
    let mut has_etcd_users = false;
    init_restored(data_dir, &identity, |state| {
        let records = make_state(file, state, &summary, position.index, &mut read)?;
        has_etcd_users = records.get(Records::USERS).is_some_and(|head| head.first() == Some(&1));
        Ok::<_, RestoreError>(())
    })?;
    Ok(Restored { identity, summary, has_etcd_users })
}

/// Creates the data directory of a restored cluster, and moves the state machine in the directory `state` into it.
/// That must be durable, and end at the position in `identity`.
///
/// # Errors
/// Fails if the data directory is not empty, or if the disk fails.
///
/// # Panics
/// If the identity is not that of a restored cluster.
pub fn init_with_state(data_dir: &Path, identity: &Identity, state: &Path) -> io::Result<()> {
    let moved = |target: &Path| {
        fs::rename(state, target)?;
        Ok::<_, Box<dyn Error + Send + Sync>>(File::open(data_dir)?.sync_all()?)
    };
    init_restored(data_dir, identity, moved).map_err(io::Error::other)
}

/// Creates the data directory of a restored cluster. `make_state` gets the directory of its state machine.
fn init_restored<E: From<InitError>>(
    data_dir: &Path,
    identity: &Identity,
    make_state: impl FnOnce(&Path) -> Result<(), E>,
) -> Result<(), E> {
    let position = identity.restored_from().expect("the cluster is restored").position;
    let membership = Membership::of_voters(identity.founding_members().iter().map(|member| member.node));
    let base = Base { position, membership, durable: position.index, state: StateId(0) };
    Log::init_at(&RealDisk, data_dir, identity, &LogOptions::default(), &base, || {
        make_state(&StateDirs::new(data_dir).path(base.state))
    })
}

/// Creates a durable state machine in its own directory, as if it had applied a log up to `begins_at`.
fn make_state(
    file: impl Read,
    directory: &Path,
    expected: &BackupSummary,
    begins_at: LogIndex,
    read: &mut impl FnMut(u64),
) -> Result<Arc<Records>, RestoreError> {
    let fresh = DiskEngine::fresh(directory, DiskOptions::default())?;
    let generations = generation_of(begins_at) - generation_of(expected.header.position.index);
    let gaps = u32::try_from(generations).expect("a generation has 22 bits");
    let (summary, install) =
        read_from(file, OfNewCluster::new(fresh.ingest()?, begins_at).with_gaps(gaps), read)?;
    if summary != *expected {
        return Err(RestoreError::Changed);
    }
    Ok(install.finish()?.reader().records())
}
