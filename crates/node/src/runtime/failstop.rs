//! Stops a node on the first fatal error, and keeps that error.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::mpsc::channel;
use std::thread::{Builder, JoinHandle};
use std::time::Duration;

use futures::FutureExt;
use raftmap_client::with_causes;
use raftmap_log::LogError;
use raftmap_os::descriptors::{RetryScope, is_lack};
use raftmap_raft::NodeId;
use raftmap_replica::StopKind;
use raftmap_state::StateError;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio_util::task::TaskTracker;

use super::state_dirs::StateDirs;
use crate::peers::FetchError;

/// Follows each advice that needs a leader.
pub const LOST_MAJORITY: &str =
    "If a majority of the servers has lost its data, follow \"A lost majority\" in docs/recover.md";

/// Why a running node stopped. Nothing is retried: writes that were not acknowledged have an unknown outcome. The
/// program should exit with this error as its last line.
#[derive(Clone, Debug, thiserror::Error)]
pub enum NodeError {
    /// The log or its disk failed.
    #[error("the log failed: {0}")]
    Log(Arc<LogError>),
    /// The state machine or its engine failed.
    #[error("the state machine failed: {}", with_causes(&**.0))]
    State(Arc<StateError>),
    /// A directory of a state machine cannot be created or removed.
    #[error("cannot create or delete a directory of the state machine: {0}")]
    StateDirs(Arc<std::io::Error>),
    /// A snapshot cannot be stored: this server's disk failed, or an invariant is violated.
    #[error("cannot store a snapshot from another server: {}", with_causes(&**.0))]
    Snapshot(Arc<FetchError>),
    /// An invariant is violated.
    #[error("internal error on the {thread} thread, please report it: {message}")]
    Panicked {
        /// The thread.
        thread: &'static str,
        /// The panic message.
        message: String,
    },
    /// The operating system could not start a thread.
    #[error("cannot start the {thread} thread: {source}")]
    Thread {
        /// The thread.
        thread: &'static str,
        /// The error of the operating system.
        source: Arc<std::io::Error>,
    },
    /// This server was removed, is refused, or has data that it cannot use. [`StopCause`] tells which.
    #[error("this server cannot take part in the cluster: {0}")]
    Expelled(String),
    /// The cluster knows this server with another data directory.
    #[error(
        "{reason}: as an operator, run `raftmap member replace {id} {new_id}={addresses}`, and start the new server \
         with an empty data directory (docs/recover.md, \"A lost disk\"). {LOST_MAJORITY}"
    )]
    DataLost {
        /// Why the other servers refuse it.
        reason: String,
        /// The ID of this server.
        id: NodeId,
        /// An unused ID for the server that replaces it.
        new_id: NodeId,
        /// The addresses of this server, in the format of `raftmap member`.
        addresses: String,
    },
}

impl NodeError {
    /// Whether a file could not be opened, because the limit of open files is reached.
    fn lacks_descriptors(&self) -> bool {
        match self {
            Self::Log(error) => matches!(&**error, LogError::Io { source, .. } if is_lack(source)),
            Self::State(error) => error.lacks_descriptors(),
            Self::StateDirs(error) => is_lack(error),
            _ => false,
        }
    }
}

impl From<LogError> for NodeError {
    fn from(error: LogError) -> Self {
        Self::Log(Arc::new(error))
    }
}

impl From<StateError> for NodeError {
    fn from(error: StateError) -> Self {
        Self::State(Arc::new(error))
    }
}

/// What a program needs to know to react to the stop of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StopCause {
    /// It was removed from the cluster. Do not start it again.
    Removed,
    /// The cluster refuses it, for example because it knows it with another data directory.
    Refused,
    /// Its disk failed, its data is unusable, or an invariant is violated.
    Failed,
}

/// Why a running node stopped.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct NodeStop {
    /// For decisions.
    pub cause: StopCause,
    /// For the operator.
    pub error: NodeError,
    /// Whether the files of the state machine may be damaged.
    is_state_suspect: bool,
}

impl NodeStop {
    /// A stop that the replica of server `id` has decided. `addresses` are those of that server.
    pub(crate) fn of_replica(kind: StopKind, reason: String, id: NodeId, addresses: &str) -> Self {
        let cause = match kind {
            StopKind::Removed => StopCause::Removed,
            StopKind::DataLost { .. } | StopKind::Refused => StopCause::Refused,
            StopKind::StateUnreadable | StopKind::StateOfOtherLog => StopCause::Failed,
        };
        let error = match kind {
            StopKind::DataLost { unused_id } => {
                NodeError::DataLost { reason, id, new_id: unused_id, addresses: addresses.to_owned() }
            }
            _ => NodeError::Expelled(reason),
        };
        Self { cause, error, is_state_suspect: kind == StopKind::StateUnreadable }
    }

    /// A stop after an error of the disk or of this program.
    fn of_error(error: NodeError) -> Self {
        let is_state_suspect =
            matches!(error, NodeError::State(_) | NodeError::Panicked { .. }) && !error.lacks_descriptors();
        Self { cause: StopCause::Failed, error, is_state_suspect }
    }
}

/// Time limit for marking the state machine as suspect while the node stops.
const SUSPECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Stops a node. Clones share their state.
#[derive(Clone, Debug)]
pub(crate) struct Failstop {
    reason: Arc<watch::Sender<Option<NodeStop>>>,
    states: StateDirs,
    threads: TaskTracker,
    /// Lets the node's threads wait for file descriptors, as long as its replica runs.
    pub(crate) retry_scope: RetryScope,
}

impl Failstop {
    pub(crate) fn new(states: StateDirs) -> Self {
        Self {
            reason: Arc::new(watch::Sender::new(None)),
            states,
            threads: TaskTracker::new(),
            retry_scope: RetryScope::default(),
        }
    }

    /// Stops the node because of an error.
    pub(crate) fn fail(&self, error: NodeError) {
        self.stop(NodeStop::of_error(error));
    }

    /// Stops the node. Only the first reason is kept. If the state machine's files may be damaged, the next start
    /// verifies them all: otherwise, it could hit the same damage again.
    pub(crate) fn stop(&self, stop: NodeStop) {
        if !self.has_failed() && stop.is_state_suspect {
            self.suspect_state();
        }
        self.reason.send_if_modified(|reason| {
            let first = reason.is_none();
            if first {
                tracing::error!(error = %stop.error, "fatal error: this server stops");
                *reason = Some(stop);
            }
            first
        });
    }

    /// Marks the state machine as suspect. The disk itself may have failed, so this waits only briefly.
    fn suspect_state(&self) {
        let (states, (done, is_done)) = (self.states.clone(), channel());
        let marking =
            Builder::new().name("raftmap-suspect".to_owned()).spawn(move || done.send(states.suspect()));
        if marking.is_err() || !matches!(is_done.recv_timeout(SUSPECT_TIMEOUT), Ok(Ok(()))) {
            tracing::error!(
                "cannot record that the state machine failed: the next start might skip verifying its files; \
                 run `raftmap check` on the data directory before you restart"
            );
        }
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.reason.borrow().is_some()
    }

    /// Whether [`Self::threads_ended`] waits.
    pub(crate) fn is_closing(&self) -> bool {
        self.threads.is_closed()
    }

    /// Waits for all that [`Self::spawn`] and [`Self::spawn_on`] have started.
    pub(crate) async fn threads_ended(&self) {
        self.threads.close();
        self.threads.wait().await;
    }

    pub(crate) fn has_threads(&self) -> bool {
        !self.threads.is_empty()
    }

    /// Why the node has stopped, if it has.
    pub(crate) fn stop_reason(&self) -> Option<NodeStop> {
        self.reason.borrow().clone()
    }

    /// Waits until the node has failed.
    pub(crate) async fn stopped(&self) -> NodeStop {
        let mut receiver = self.reason.subscribe();
        let reason = receiver.wait_for(Option::is_some).await;
        let reason = reason.expect("the sender lives in self");
        reason.clone().expect("waited for it")
    }

    /// Runs `body` as a task on `runtime`. An error or panic stops the node.
    pub(crate) fn spawn_on(
        &self,
        runtime: &Handle,
        name: &'static str,
        body: impl Future<Output = Result<(), NodeError>> + Send + 'static,
    ) {
        let failstop = self.clone();
        runtime.spawn(self.threads.track_future(async move {
            if let Err(error) = ended(name, AssertUnwindSafe(body).catch_unwind().await) {
                failstop.fail(error);
            }
        }));
    }

    /// Runs `body` on its own thread, which waits if it lacks a file descriptor. An error or panic stops the node.
    pub(crate) fn spawn(
        &self,
        name: &'static str,
        body: impl FnOnce() -> Result<(), NodeError> + Send + 'static,
    ) -> Result<JoinHandle<()>, NodeError> {
        let (failstop, running) = (self.clone(), self.threads.token());
        let guarded = move || {
            let _running = running;
            let body = || failstop.retry_scope.during(body);
            match ended(name, catch_unwind(AssertUnwindSafe(body))) {
                Err(error) if failstop.retry_scope.has_ended() && error.lacks_descriptors() => {
                    tracing::warn!(%error, "stopping with unfinished work; no acknowledged write is lost");
                }
                Err(error) => failstop.fail(error),
                Ok(()) => {}
            }
        };
        Builder::new()
            .name(format!("raftmap-{name}"))
            .spawn(guarded)
            .map_err(|error| NodeError::Thread { thread: name, source: Arc::new(error) })
    }
}

/// Converts a panic of `body` to an error.
fn ended(thread: &'static str, body: std::thread::Result<Result<(), NodeError>>) -> Result<(), NodeError> {
    body.unwrap_or_else(|panic| Err(NodeError::Panicked { thread, message: message_of(panic.as_ref()) }))
}

fn message_of(panic: &(dyn Any + Send)) -> String {
    panic
        .downcast_ref::<String>()
        .map(String::as_str)
        .or_else(|| panic.downcast_ref::<&str>().copied())
        .unwrap_or("no message")
        .to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_cause_of_a_stop_does_not_depend_on_its_text() {
        for (kind, cause, is_suspect) in [
            (StopKind::Removed, StopCause::Removed, false),
            (StopKind::Refused, StopCause::Refused, false),
            (StopKind::DataLost { unused_id: NodeId(4) }, StopCause::Refused, false),
            (StopKind::StateUnreadable, StopCause::Failed, true),
            (StopKind::StateOfOtherLog, StopCause::Failed, false),
        ] {
            let folder = tempfile::tempdir().unwrap();
            let failstop = Failstop::new(StateDirs::new(folder.path()));
            failstop.stop(NodeStop::of_replica(kind, "a file was removed".to_owned(), NodeId(1), "a:1,a:2"));
            failstop.fail(StateError::Stopped.into());
            let stop = failstop.stopped().await;
            assert_eq!((stop.cause, failstop.states.is_suspect().unwrap()), (cause, is_suspect), "{kind:?}");
            match kind {
                StopKind::DataLost { .. } => assert!(stop.error.to_string().contains("replace 1 4=a:1,a:2")),
                _ => assert!(matches!(stop.error, NodeError::Expelled(_)), "{stop:?}"),
            }
        }
    }

    #[test]
    fn only_errors_that_the_state_machine_may_have_caused_make_it_suspect() {
        let folder = tempfile::tempdir().unwrap();
        let states = StateDirs::new(folder.path());
        Failstop::new(states.clone()).fail(NodeError::Expelled("it was removed".to_owned()));
        assert!(!states.is_suspect().unwrap());
        for error in [
            NodeError::from(StateError::Stopped),
            NodeError::Panicked { thread: "state", message: "a bug".to_owned() },
        ] {
            Failstop::new(states.clone()).fail(error);
            assert!(states.is_suspect().unwrap());
            states.clear().unwrap();
        }
        let failstop = Failstop::new(states.clone());
        failstop.spawn("state", || panic!("a bug")).unwrap().join().unwrap();
        assert!(failstop.has_failed() && states.is_suspect().unwrap());
    }
}
