//! A process together with all processes that it started.

use std::collections::HashMap;
use std::fs;
use std::os::fd::OwnedFd;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};

/// How often to check whether the processes have exited.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Processes, held by file descriptor, so that a new process with a reused PID is never signalled.
pub(crate) struct Processes(Vec<OwnedFd>);

impl Processes {
    /// The process `root` and all its descendants at this moment.
    pub(crate) fn of(root: Pid) -> Self {
        let children = children();
        let mut pids = vec![root];
        let mut seen = 0;
        while let Some(pid) = pids.get(seen) {
            pids.extend(children.get(pid).into_iter().flatten());
            seen += 1;
        }
        // Processes that have exited since are left out.
        Self(pids.into_iter().filter_map(|pid| pidfd_open(pid, PidfdFlags::empty()).ok()).collect())
    }

    /// The process `pid` alone.
    pub(crate) fn one(pid: Pid) -> Self {
        Self(pidfd_open(pid, PidfdFlags::empty()).into_iter().collect())
    }

    /// Adds the descendants to the result of [`Self::one`]. Empty if the process has exited, because its PID may have
    /// been reused.
    pub(crate) fn with_descendants(&self, pid: Pid) -> Self {
        if self.0.iter().all(has_exited) { Self(Vec::new()) } else { Self::of(pid) }
    }

    pub(crate) fn signal(&self, signal: Signal) {
        for process in &self.0 {
            let _has_exited = pidfd_send_signal(process, signal);
        }
    }

    /// Waits until all of the processes have exited.
    pub(crate) async fn all_exited(&self) {
        while !self.0.iter().all(has_exited) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// The descriptor becomes readable when the process exits, even before its exit status is collected.
fn has_exited(process: &OwnedFd) -> bool {
    let no_wait = Timespec { tv_sec: 0, tv_nsec: 0 };
    poll(&mut [PollFd::new(process, PollFlags::IN)], Some(&no_wait)).is_ok_and(|ready| ready > 0)
}

/// All processes of this machine, by parent.
fn children() -> HashMap<Pid, Vec<Pid>> {
    let mut children: HashMap<Pid, Vec<Pid>> = HashMap::new();
    for process in fs::read_dir("/proc").into_iter().flatten().flatten() {
        let parent = || {
            let pid = Pid::from_raw(process.file_name().to_str()?.parse().ok()?)?;
            let stat = fs::read(process.path().join("stat")).ok()?;
            Some((parent(&String::from_utf8_lossy(&stat))?, pid))
        };
        if let Some((parent, pid)) = parent() {
            children.entry(parent).or_default().push(pid);
        }
    }
    children
}

/// The parent's PID in `/proc/PID/stat`. It comes after the process name, which may contain any characters.
fn parent(stat: &str) -> Option<Pid> {
    let (_, rest) = stat.rsplit_once(") ")?;
    Pid::from_raw(rest.split(' ').nth(1)?.parse().ok()?)
}

#[cfg(test)]
mod tests {
    use std::process::{Command, Stdio};

    use super::*;

    #[test]
    fn the_parent_pid_is_parsed_whatever_the_process_name() {
        assert_eq!(parent("42 (a) S 9 (b)) S 7 42 42 0"), Pid::from_raw(7));
        assert_eq!(parent("1 (init) S 0 1"), None);
        assert_eq!(parent("nothing"), None);
    }

    #[tokio::test]
    async fn a_signal_reaches_all_descendants() {
        let mut command = Command::new("sh");
        command.args(["-c", "sleep 1000 & sh -c 'sleep 1000; true' & echo up; wait"]).stdout(Stdio::piped());
        let mut shell = command.spawn().unwrap();
        let pid = Pid::from_child(&shell);
        let processes = tokio::time::timeout(Duration::from_secs(60), async {
            loop {
                let processes = Processes::of(pid);
                if processes.0.len() == 4 {
                    break processes;
                }
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        });
        let processes = processes.await.expect("two shells and two sleep processes start");
        processes.signal(Signal::TERM);
        tokio::time::timeout(Duration::from_secs(60), processes.all_exited())
            .await
            .expect("all processes exit");
        assert!(!shell.wait().unwrap().success());
    }
}
