//! Runs a server as a child process.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use raftmap_os::threads::Stall;
use raftmap_raft::NodeId;
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
use tokio::time::sleep;

use super::error::{EVENT_TIMEOUT, LocalClusterError};

const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// A thread that waits for the disk stops only after that. By this time, all others have.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);

/// The thread of [`crate::runtime`] that writes the log.
const LOG_THREAD: &str = "raftmap-log";

/// Number of log lines that an error quotes.
const QUOTED_LINES: usize = 5;

/// A `raftmap serve` process. It is killed on drop.
#[derive(Debug)]
pub(crate) struct ServerProcess {
    id: NodeId,
    child: Child,
    log: PathBuf,
    stall: Option<Stall>,
}

impl ServerProcess {
    /// Starts `command`, and appends its output to `log`. Signals of the terminal, such as Ctrl-C, do not reach it. It
    /// exits when this program does, for whatever reason, since its standard input is a pipe that only this program
    /// holds.
    pub(crate) fn spawn(id: NodeId, mut command: Command, log: &Path) -> Result<Self, LocalClusterError> {
        let open = || -> io::Result<(File, File)> {
            let file = OpenOptions::new().create(true).append(true).open(log)?;
            Ok((file.try_clone()?, file))
        };
        let (out, err) = open().map_err(LocalClusterError::io("open", log))?;
        command.stdin(Stdio::piped()).stdout(out).stderr(err).process_group(0);
        let program = PathBuf::from(command.get_program());
        let child = command.spawn().map_err(LocalClusterError::io("start", &program))?;
        Ok(Self { id, child, log: log.to_owned(), stall: None })
    }

    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Whether it is running. A paused process is.
    pub(crate) fn is_running(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(None))
    }

    /// Waits until the file `ready` exists.
    pub(crate) async fn wait_ready(&mut self, ready: &Path) -> Result<(), LocalClusterError> {
        let began = Instant::now();
        while !ready.exists() {
            if let Some(status) = self.exit_status()? {
                return Err(LocalClusterError::Ended { id: self.id, status, last_lines: self.last_lines() });
            }
            self.check_timeout(began, "ready")?;
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Waits until it has exited.
    pub(crate) async fn wait_exit(&mut self) -> Result<ExitStatus, LocalClusterError> {
        let began = Instant::now();
        loop {
            if let Some(status) = self.exit_status()? {
                return Ok(status);
            }
            self.check_timeout(began, "stopped")?;
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Kills it with SIGKILL and waits until it has exited, so that its files and ports are free.
    pub(crate) fn kill(&mut self) -> Result<(), LocalClusterError> {
        let killed = self.child.kill();
        // A thread that is still stalled would keep the process from exiting.
        self.resume_disk();
        killed.and_then(|()| self.child.wait()).map_err(self.failed("kill"))?;
        Ok(())
    }

    pub(crate) fn signal(&self, signal: Signal) -> Result<(), LocalClusterError> {
        kill_process(Pid::from_child(&self.child), signal)
            .map_err(|error| self.failed("send a signal to")(error.into()))
    }

    /// Returns once it has stopped. On a busy machine, its threads serve on for a while after the signal.
    pub(crate) fn pause(&self) -> Result<(), LocalClusterError> {
        self.signal(Signal::STOP)?;
        let options =
            WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        let is_running = || matches!(waitid(WaitId::Pid(Pid::from_child(&self.child)), options), Ok(None));
        let deadline = Instant::now() + STOP_TIMEOUT;
        while is_running() && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(1));
        }
        Ok(())
    }

    /// Stalls its disk, until [`Self::resume_disk`].
    pub(crate) fn stall_disk(&mut self) -> Result<(), LocalClusterError> {
        if self.stall.is_none() {
            self.stall =
                Some(Stall::begin(self.pid(), LOG_THREAD).map_err(self.failed("hold the log thread of"))?);
        }
        Ok(())
    }

    /// Resumes its disk.
    pub(crate) fn resume_disk(&mut self) {
        self.stall = None;
    }

    fn exit_status(&mut self) -> Result<Option<ExitStatus>, LocalClusterError> {
        let status = self.child.try_wait();
        status.map_err(self.failed("wait for"))
    }

    fn check_timeout(&self, began: Instant, awaited: &'static str) -> Result<(), LocalClusterError> {
        if began.elapsed() < EVENT_TIMEOUT {
            return Ok(());
        }
        Err(LocalClusterError::TimedOut { id: self.id, awaited, last_lines: self.last_lines() })
    }

    fn failed(&self, operation: &'static str) -> impl FnOnce(io::Error) -> LocalClusterError + use<> {
        let path = PathBuf::from(format!("server {}", self.id));
        move |source| LocalClusterError::Io { operation, path, source }
    }

    fn last_lines(&self) -> String {
        let text = fs::read(&self.log).unwrap_or_default();
        let text = String::from_utf8_lossy(&text);
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(QUOTED_LINES)..].join("\n")
    }
}

impl Drop for ServerProcess {
    fn drop(&mut self) {
        // This fails only if the process has already exited.
        let _gone = self.kill();
    }
}

/// A command for the `raftmap` program, without the settings in the environment of this process.
pub(crate) fn without_settings(program: &Path) -> Command {
    let mut command = Command::new(program);
    let names = std::env::vars_os().map(|(name, _)| name);
    for name in names.filter(|name| name.to_string_lossy().starts_with("RAFTMAP_")) {
        command.env_remove(name);
    }
    command
}
