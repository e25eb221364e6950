//! The guard: a watchdog process that terminates the command if `raftmap lock` is killed, or is stopped for so long
//! that others can take the lock.

use std::io;
use std::os::fd::AsFd;
use std::process::{ExitCode, Stdio};
use std::time::Duration;

use nix::sys::signal::SigSet;
use raftmap_client::Moment;
use rustix::process::{Pid, Signal};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::unix::pipe;
use tokio::process::{Child, ChildStdin, Command};

use super::processes::Processes;
use crate::client::connect::block_on;
use crate::exit::Failure;

/// The name under which this program runs as a guard. `ps` shows it.
const NAME: &str = "raftmap-lock-guard";

/// The last message, sent after the command has exited. The first message is the command's PID. Each one in between is
/// the number of milliseconds until the command must be killed.
const DONE: u64 = 0;

/// How often to kill processes that have not exited yet.
const KILL_INTERVAL: Duration = Duration::from_secs(1);

/// The search for new processes takes at most this fraction of the time, so that messages do not pile up.
const SEARCH_FRACTION: u32 = 100;

/// A running guard. If this is dropped without [`Self::finish`], the guard terminates the command.
pub(super) struct Guard {
    process: Child,
    messages: ChildStdin,
}

impl Guard {
    pub(super) fn start() -> io::Result<Self> {
        let mut guard = Command::new(raftmap_os::processes::own_program()?);
        guard.arg0(NAME).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        // In its own process group, the guard does not receive the terminal's signals to the foreground job.
        let mut process = guard.process_group(0).spawn()?;
        let messages = process.stdin.take().ok_or_else(|| io::Error::other("the guard has no input"))?;
        Ok(Self { process, messages })
    }

    /// Guards the command `pid`, which must be killed after `time_left` unless [`Self::extend`] is called.
    pub(super) async fn watch(&mut self, pid: Pid, time_left: Duration) {
        self.send(pid.as_raw_pid().unsigned_abs().into()).await;
        self.extend(time_left).await;
    }

    /// Sets the time after which the command must be killed.
    pub(super) async fn extend(&mut self, time_left: Duration) {
        self.send(u64::try_from(time_left.as_millis()).unwrap_or(u64::MAX).max(1)).await;
    }

    /// Stops the guard after the command has exited.
    pub(super) async fn finish(mut self) {
        self.send(DONE).await;
        let _status = self.process.wait().await;
    }

    async fn send(&mut self, message: u64) {
        // Fails only if the guard was killed.
        let _is_gone = self.messages.write_all(&message.to_le_bytes()).await;
    }
}

/// Whether this process is a guard.
pub(crate) fn is_guard() -> bool {
    std::env::args_os().next().is_some_and(|name| name == NAME)
}

/// Runs this process as a guard.
pub(crate) fn run() -> ExitCode {
    // The guard must survive signals that a supervisor sends to all processes of a service.
    let _blocked = SigSet::all().thread_block();
    match block_on(async { guard().await.map_err(|error| Failure::Failed(error.to_string())) }) {
        Ok(()) => ExitCode::SUCCESS,
        Err(_) => ExitCode::FAILURE,
    }
}

async fn guard() -> io::Result<()> {
    let mut messages = pipe::Receiver::from_owned_fd(io::stdin().as_fd().try_clone_to_owned()?)?;
    let pid = i32::try_from(messages.read_u64_le().await?).ok().and_then(Pid::from_raw);
    let pid = pid.ok_or_else(|| io::Error::other("not a PID"))?;
    let mut processes = Processes::new(pid);
    let mut kill_at = Moment::now() + Duration::from_millis(messages.read_u64_le().await?);
    let mut search_at = Moment::now();
    loop {
        // Messages are written as a whole, so none is lost when the other branch is taken.
        tokio::select! {
            time_left = messages.read_u64_le() => match time_left {
                Ok(DONE) => return Ok(()),
                Ok(time_left) => {
                    kill_at = Moment::now() + Duration::from_millis(time_left);
                    // Once the command has exited, its children cannot be found.
                    if search_at <= Moment::now() {
                        let began = Moment::now();
                        processes.update();
                        search_at = began + SEARCH_FRACTION * began.elapsed();
                    }
                }
                Err(_) => break,
            },
            () = kill_at.wait() => {
                processes.signal(Signal::KILL);
                kill_at = Moment::now() + KILL_INTERVAL;
            }
        }
    }
    // `raftmap lock` is gone, and the lock is not renewed.
    processes.signal(Signal::TERM);
    tokio::select! {
        () = processes.all_exited() => {}
        () = kill_at.wait() => {
            processes.signal(Signal::KILL);
        }
    }
    Ok(())
}
