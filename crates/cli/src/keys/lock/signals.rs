//! The signals that `raftmap lock` receives. Those from a terminal have already reached the command, too.
//!
//! The command inherits blocked and ignored signals, but SIGPIPE and SIGCHLD never as ignored. Real-time signals are not
//! passed on. At a terminal, `raftmap lock` ends by SIGINT if the command does, so that Ctrl-C also stops a calling script.

use std::io;
use std::thread;

use nix::sys::signal::{SigSet, SigmaskHow, Signal, raise};
use nix::unistd::{getpid, getsid};
use raftmap_os::signals::Receiver;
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
#[derive(Clone, Copy)]
pub(super) struct Blocked {
    forwarded: SigSet,
    /// Those that were blocked when this process started.
    inherited: SigSet,
}

/// Blocks all signals that can be passed on, in this thread and those that it will start.
pub(super) fn block() -> io::Result<Blocked> {
    let mut signals = SigSet::empty();
    Signal::iterator()
        .filter(|signal| !NOT_FORWARDED.contains(signal))
        .for_each(|signal| signals.add(signal));
    Ok(Blocked { forwarded: signals, inherited: signals.thread_swap_mask(SigmaskHow::SIG_BLOCK)? })
}

impl Blocked {
    /// Lets `signal` terminate this process. Returns if it was ignored or blocked from the start, as under `nohup`.
    pub(super) fn deliver(&self, signal: Signal) -> io::Result<()> {
        if !self.inherited.contains(signal) {
            SigSet::from(signal).thread_unblock()?;
            raise(signal)?;
            SigSet::from(signal).thread_block()?;
        }
        Ok(())
    }
}

/// Whether the kernel sends `signal` to a terminal's whole foreground job. When a terminal hangs up, it signals only the
/// leader of the session, and the job after that has exited.
fn is_for_whole_job(signal: Signal) -> bool {
    match signal {
        Signal::SIGINT | Signal::SIGQUIT | Signal::SIGWINCH => true,
        Signal::SIGHUP | Signal::SIGCONT => getsid(None) != Ok(getpid()),
        _ => false,
    }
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
        let signals = Receiver::new(blocked.forwarded)?;
        let (sender, received) = mpsc::unbounded_channel();
        // The thread is never joined, and runs until the process exits.
        thread::Builder::new().name("raftmap-signals".to_owned()).spawn(move || {
            while let Ok((signal, may_be_from_terminal)) = signals.wait() {
                let is_from_terminal = may_be_from_terminal && is_for_whole_job(signal);
                if sender.send(Received { signal, is_from_terminal }).is_err() {
                    return;
                }
            }
        })?;
        Ok(Self { blocked, received })
    }

    /// The mask with which this process started.
    pub(super) fn inherited_mask(&self) -> &SigSet {
        &self.blocked.inherited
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
            if !NOT_FATAL.contains(&signal)
                && let Err(error) = self.blocked.deliver(signal)
            {
                return error;
            }
        }
    }
}
