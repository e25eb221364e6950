//! Signal handling of a server: SIGTERM and SIGINT shut it down gracefully, SIGHUP reloads its files.

use std::io::{self, IsTerminal};
use std::process;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use raftmap_node::renewed;
use tokio::signal::unix::{Signal, SignalKind};
use tokio::sync::Notify;

use crate::exit::Failure;
use crate::io::interrupts::catch;

/// How long closing threads and connections may take after the requests have completed or timed out.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);

/// Returns what is notified when standard input is closed.
pub(crate) fn watch_stdin() -> Result<Arc<Notify>, Failure> {
    let ended = Arc::new(Notify::new());
    let closed = Arc::clone(&ended);
    let wait = move || {
        // The content is ignored, and an error counts as the end.
        let _end = io::copy(&mut io::stdin().lock(), &mut io::sink());
        closed.notify_one();
    };
    // A thread that is never joined, because a blocking read of standard input cannot be cancelled.
    let started = thread::Builder::new().name("raftmap-stdin".to_owned()).spawn(wait);
    started.map(|_| ended).map_err(|error| Failure::Failed(format!("cannot start a thread: {error}")))
}

/// The events that shut a server down gracefully.
pub(super) struct Stop {
    terminate: Signal,
    interrupt: Signal,
    /// Sent by `systemctl reload` and log rotation to reload files. Also sent when the terminal closes, in which case
    /// the server must exit.
    hangup: Signal,
    in_terminal: bool,
    stdin_ended: Arc<Notify>,
}

impl Stop {
    pub(super) fn listen(with_stdin: bool) -> Result<Self, Failure> {
        let stdin_ended = if with_stdin { watch_stdin()? } else { Arc::default() };
        Ok(Self {
            terminate: catch(SignalKind::terminate())?,
            interrupt: catch(SignalKind::interrupt())?,
            hangup: catch(SignalKind::hangup())?,
            in_terminal: io::stdin().is_terminal(),
            stdin_ended,
        })
    }

    /// Waits for an event that stops the server, and returns its name. From then on, the process exits within
    /// `timeout`, even if the shutdown hangs.
    pub(super) async fn wait(self, timeout: Duration) -> &'static str {
        let why = self.wait_for_event().await;
        let exit = move || {
            thread::sleep(timeout + CLOSE_TIMEOUT);
            tracing::warn!("exiting although something has not ended in time, such as a write to the disk");
            process::exit(0);
        };
        if let Err(error) = thread::Builder::new().name("raftmap-stop".to_owned()).spawn(exit) {
            tracing::warn!(%error, "no thread to watch the time: shutting down may take longer");
        }
        why
    }

    async fn wait_for_event(mut self) -> &'static str {
        loop {
            tokio::select! {
                _ = self.terminate.recv() => return "SIGTERM",
                _ = self.interrupt.recv() => return "SIGINT",
                () = self.stdin_ended.notified() => return "standard input was closed",
                _ = self.hangup.recv() => {
                    // Once the terminal is closed, standard input is not a terminal any more.
                    if self.in_terminal && !io::stdin().is_terminal() {
                        return "the terminal was closed";
                    }
                    tracing::info!("SIGHUP: loading certificates and users again");
                    renewed::read_anew();
                }
            }
        }
    }
}
