//! The signals that `raftmap lock` receives. They are blocked and read from a signalfd, which unlike a handler shows
//! whether a terminal sent them. In that case, the command has already received them, too.

use std::io;
use std::thread;

use nix::libc::SI_KERNEL;
use nix::sys::signal::{SigSet, Signal, raise};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use tokio::sync::mpsc;

/// Signals that concern this process alone: they report its own faults and children, or stop it.
const NOT_FORWARDED: [Signal; 13] = [
    Signal::SIGKILL,
    Signal::SIGSTOP,
    Signal::SIGTSTP,
    Signal::SIGTTIN,
    Signal::SIGTTOU,
    Signal::SIGCHLD,
    Signal::SIGPIPE,
    Signal::SIGSEGV,
    Signal::SIGBUS,
    Signal::SIGFPE,
    Signal::SIGILL,
    Signal::SIGTRAP,
    Signal::SIGSYS,
];

/// Signals that are ignored while waiting for the lock. Programs use some of them to reopen their log files.
const NOT_FATAL: [Signal; 5] =
    [Signal::SIGUSR1, Signal::SIGUSR2, Signal::SIGCONT, Signal::SIGURG, Signal::SIGWINCH];

/// Blocked signals.
pub(super) struct Blocked(SigSet);

/// Blocks all signals that can be passed on, in this thread and those that it will start.
pub(super) fn block() -> io::Result<Blocked> {
    let mut signals = SigSet::empty();
    Signal::iterator()
        .filter(|signal| !NOT_FORWARDED.contains(signal))
        .for_each(|signal| signals.add(signal));
    signals.thread_block()?;
    Ok(Blocked(signals))
}

/// A signal that this process has received.
#[derive(Clone, Copy, Debug)]
pub(super) struct Received {
    pub(super) signal: Signal,
    /// Whether a terminal sent it to all processes of its foreground job.
    pub(super) is_from_terminal: bool,
}

/// The signals as they arrive.
pub(super) struct Signals {
    blocked: Blocked,
    received: mpsc::UnboundedReceiver<Received>,
}

impl Signals {
    pub(super) fn new(blocked: Blocked) -> io::Result<Self> {
        let signals = SignalFd::with_flags(&blocked.0, SfdFlags::SFD_CLOEXEC)?;
        let (sender, received) = mpsc::unbounded_channel();
        // The thread is never joined, and runs until the process exits.
        thread::Builder::new().name("raftmap-signals".to_owned()).spawn(move || {
            while let Ok(Some(read)) = signals.read_signal() {
                let number = i32::try_from(read.ssi_signo).unwrap_or_default();
                let Ok(signal) = Signal::try_from(number) else { continue };
                if sender.send(Received { signal, is_from_terminal: read.ssi_code == SI_KERNEL }).is_err() {
                    return;
                }
            }
        })?;
        Ok(Self { blocked, received })
    }

    /// Waits for the next signal.
    pub(super) async fn next(&mut self) -> Received {
        match self.received.recv().await {
            Some(received) => received,
            None => std::future::pending().await,
        }
    }

    /// Terminates this process when a fatal signal arrives, as if it were not blocked. Returns only if that fails.
    pub(super) async fn exit_on_signal(&mut self) -> io::Error {
        loop {
            let signal = self.next().await.signal;
            if !NOT_FATAL.contains(&signal) {
                let raised = self.blocked.0.thread_unblock().and_then(|()| raise(signal));
                return raised
                    .err()
                    .map_or_else(|| io::Error::other(format!("received {signal}")), Into::into);
            }
        }
    }
}
