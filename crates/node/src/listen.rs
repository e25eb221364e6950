//! The loop that accepts the connections of a port, and the tasks that serve them.

use std::future::ready;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::{Duration, Instant};

use socket2::SockRef;
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::warn;

use crate::repeats::Repeats;

/// Pause after a failed `accept`. The process may be out of file descriptors: each further attempt would fail at once,
/// too.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Passes each connection to `accepted`, with the address of its other end, until `stop` is cancelled. Further
/// connections wait until its future has completed.
pub(crate) async fn accept<F: Future<Output = ()>>(
    listener: TcpListener,
    stop: &CancellationToken,
    mut accepted: impl FnMut(TcpStream, SocketAddr) -> F,
) {
    let failures = Repeats::default();
    while let Some(result) = stop.run_until_cancelled(listener.accept()).await {
        match result {
            // A dual-stack socket reports IPv4 addresses as ::ffff:10.0.0.1.
            Ok((socket, from)) => {
                accepted(socket, SocketAddr::new(from.ip().to_canonical(), from.port())).await
            }
            Err(error) => {
                if let Some(repeats) = failures.log(None, &error.to_string(), Instant::now()) {
                    let port = listener.local_addr().ok().map(|address| address.port());
                    warn!(%error, port, repeats = repeats.field(), "cannot accept a connection");
                }
                sleep(RETRY_DELAY).await;
            }
        }
    }
}

/// A port that serves each connection in a task. Dropping it stops them, without waiting.
pub struct OpenPort {
    address: SocketAddr,
    stop: CancellationToken,
    tasks: TaskTracker,
}

impl OpenPort {
    /// Calls `serve` for each connection until `stop` is cancelled. Needs a tokio runtime.
    ///
    /// # Errors
    /// Fails if the listener's address cannot be determined.
    pub fn open<F: Future<Output = ()> + Send + 'static>(
        listener: TcpListener,
        stop: CancellationToken,
        serve: impl Fn(TcpStream, SocketAddr) -> F + Send + 'static,
    ) -> io::Result<Self> {
        // All clients of a failed server arrive at once. The kernel lowers this to its own limit.
        SockRef::from(&listener).listen(i32::MAX)?;
        let port = Self { address: listener.local_addr()?, stop: stop.clone(), tasks: TaskTracker::new() };
        let tasks = port.tasks.clone();
        port.tasks.spawn(async move {
            accept(listener, &stop, move |socket, from| {
                tasks.spawn(serve(socket, from));
                ready(())
            })
            .await;
        });
        Ok(port)
    }

    /// Like [`Self::open`], for a Unix socket. Its clients appear with the loopback address.
    pub(crate) fn open_unix<F: Future<Output = ()> + Send + 'static>(
        listener: UnixListener,
        stop: CancellationToken,
        serve: impl Fn(UnixStream, SocketAddr) -> F + Send + 'static,
    ) -> Self {
        let (address, tasks) = (SocketAddr::from((Ipv4Addr::LOCALHOST, 0)), TaskTracker::new());
        let port = Self { address, stop, tasks: tasks.clone() };
        port.run_while_open(async move {
            loop {
                match listener.accept().await {
                    Ok((socket, _)) => drop(tasks.spawn(serve(socket, address))),
                    Err(_) => sleep(RETRY_DELAY).await,
                }
            }
        });
        port
    }

    /// The address that it listens on.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Runs `task` until the port is closed.
    pub fn run_while_open(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.tasks.spawn(self.stop.clone().run_until_cancelled_owned(task));
    }

    /// Accepts no further connections, tells the open ones to stop, and waits for them.
    pub async fn close(self) {
        self.stop.cancel();
        self.tasks.close();
        self.tasks.wait().await;
    }
}

impl Drop for OpenPort {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}
