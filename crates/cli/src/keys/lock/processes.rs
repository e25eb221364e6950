//! A process together with all processes that it started.
//!
//! A process is known by its PID and its start time, so that a later one with the same PID is left alone. Unlike a
//! pidfd, this works on old kernels and in sandboxes, and takes no open file for each process.

use std::collections::HashMap;
use std::time::Duration;

use nix::unistd::getsid;
use raftmap_os::{ProcessState, processes};
use rustix::io::Errno;
use rustix::process::{Pid, Signal, kill_process, test_kill_process};

/// How often to check whether the processes have exited.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A process and its known descendants, parents first.
pub(crate) struct Processes(Vec<Process>);

#[derive(Clone, Copy, PartialEq)]
struct Process {
    pid: Pid,
    /// `None`: it could not be read.
    started: Option<u64>,
}

impl Processes {
    pub(crate) fn new(pid: Pid) -> Self {
        Self(vec![Process { pid, started: processes::state(pid).map(|state| state.started) }])
    }

    /// The children of this process, and the orphans of its command, which have `variable`. Daemons are left out: those
    /// have a session of their own.
    pub(crate) fn own_children(variable: &str) -> Self {
        let found = processes::children_and_orphans(variable).into_iter();
        let mut own: Vec<_> =
            found.map(|(pid, state)| Process { pid, started: Some(state.started) }).collect();
        let session = |pid: Pid| getsid(Some(nix::unistd::Pid::from_raw(pid.as_raw_pid())));
        own.retain(|child| session(child.pid) == getsid(None));
        Self(own)
    }

    /// Adds the orphans of the command: the [`Self::own_children`] but the `earlier` ones.
    pub(crate) fn adopt(&mut self, earlier: &Self, variable: &str) {
        let mut found = Self::own_children(variable).0;
        found.retain(|child| !earlier.0.contains(child) && !self.0.contains(child));
        self.0.append(&mut found);
    }

    /// Adds the current descendants. They stay known when their parents exit.
    pub(crate) fn update(&mut self) {
        self.0.retain(|process| !process.has_exited());
        let mut children = children();
        let mut seen = 0;
        while let Some(process) = self.0.get(seen) {
            let mut found = children.remove(&process.pid).unwrap_or_default();
            found.retain(|child| !self.0.contains(child));
            self.0.append(&mut found);
            seen += 1;
        }
    }

    /// Signals all processes. Returns one that could not be signalled, such as one of another user.
    pub(crate) fn signal(&mut self, signal: Signal) -> Option<(Pid, Errno)> {
        self.update();
        let mut failed = None;
        for process in self.0.iter().filter(|process| !process.has_exited()) {
            match kill_process(process.pid, signal) {
                Ok(()) | Err(Errno::SRCH) => {}
                Err(error) => failed = Some((process.pid, error)),
            }
        }
        failed
    }

    /// Waits until all of the processes have exited.
    pub(crate) async fn all_exited(&self) {
        while !self.0.iter().all(Process::has_exited) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

impl Process {
    /// In doubt, it still runs.
    fn has_exited(&self) -> bool {
        let is_over =
            |state: ProcessState| state.is_zombie || self.started.is_some_and(|time| time != state.started);
        test_kill_process(self.pid) == Err(Errno::SRCH) || processes::state(self.pid).is_some_and(is_over)
    }
}

/// All processes of this machine, by parent.
fn children() -> HashMap<Pid, Vec<Process>> {
    let mut children: HashMap<Pid, Vec<Process>> = HashMap::new();
    for (pid, ProcessState { parent, started, .. }) in processes::all() {
        if let Some(parent) = parent {
            children.entry(parent).or_default().push(Process { pid, started: Some(started) });
        }
    }
    children
}

#[cfg(test)]
mod tests {
    use std::process::{Command, Stdio};

    use rustix::process::getpid;

    use super::*;

    #[test]
    fn a_process_has_exited_if_another_has_its_pid() {
        let this = Processes::new(getpid()).0[0];
        assert!(!this.has_exited() && !Process { started: None, ..this }.has_exited());
        assert!(Process { started: this.started.map(|time| time + 1), ..this }.has_exited());
    }

    #[tokio::test]
    async fn a_signal_reaches_all_descendants() {
        let mut command = Command::new("sh");
        command.args(["-c", "sleep 1000 & sh -c 'sleep 1000; true' & echo up; wait"]).stdout(Stdio::piped());
        let mut shell = command.spawn().unwrap();
        let pid = Pid::from_child(&shell);
        let processes = tokio::time::timeout(Duration::from_secs(60), async {
            loop {
                let mut processes = Processes::new(pid);
                processes.update();
                if processes.0.len() == 4 {
                    break processes;
                }
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        });
        let mut processes = processes.await.expect("two shells and two sleep processes start");
        processes.signal(Signal::TERM);
        tokio::time::timeout(Duration::from_secs(60), processes.all_exited())
            .await
            .expect("all processes exit");
        assert!(!shell.wait().unwrap().success());
    }
}
