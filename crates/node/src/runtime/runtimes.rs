//! The threads of the replica and of the peer connections. Heartbeats never wait for work on client requests.
//!
//! The busiest thread limits the rate of writes. So from four cores on, the replica, the peer connections and the state
//! machine each have one. Then a write needs four more wake-ups. That adds latency if few clients write, and lowers the
//! rate on a machine with two cores. `--cores 3` avoids the wake-ups, but leaves only two threads for clients.

use std::convert::Infallible;
use std::num::NonZeroUsize;
use std::sync::{Arc, Mutex, mpsc};
use std::thread::{self, JoinHandle};

use raftmap_state::locked;
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot::{self, Sender};

use super::failstop::NodeError;

/// How the work for a write is divided between threads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Threading {
    /// One thread runs the replica and the peer connections, and applies most entries. This needs the fewest wake-ups.
    Combined,
    /// The peer connections have their own thread, and the state machine's thread applies all but the smallest batches.
    /// This raises the maximum rate of writes.
    Separate,
}

impl Threading {
    /// With fewer than four cores, separate threads would only compete with those of the client port and the log.
    pub(crate) fn for_cores(cores: NonZeroUsize) -> Self {
        if cores.get() < 4 { Self::Combined } else { Self::Separate }
    }
}

/// The runtimes of the replica and of the peer connections.
pub(crate) struct Runtimes {
    peers: RuntimeThread,
    /// `None`: the replica runs with the peer connections.
    replica: Option<RuntimeThread>,
}

impl Runtimes {
    /// Starts the threads.
    ///
    /// # Errors
    /// Fails if a thread cannot be started.
    pub(crate) fn start(threading: Threading) -> Result<Self, NodeError> {
        let replica = (threading == Threading::Separate).then(|| RuntimeThread::start("replica"));
        Ok(Self { replica: replica.transpose()?, peers: RuntimeThread::start("peers")? })
    }

    /// Cancels their tasks, and blocks until their threads have ended.
    pub(crate) fn stop(&self) {
        self.replica.iter().chain([&self.peers]).for_each(RuntimeThread::stop);
    }

    /// The runtime of the peer connections.
    pub(crate) fn peers(&self) -> Handle {
        self.peers.handle.clone()
    }

    /// The runtime of the replica's driver.
    pub(crate) fn replica(&self) -> Handle {
        self.replica.as_ref().unwrap_or(&self.peers).handle.clone()
    }
}

/// A thread with a single-threaded runtime, whose tasks and timers have less overhead.
struct RuntimeThread {
    handle: Handle,
    /// The thread stops when this is dropped. Dropping does not wait for that, since it may happen in a task on the
    /// thread.
    alive: Mutex<Option<(Sender<Infallible>, JoinHandle<()>)>>,
}

impl RuntimeThread {
    fn start(name: &'static str) -> Result<Self, NodeError> {
        let failed = |error| NodeError::Thread { thread: name, source: Arc::new(error) };
        let (sender, receiver) = mpsc::channel();
        let (alive, stopped) = oneshot::channel();
        // The thread creates the runtime itself: otherwise, a failure here could drop it within another runtime, which
        // panics.
        let run = move || match Builder::new_current_thread().enable_all().build() {
            Ok(runtime) => {
                let _receiver_gone = sender.send(Ok(runtime.handle().clone()));
                let _stopped = runtime.block_on(stopped);
            }
            Err(error) => drop(sender.send(Err(error))),
        };
        let thread = thread::Builder::new().name(format!("raftmap-{name}")).spawn(run).map_err(failed)?;
        let handle = receiver.recv().expect("the thread reports the result of its start").map_err(failed)?;
        Ok(Self { handle, alive: Mutex::new(Some((alive, thread))) })
    }

    fn stop(&self) {
        if let Some((alive, thread)) = locked(&self.alive).take() {
            drop(alive);
            // A panic was already logged.
            let _panicked = thread.join();
        }
    }
}
