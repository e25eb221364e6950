//! Creates the data directories of new servers, and empties those that were never used.

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use raftmap_log::{
    IDENTITY_FILE, Identity, IdentityError, InitError, LOST_AND_FOUND, Log, LogEnd, LogError, LogOptions,
    ReadOnlyDisk, RealDisk, RestoredFrom, ServerAddresses, UNFINISHED_FILE, examine,
};
use raftmap_raft::{LogIndex, NodeId};

use crate::access::tls::identity::{ClusterName, cluster_id};
use crate::random::random_u64;

/// Why a data directory cannot be created.
#[derive(Debug, thiserror::Error)]
pub enum InitFailure {
    /// The identity or the members are invalid.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The directory cannot be created.
    #[error(transparent)]
    Init(#[from] InitError),
    /// The server is not among the initial members.
    #[error("server {0} is not among the initial members: list it with its addresses, too")]
    NotAMember(u64),
    /// The operating system provides no random numbers.
    #[error("cannot read random numbers: {0}")]
    Random(io::Error),
}

/// Creates the data directory of a server that joins an existing cluster. `initial_members` are those of that
/// cluster, `restored_from` is the backup it was created from, if any, and `contacts` are some of its current servers.
/// The server takes part once it is added as a member: [`crate::api::MembersChange::Add`].
///
/// # Errors
/// Fails if the directory is not empty, or if the arguments are invalid.
pub fn init_joining(
    data_dir: &Path,
    cluster: &ClusterName,
    own: ServerAddresses,
    initial_members: Vec<ServerAddresses>,
    restored_from: Option<RestoredFrom>,
    contacts: Vec<ServerAddresses>,
) -> Result<Identity, InitFailure> {
    let incarnation = random_u64().map_err(InitFailure::Random)?;
    let joining = Identity::joining(cluster_id(cluster), incarnation, own, initial_members, contacts)?;
    let identity = restored_from.into_iter().fold(joining, Identity::restored);
    Log::init(&RealDisk, data_dir, &identity, &LogOptions::default())?;
    Ok(identity)
}

/// Creates the data directory of server `node` for a new cluster with the initial members `members`. All servers must
/// get the same list.
///
/// # Errors
/// Fails if the directory is not empty, or if the arguments are invalid.
pub fn init(
    data_dir: &Path,
    cluster: &ClusterName,
    node: NodeId,
    members: Vec<ServerAddresses>,
) -> Result<Identity, InitFailure> {
    let identity = initial_identity(cluster, node, members)?;
    Log::init(&RealDisk, data_dir, &identity, &LogOptions::default())?;
    Ok(identity)
}

/// Creates the identity of server `node` of a new cluster with the initial members `members`.
///
/// # Errors
/// Fails if the arguments are invalid, or if the operating system provides no random numbers.
pub(crate) fn initial_identity(
    cluster: &ClusterName,
    node: NodeId,
    members: Vec<ServerAddresses>,
) -> Result<Identity, InitFailure> {
    if !members.iter().any(|member| member.node == node) {
        return Err(InitFailure::NotAMember(node.0));
    }
    let incarnation = random_u64().map_err(InitFailure::Random)?;
    Ok(Identity::new(cluster_id(cluster), node, incarnation, members)?)
}

/// A directory that is about to become a data directory. No other process can prepare it until this is dropped.
#[derive(Debug)]
pub struct Unfinished {
    _lock: File,
}

impl Unfinished {
    /// Creates the directory if it is missing, and empties it if its creation was interrupted.
    ///
    /// # Errors
    /// Fails if the disk fails, or if another process is creating a data directory there.
    pub fn clear(data_dir: &Path) -> Result<Self, InitFailure> {
        let clear = || {
            match DirBuilder::new().mode(0o700).create(data_dir) {
                Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(error),
                _ => {}
            }
            let lock = File::open(data_dir)?;
            lock.try_lock().map_err(|_| io::Error::other("another process is creating it"))?;
            empty_if_unfinished(data_dir)?;
            Ok(Self { _lock: lock })
        };
        let failed = |source| LogError::Io { operation: "create", path: data_dir.to_owned(), source };
        clear().map_err(|source| InitError::Log(failed(source.into())).into())
    }
}

/// The mark goes last, so that this can be interrupted, too.
fn empty_if_unfinished(data_dir: &Path) -> io::Result<()> {
    let mark = data_dir.join(UNFINISHED_FILE);
    if data_dir.join(IDENTITY_FILE).try_exists()? || !mark.try_exists()? {
        return Ok(());
    }
    for entry in fs::read_dir(data_dir)? {
        let entry = entry?;
        if entry.file_name() == LOST_AND_FOUND {
            continue;
        }
        if entry.file_type()?.is_dir() {
            fs::remove_dir_all(entry.path())?;
        } else if entry.path() != mark {
            fs::remove_file(entry.path())?;
        }
    }
    File::open(data_dir)?.sync_all()?;
    fs::remove_file(mark)
}

/// Whether this is the data directory of a stopped server that has never voted or had an entry, and is not fenced.
fn is_unused(data_dir: &Path) -> bool {
    let Ok(found) = examine(&ReadOnlyDisk, data_dir, &LogOptions::default()) else { return false };
    let is_empty =
        found.log.as_ref().is_ok_and(|log| log.last.index == LogIndex(0) && log.end == LogEnd::Whole);
    let has_not_voted =
        found.hard_state.as_ref().is_ok_and(|it| it.hard_state.vote.is_none() && it.highest_index.is_none());
    let has_state = found.applied.is_some() || found.identity.restored_from().is_some();
    is_empty && has_not_voted && !has_state && found.fenced.is_none()
}

/// Empties the data directory of a stopped server that has never voted or had an entry. Returns whether it has.
///
/// # Errors
/// Fails if the disk fails.
pub fn discard_if_unused(data_dir: &Path) -> io::Result<bool> {
    if !is_unused(data_dir) {
        return Ok(false);
    }
    fs::rename(data_dir.join(IDENTITY_FILE), data_dir.join(UNFINISHED_FILE))?;
    File::open(data_dir)?.sync_all()?;
    empty_if_unfinished(data_dir).map(|()| true)
}
