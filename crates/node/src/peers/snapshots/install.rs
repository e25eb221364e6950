//! The thread that installs received chunks in a new store.

use std::fs;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use raftmap_raft::{GroupId, LogIndex};
use raftmap_state::{SnapshotError, SnapshotHeader, SnapshotInstall};
use raftmap_state_disk::{DiskEngine, DiskOptions};
use tokio::sync::{mpsc, oneshot};
use tokio::task::{JoinError, JoinHandle, spawn_blocking};
use tracing::error;

/// The snapshot to install, and its directory.
#[derive(Clone, Debug)]
pub(in crate::peers) struct Plan {
    pub(in crate::peers) group: GroupId,
    pub(in crate::peers) at_least: LogIndex,
    pub(in crate::peers) dir: PathBuf,
    pub(in crate::peers) options: DiskOptions,
}

/// A store that is being filled. That writes to disk, so it has its own thread. Dropping this ends the thread, which
/// removes the directory.
pub(super) struct Install {
    steps: mpsc::Sender<Step>,
    thread: JoinHandle<Result<Installed, InstallError>>,
}

enum Step {
    Chunk(Bytes),
    Token(oneshot::Sender<Bytes>),
}

/// Why a store was not completed. Its directory is removed.
#[derive(Debug, thiserror::Error)]
pub(super) enum InstallError {
    /// The directory exists already. It is left unchanged.
    #[error("{0} exists already")]
    Exists(PathBuf),
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    /// The snapshot is older than requested.
    #[error("the snapshot ends at index {found}, but index {at_least} is needed")]
    TooOld { found: LogIndex, at_least: LogIndex },
    #[error("the installation was cancelled")]
    Abandoned,
    #[error("{0}")]
    Panicked(String),
}

/// A complete and durable store.
pub(super) struct Installed {
    header: SnapshotHeader,
    directory: Directory,
}

impl Install {
    /// Starts with an empty store.
    pub(super) fn start(plan: Plan) -> Self {
        // Limits memory to one waiting chunk, and one that the thread is processing.
        let (steps, taken) = mpsc::channel(1);
        Self { steps, thread: spawn_blocking(move || run(plan, taken)) }
    }

    /// Passes the next chunk to the thread and waits while there is no room. The first one is the header. If the thread
    /// has ended, [`Self::end`] returns the reason.
    pub(super) async fn take(&self, chunk: Bytes) {
        let _ended = self.steps.send(Step::Chunk(chunk)).await;
    }

    /// Returns the position up to which chunks are installed, after those passed so far. `None` if the header has not
    /// arrived, or if the thread has ended.
    pub(super) async fn token(&self) -> Option<Bytes> {
        let (reply, token) = oneshot::channel();
        self.steps.send(Step::Token(reply)).await.ok()?;
        token.await.ok()
    }

    /// Whether the thread has ended, with or without success.
    pub(super) fn has_ended(&self) -> bool {
        self.steps.is_closed()
    }

    /// Waits until the thread ends by itself.
    pub(super) async fn ended(&self) {
        self.steps.closed().await;
    }

    /// Ends the thread, and waits for its cleanup.
    pub(super) async fn end(self) -> Result<Installed, InstallError> {
        drop(self.steps);
        let panicked = |error: JoinError| InstallError::Panicked(error.to_string());
        self.thread.await.map_err(panicked).flatten()
    }
}

impl Installed {
    /// Keeps the directory, and returns the header of the snapshot.
    pub(super) fn keep(mut self) -> SnapshotHeader {
        self.directory.remove = false;
        self.header
    }
}

fn run(plan: Plan, mut steps: mpsc::Receiver<Step>) -> Result<Installed, InstallError> {
    let Plan { group, at_least, dir, options } = plan;
    // Dropped last, when the database in it is closed.
    let directory = Directory::new(dir)?;
    let fresh = DiskEngine::fresh(&directory.path, options).map_err(SnapshotError::Engine)?;
    let ingest = fresh.ingest().map_err(SnapshotError::Engine)?;
    let header_bytes = loop {
        match steps.blocking_recv().ok_or(InstallError::Abandoned)? {
            Step::Chunk(header) => break header,
            Step::Token(nothing_yet) => drop(nothing_yet),
        }
    };
    let mut install = SnapshotInstall::new(group, &header_bytes, ingest)?;
    let found = install.header().applied.position.index;
    if found < at_least {
        return Err(InstallError::TooOld { found, at_least });
    }
    while !install.is_complete() {
        match steps.blocking_recv().ok_or(InstallError::Abandoned)? {
            Step::Chunk(chunk) => install.take(&chunk)?,
            Step::Token(reply) => drop(reply.send(install.token())),
        }
    }
    let header = install.header().clone();
    drop(install.finish()?);
    drop(fresh);
    Ok(Installed { header, directory })
}

/// A directory that is removed on drop, unless it is kept.
struct Directory {
    path: PathBuf,
    remove: bool,
}

impl Directory {
    fn new(path: PathBuf) -> Result<Self, InstallError> {
        // If the check fails, creating the directory fails too, and reports the error.
        if path.try_exists().unwrap_or(false) {
            return Err(InstallError::Exists(path));
        }
        Ok(Self { path, remove: true })
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        if self.remove {
            remove(&self.path);
        }
    }
}

/// Removes an incomplete snapshot. If that fails, it only uses disk space until the next start, since the log does not
/// refer to it.
fn remove(path: &Path) {
    if let Err(error) = fs::remove_dir_all(path)
        && error.kind() != std::io::ErrorKind::NotFound
    {
        error!(path = %path.display(), %error, "cannot delete an incomplete snapshot");
    }
}
