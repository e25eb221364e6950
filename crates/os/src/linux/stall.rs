//! Stops one thread of a child process.

use std::convert::Infallible;
use std::fs;
use std::io;
use std::sync::mpsc::{self, Sender};
use std::thread::{Builder, JoinHandle};

use nix::errno::Errno;
use nix::sys::ptrace::{self, Options};
use nix::sys::wait::{WaitPidFlag, waitpid};
use nix::unistd::Pid;

/// A thread that is stopped by `ptrace`, which needs no privileges for a child process. It continues on drop.
#[derive(Debug)]
pub struct Stall {
    /// Dropped to resume the thread.
    hold: Option<Sender<Infallible>>,
    holder: Option<JoinHandle<()>>,
}

impl Stall {
    /// Stops the thread with this name, and returns once it has stopped.
    ///
    /// # Errors
    /// Fails if there is no such thread, or if the system forbids it.
    pub fn begin(child: u32, thread: &str) -> io::Result<Self> {
        let thread = thread_of(child, thread)?;
        let (report, is_held) = mpsc::channel();
        let (hold, held) = mpsc::channel::<Infallible>();
        // Only the thread that attached to another one can detach from it.
        let holder = Builder::new().name("stall".to_owned()).spawn(move || {
            let stopped = stop(thread);
            let is_held = stopped.is_ok();
            if report.send(stopped).is_ok() && is_held {
                // Returns when the sender is dropped. Nothing is ever sent.
                let _dropped = held.recv();
            }
            // Fails if the process was killed meanwhile.
            let _gone = ptrace::detach(thread, None);
        })?;
        let stall = Self { hold: Some(hold), holder: Some(holder) };
        is_held.recv().map_err(io::Error::other)??;
        Ok(stall)
    }
}

impl Drop for Stall {
    fn drop(&mut self) {
        self.hold = None;
        if let Some(holder) = self.holder.take() {
            // A panic was already logged.
            let _panicked = holder.join();
        }
    }
}

fn stop(thread: Pid) -> Result<(), Errno> {
    ptrace::seize(thread, Options::empty())?;
    ptrace::interrupt(thread)?;
    waitpid(thread, Some(WaitPidFlag::__WALL)).map(drop)
}

fn thread_of(process: u32, name: &str) -> io::Result<Pid> {
    for entry in fs::read_dir(format!("/proc/{process}/task"))? {
        let entry = entry?;
        // A thread may end while the list is read.
        let has_name =
            fs::read_to_string(entry.path().join("comm")).is_ok_and(|comm| comm.trim_end() == name);
        if let (true, Some(id)) = (has_name, entry.file_name().to_str().and_then(|id| id.parse().ok())) {
            return Ok(Pid::from_raw(id));
        }
    }
    Err(io::Error::other(format!("the server has no thread {name} (yet)")))
}
