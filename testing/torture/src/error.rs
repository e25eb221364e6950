//! Why a run fails.

use std::io;
use std::path::PathBuf;
use std::process::ExitStatus;

use raftmap_local_cluster::LocalClusterError;
use raftmap_raft::NodeId;

/// Why a run stops early. The folder of the run is kept.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// A server did not respond as expected.
    #[error(transparent)]
    Cluster(#[from] LocalClusterError),
    /// A system call or a program failed.
    #[error("cannot {operation}: {source}")]
    Machine { operation: &'static str, source: io::Error },
    /// A server exited unexpectedly.
    #[error("server {id} exited unexpectedly; its last log line: {last_line}")]
    Unexpected {
        id: NodeId,
        /// The last line of the server's log.
        last_line: String,
    },
    /// A removed server exited with the wrong code, or did not log the reason.
    #[error("server {id} was removed, but exited with {status}; its last log line: {last_line}")]
    WrongExit {
        id: NodeId,
        status: ExitStatus,
        /// The last line of the server's log.
        last_line: String,
    },
    /// A membership change had an unexpected result.
    #[error("{0}")]
    Members(String),
    #[error("a client process failed: {0}")]
    Client(String),
    /// The history is not linearizable.
    #[error("{verdict}\nhistory: {}", .history.display())]
    History { verdict: String, history: PathBuf },
    /// A watch failed, or did not catch up.
    #[error("a watch failed: {0}")]
    Watch(String),
    /// Two workers held the lock at the same time, or a write under the lock was lost.
    #[error("a lock failed: {0}")]
    Lock(String),
    /// A Redis client received a wrong response.
    #[error("Redis clients: {0}")]
    Redis(String),
    /// Transactions are not strictly serializable, or too few of them succeeded.
    #[error("transactions {0}")]
    Transactions(String),
    /// The history of etcd's clients is wrong, or too few of their calls succeeded.
    #[error("etcd's clients: {reason}\nhistory: {}", .history.display())]
    Etcd { reason: String, history: PathBuf },
    /// A client was harmed by others, or the server needed too much memory.
    #[error("beside misbehaving clients: {0}")]
    Neighbors(String),
    /// A server that lags or restarts exceeds a bound, or holds up the others.
    #[error("{0}")]
    Unequal(String),
    /// A copy of a server was taken for the original, or has not worked on its own.
    #[error("a twin of server {0}")]
    Twin(String),
    /// Under constant load, a resource or a latency keeps growing, or nothing succeeds.
    #[error("{0}")]
    Soak(String),
    /// The data of the servers differs.
    #[error("{0}")]
    Differs(String),
    /// A key does not have its expected value at the end of the run.
    #[error("{key}: it was {was} at the end of its round, and is {is} at the end of the run")]
    Lost { key: String, was: String, is: String },
    /// Rounds on hosts have broken rules. There is one line for each violation.
    #[error("{}", .0.join("\n"))]
    Rules(Vec<String>),
    /// The machine does not support a fault that was requested.
    #[error("this machine does not support these faults: {0}")]
    Unsupported(String),
}

impl Failure {
    /// Whether the servers caused the failure, not the machine or this program.
    pub fn is_broken_guarantee(&self) -> bool {
        match self {
            Self::Cluster(_) | Self::Unexpected { .. } | Self::History { .. } | Self::Soak(_) => true,
            Self::Watch(_) | Self::Lock(_) | Self::Redis(_) | Self::Etcd { .. } | Self::Neighbors(_) => true,
            Self::Differs(_) | Self::Lost { .. } | Self::WrongExit { .. } | Self::Members(_) => true,
            Self::Unequal(_) | Self::Twin(_) | Self::Rules(_) | Self::Transactions(_) => true,
            Self::Machine { .. } | Self::Client(_) | Self::Unsupported(_) => false,
        }
    }
}

pub(crate) fn machine_error(operation: &'static str) -> impl FnOnce(io::Error) -> Failure {
    move |source| Failure::Machine { operation, source }
}
