//! A process together with all processes that it started.
//!
//! A process is known by its PID and its start time, so that a later one with the same PID is left alone. Unlike a
//! pidfd, this works on old kernels and in sandboxes, and takes no open file for each process.

use std::collections::HashMap;
use std::fs;
use std::time::Duration;

use nix::unistd::getsid;
use rustix::io::Errno;
use rustix::process::{Pid, Signal, getpid, kill_process, test_kill_process};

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
        Self(vec![Process { pid, started: Stat::of(pid).map(|stat| stat.started) }])
    }

    /// The children of this process, except daemons: those have a session of their own.
    pub(crate) fn own_children() -> Self {
        let mut own = children().remove(&getpid()).unwrap_or_default();
        let session = |pid: Pid| getsid(Some(nix::unistd::Pid::from_raw(pid.as_raw_pid())));
        own.retain(|child| session(child.pid) == getsid(None));
        Self(own)
    }

    /// Adds the orphans that this process has got as a subreaper: its children but the `earlier` ones.
    pub(crate) fn adopt(&mut self, earlier: &Self) {
        let mut found = Self::own_children().0;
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
        let is_over = |stat: Stat| stat.is_zombie || self.started.is_some_and(|time| time != stat.started);
        test_kill_process(self.pid) == Err(Errno::SRCH) || Stat::of(self.pid).is_some_and(is_over)
    }
}

/// All processes of this machine, by parent.
fn children() -> HashMap<Pid, Vec<Process>> {
    let mut children: HashMap<Pid, Vec<Process>> = HashMap::new();
    let names = fs::read_dir("/proc").into_iter().flatten().flatten().map(|entry| entry.file_name());
    for pid in names.filter_map(|name| Pid::from_raw(name.to_str()?.parse().ok()?)) {
        if let Some(Stat { parent: Some(parent), started, .. }) = Stat::of(pid) {
            children.entry(parent).or_default().push(Process { pid, started: Some(started) });
        }
    }
    children
}

/// From `/proc/PID/stat`.
#[derive(Debug, PartialEq)]
struct Stat {
    parent: Option<Pid>,
    started: u64,
    /// Whether only its exit status is left.
    is_zombie: bool,
}

impl Stat {
    fn of(pid: Pid) -> Option<Self> {
        Self::parse(&String::from_utf8_lossy(&fs::read(format!("/proc/{pid}/stat")).ok()?))
    }

    fn parse(text: &str) -> Option<Self> {
        // The name may contain any characters. The numbers of the fields are those of proc(5).
        let field = |number: usize| text.rsplit_once(") ")?.1.split(' ').nth(number - 3);
        Some(Self {
            parent: Pid::from_raw(field(4)?.parse().ok()?),
            started: field(22)?.parse().ok()?,
            // The state is that of the first thread, which others can outlive.
            is_zombie: field(3)? == "Z" && field(20)?.parse::<u32>().ok()? <= 1,
        })
    }
}

#[cfg(test)]
mod tests {
    use std::process::{Command, Stdio};

    use super::*;

    #[test]
    fn a_process_is_parsed_whatever_its_name_and_lives_as_long_as_any_thread() {
        for (state, threads, is_zombie) in [("S", 1, false), ("Z", 1, true), ("Z", 2, false)] {
            let text = format!("42 (a) S 9 (b)) {state} 7 {}{threads} 0 555 0", "0 ".repeat(15));
            assert_eq!(Stat::parse(&text), Some(Stat { parent: Pid::from_raw(7), started: 555, is_zombie }));
        }
        assert_eq!(Stat::parse("nothing"), None);
    }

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
