//! The command that runs under the lock, with all processes that it starts.

use std::ffi::{CString, OsString};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::{env, io};

use nix::spawn::{PosixSpawnAttr, PosixSpawnFileActions, PosixSpawnFlags, posix_spawnp};
use nix::sys::signal::{SIGCHLD, SIGPIPE, SigSet};
use rustix::io::Errno;
use rustix::process::{Pid, Signal, WaitOptions, kill_process, wait};
use tokio::signal::unix::{self, SignalKind};

use super::processes::Processes;
use super::signals::Received;

const TOKEN_VARIABLE: &str = "RAFTMAP_LOCK_TOKEN";

pub(super) struct Job {
    pub(super) pid: Pid,
    child_signals: unix::Signal,
    /// The result of waiting for the command. From then on, another process may have its PID.
    status: Option<Result<ExitStatus, Errno>>,
    /// As of the last signal.
    processes: Processes,
    /// The children that this process had before the command, such as the guard.
    others: Processes,
    /// What the processes of the command have in their environment.
    variable: String,
    /// Whether all processes of the command must exit before the lock is released.
    must_exit: bool,
}

impl Job {
    /// Starts `command` with the signals in `mask` blocked.
    pub(super) fn start(command: &[OsString], token: u64, mask: &SigSet) -> io::Result<Self> {
        // This comes first: if SIGCHLD was inherited as ignored, the kernel would discard the exit status.
        let child_signals = unix::signal(SignalKind::child())?;
        SigSet::from(SIGCHLD).thread_unblock()?;
        // A script can die before its children are known. If a sandbox forbids this, only the known ones are awaited.
        raftmap_os::processes::adopt_orphans();
        let variable = format!("{TOKEN_VARIABLE}={token}");
        let others = Processes::own_children(&variable);
        let pid = spawn(command, token, mask)?;
        Ok(Self {
            pid,
            child_signals,
            status: None,
            processes: Processes::new(pid),
            others,
            variable,
            must_exit: false,
        })
    }

    /// Waits until the lock may be released, even if this fails. Cancel-safe.
    pub(super) async fn ended(&mut self) -> io::Result<ExitStatus> {
        let status = self.command_exited().await;
        // After a fatal signal, no process waits for the command's descendants any more.
        if !self.must_exit && status.is_ok_and(|status| status.signal().is_some()) {
            self.signal_all(Signal::TERM);
        }
        if self.must_exit || status.is_err() {
            self.processes.all_exited().await;
        }
        Ok(status?)
    }

    async fn command_exited(&mut self) -> Result<ExitStatus, Errno> {
        loop {
            // This also reaps adopted processes.
            let mut exits = std::iter::from_fn(|| wait(WaitOptions::NOHANG).transpose());
            self.status = self.status.or_else(|| {
                let exited = exits.find(|exit| !exit.is_ok_and(|(pid, _)| pid != self.pid))?;
                Some(exited.map(|(_, status)| ExitStatus::from_raw(status.as_raw())))
            });
            match self.status {
                Some(status) => return status,
                None => self.child_signals.recv().await,
            };
        }
    }

    /// Passes a signal on to the command. SIGTERM, and any signal after its exit, goes to all processes that it started.
    pub(super) fn pass_on(&mut self, received: Received) {
        let Some(signal) = Signal::from_named_raw(received.signal as i32) else { return };
        if received.is_from_terminal {
            self.processes.update();
        } else if signal == Signal::TERM || self.status.is_some() {
            self.signal_all(signal);
        } else {
            self.processes.update();
            // If this fails, the command goes on, and keeps the lock.
            let _is_refused = kill_process(self.pid, signal);
        }
    }

    /// See [`Processes::signal`].
    pub(super) fn signal_all(&mut self, signal: Signal) -> Option<(Pid, Errno)> {
        self.must_exit = true;
        self.processes.adopt(&self.others, &self.variable);
        self.processes.signal(signal)
    }
}

/// `std::process::Command` would pass on the mask of this process, which blocks most signals.
fn spawn(command: &[OsString], token: u64, mask: &SigSet) -> io::Result<Pid> {
    let mut attributes = PosixSpawnAttr::init()?;
    attributes.set_flags(PosixSpawnFlags::POSIX_SPAWN_SETSIGMASK | PosixSpawnFlags::POSIX_SPAWN_SETSIGDEF)?;
    attributes.set_sigmask(mask)?;
    // Rust programs ignore it.
    attributes.set_sigdefault(&SIGPIPE.into())?;
    let variables: Vec<_> = env::vars_os()
        .filter(|(name, _)| name != TOKEN_VARIABLE)
        .chain([(TOKEN_VARIABLE.into(), token.to_string().into())])
        .map(|(name, value)| CString::new([name.as_bytes(), b"=", value.as_bytes()].concat()))
        .collect::<Result<_, _>>()?;
    let words: Vec<_> = command.iter().map(|word| CString::new(word.as_bytes())).collect::<Result<_, _>>()?;
    let files = PosixSpawnFileActions::init()?;
    let run = |words: &[CString]| posix_spawnp(&words[0], &files, &attributes, words, &variables);
    let pid = match run(&words) {
        // A shell takes a file without `#!` for a script.
        Err(nix::Error::ENOEXEC) => {
            let shell = [c"/bin/sh", c"-c", cr#"exec "$0" "$@""#].map(CString::from);
            run(&[&shell[..], &words].concat())?
        }
        spawned => spawned?,
    };
    Ok(Pid::from_raw(pid.as_raw()).expect("a new process has a PID"))
}
