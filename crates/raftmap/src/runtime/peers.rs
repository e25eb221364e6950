//! The thread of the replica and of the peer connections. Heartbeats never wait for work on client requests, nor for
//! another thread to wake.

use std::convert::Infallible;
use std::io;
use std::net::{SocketAddr, TcpListener as StdListener};
use std::sync::{Arc, mpsc};
use std::thread;

use tokio::net::TcpListener;
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot::{self, Sender};

use super::failstop::NodeError;
use crate::peers::{PeerSink, Peers, PeersConfig, SnapshotSource};

/// The runtime of the replica and of the peer connections. One thread can process more than a disk can write, and tasks
/// on the same thread can wake each other without waking another thread.
///
/// It is a single-threaded runtime, whose tasks and timers have less overhead.
pub(crate) struct PeersRuntime {
    handle: Handle,
    /// The thread stops when this is dropped. Dropping does not wait for that, since it may happen in a task on the
    /// thread.
    _alive: Sender<Infallible>,
}

impl PeersRuntime {
    /// Starts the thread.
    ///
    /// # Errors
    /// Fails if the thread cannot be started.
    pub(crate) fn start() -> Result<Self, NodeError> {
        let failed = |error| NodeError::Thread { thread: "peers", source: Arc::new(error) };
        let (sender, receiver) = mpsc::channel();
        let (alive, stopped) = oneshot::channel();
        // The thread creates the runtime itself: otherwise, a failure here could drop it within another runtime, which
        // panics.
        let run = move || match Builder::new_current_thread().enable_all().build() {
            Ok(runtime) => {
                let _receiver_gone = sender.send(Ok(runtime.handle().clone()));
                let _stopped = runtime.block_on(stopped);
                runtime.shutdown_background();
            }
            Err(error) => drop(sender.send(Err(error))),
        };
        thread::Builder::new().name("raftmap-peers".to_owned()).spawn(run).map_err(failed)?;
        let handle = receiver.recv().expect("the thread reports the result of its start").map_err(failed)?;
        Ok(Self { handle, _alive: alive })
    }

    /// A handle to start tasks on this thread.
    pub(crate) fn handle(&self) -> Handle {
        self.handle.clone()
    }

    /// Listens on `address` and connects to other servers, on this runtime.
    ///
    /// # Errors
    /// Fails if the server cannot listen on the address.
    pub(crate) fn listen(
        &self,
        address: SocketAddr,
        config: PeersConfig,
        sink: impl PeerSink,
        source: impl SnapshotSource,
    ) -> io::Result<Peers> {
        let _inside = self.handle.enter();
        let listener = StdListener::bind(address)?;
        listener.set_nonblocking(true)?;
        Ok(Peers::start(config, TcpListener::from_std(listener)?, sink, source))
    }
}
