//! Errors of local clusters.

use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::Duration;

use raftmap_client::SetupError;
use raftmap_raft::NodeId;

use raftmap_node::node::InitFailure;
use raftmap_node::tls::certs::CertsError;

/// An error of a local cluster.
#[derive(Debug, thiserror::Error)]
pub enum LocalClusterError {
    /// `raftmap init --join` failed.
    #[error("cannot create the data directory of server {id}: {said}")]
    Join {
        /// The server.
        id: NodeId,
        /// Its standard error.
        said: String,
    },
    /// A file or process could not be handled.
    #[error("cannot {operation} {}: {source}", .path.display())]
    Io {
        /// The operation, as a verb.
        operation: &'static str,
        /// The file or program.
        path: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
    /// Certificates could not be created.
    #[error(transparent)]
    Certs(#[from] CertsError),
    /// A data directory could not be created.
    #[error(transparent)]
    Init(#[from] InitFailure),
    /// The client could not connect.
    #[error(transparent)]
    Client(#[from] SetupError),
    /// A server exited during its start.
    #[error("server {id} exited ({status}) before it was ready; the end of its log:\n{last_lines}")]
    Ended {
        /// The server.
        id: NodeId,
        /// Its exit status.
        status: ExitStatus,
        /// The end of its log.
        last_lines: String,
    },
    /// A server did not reach the expected state within a minute.
    #[error("server {id} is not {awaited} after {} s; the end of its log:\n{last_lines}", EVENT_TIMEOUT.as_secs())]
    TimedOut {
        /// The server.
        id: NodeId,
        /// The expected state.
        awaited: &'static str,
        /// The end of its log.
        last_lines: String,
    },
    /// No leader was elected.
    #[error("no leader after {} s", EVENT_TIMEOUT.as_secs())]
    NoLeader,
    /// The servers did not reach the same state.
    #[error("the servers do not have the same state after {} s; their status:{said}", EVENT_TIMEOUT.as_secs())]
    NoAgreement {
        /// The status of each server.
        said: String,
    },
    /// The server is unknown or not running.
    #[error("server {0} is not running")]
    NotRunning(NodeId),
    /// The server is already running.
    #[error("server {0} is already running")]
    Running(NodeId),
}

impl LocalClusterError {
    pub(crate) fn io(operation: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Io { operation, path: path.to_owned(), source }
    }
}

/// Time limit for expected events. It is generous, since it only ends failed waits.
pub(crate) const EVENT_TIMEOUT: Duration = Duration::from_secs(60);
