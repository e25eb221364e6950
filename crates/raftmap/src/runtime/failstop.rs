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
use raftmap_raft::NodeId;
use raftmap_state::StateError;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task;

use super::state_dirs::StateDirs;
use crate::peers::FetchError;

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
    #[error("cannot store a snapshot from another server: {0}")]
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
    /// The cluster refuses this server in its current state.
    #[error("this server cannot take part in the cluster: {0}")]
    Expelled(String),
    /// The cluster knows this server with another data directory.
    #[error(
        "{reason}: delete its data directory, start a server with the ID {new_id} in its place \
         (docs/members.md, \"Replace a server\"), and run `raftmap member replace {id} {new_id}={addresses}`"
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

/// Time limit for marking the state machine as suspect while the node stops.
const SUSPECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Stops a node. Clones share their state.
#[derive(Clone, Debug)]
pub(crate) struct Failstop {
    reason: Arc<watch::Sender<Option<NodeError>>>,
    states: StateDirs,
}

impl Failstop {
    pub(crate) fn new(states: StateDirs) -> Self {
        Self { reason: Arc::new(watch::Sender::new(None)), states }
    }

    /// Stops the node. Only the first error is kept. If the state machine's files may be damaged, the next start
    /// verifies them all: otherwise, it could hit the same damage again.
    pub(crate) fn fail(&self, error: NodeError) {
        if !self.has_failed() && matches!(error, NodeError::State(_) | NodeError::Panicked { .. }) {
            self.suspect_state();
        }
        self.reason.send_if_modified(|reason| {
            let first = reason.is_none();
            if first {
                tracing::error!(%error, "fatal error: this server stops");
                *reason = Some(error);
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

    /// The error that stopped the node, if any.
    pub(crate) fn reason(&self) -> Option<NodeError> {
        self.reason.borrow().clone()
    }

    /// Waits until the node has failed.
    pub(crate) async fn failed(&self) -> NodeError {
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
    ) -> task::JoinHandle<()> {
        let failstop = self.clone();
        runtime.spawn(async move {
            if let Err(error) = ended(name, AssertUnwindSafe(body).catch_unwind().await) {
                failstop.fail(error);
            }
        })
    }

    /// Runs `body` on its own thread. An error or panic stops the node.
    pub(crate) fn spawn(
        &self,
        name: &'static str,
        body: impl FnOnce() -> Result<(), NodeError> + Send + 'static,
    ) -> Result<JoinHandle<()>, NodeError> {
        let failstop = self.clone();
        let guarded = move || {
            if let Err(error) = ended(name, catch_unwind(AssertUnwindSafe(body))) {
                failstop.fail(error);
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
