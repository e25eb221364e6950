//! Runs servers as child processes, and waits for them. The test programs `cli`, `e2e` and `releases` include this file.
//!
//! Use [`Process`] if a test writes the server's command line itself. `LocalCluster` starts an ordinary cluster.
#![allow(dead_code, reason = "each test program uses a part")]

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus};
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

/// Longer than any expected event takes.
pub(crate) const TEST_TIMEOUT: Duration = Duration::from_secs(60);

/// Repeats `probe` until it returns a value, and panics after [`TEST_TIMEOUT`]. `what` describes the value.
#[track_caller]
pub(crate) fn until<T>(what: &str, mut probe: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + TEST_TIMEOUT;
    loop {
        let began = Instant::now();
        if let Some(found) = probe() {
            return found;
        }
        assert!(Instant::now() < deadline, "timed out after {TEST_TIMEOUT:?} waiting for: {what}");
        // A costly probe must leave the cores to what it waits for.
        thread::sleep((3 * began.elapsed()).clamp(Duration::from_millis(5), Duration::from_millis(200)));
    }
}

/// Like [`until`], for a condition without a value.
#[track_caller]
pub(crate) fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    until(what, || condition().then_some(()));
}

/// Waits until a process exits, and returns its status.
#[track_caller]
pub(crate) fn wait_exit(child: &mut Child) -> ExitStatus {
    until("the process has exited", || child.try_wait().unwrap())
}

/// A process that is killed on drop. If the test has failed by then, its log is printed.
pub(crate) struct Process {
    pub(crate) child: Child,
    log: Option<PathBuf>,
}

impl Process {
    pub(crate) fn new(child: Child) -> Self {
        Self { child, log: None }
    }

    /// Starts `command`, whose standard error replaces the file `log`.
    pub(crate) fn with_log(command: &mut Command, log: PathBuf) -> Self {
        File::create(&log).unwrap();
        Self::appending_to_log(command, log)
    }

    /// Like [`Self::with_log`], but keeps the lines of earlier starts.
    pub(crate) fn appending_to_log(command: &mut Command, log: PathBuf) -> Self {
        let file = File::options().create(true).append(true).open(&log).unwrap();
        Self { child: command.stderr(file).spawn().unwrap(), log: Some(log) }
    }

    /// Waits for the server's `--ready-file`. Panics if the server exits.
    #[track_caller]
    pub(crate) fn wait_for_ready_file(&mut self, ready: &Path) {
        wait_until("the ready file exists", || {
            assert_eq!(self.child.try_wait().unwrap(), None, "the server has exited");
            ready.exists()
        });
    }

    pub(crate) fn has_exited(&mut self) -> bool {
        self.child.try_wait().unwrap().is_some()
    }

    /// Waits for the exit. Returns `None` if a signal has ended the process.
    #[track_caller]
    pub(crate) fn exit_code(&mut self) -> Option<i32> {
        wait_exit(&mut self.child).code()
    }

    pub(crate) fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).unwrap();
    }

    /// Sends a signal, after which the process must exit with 0.
    #[track_caller]
    pub(crate) fn stop_with(&mut self, signal: Signal) {
        self.signal(signal);
        assert_eq!(self.exit_code(), Some(0), "{signal:?}");
    }

    /// Kills the process if it still runs, and waits for its exit.
    pub(crate) fn kill(&mut self) {
        let _exited = self.child.kill().and_then(|()| self.child.wait());
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
        if let Some(log) = self.log.as_ref().filter(|_| thread::panicking()) {
            println!("--- {}\n{}", log.display(), fs::read_to_string(log).unwrap_or_default());
        }
    }
}
