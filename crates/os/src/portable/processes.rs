//! The processes of this machine, from the crate sysinfo.

use std::path::PathBuf;
use std::time::Duration;
use std::{env, io};

use nix::unistd::{Pid as Raw, getsid};
use rustix::process::{Pid, getpid};
use sysinfo::{Process, ProcessRefreshKind, ProcessStatus, ProcessesToUpdate, System, UpdateKind};

use crate::ProcessState;

/// The path of this program.
///
/// # Errors
/// Fails if the system does not tell.
pub fn own_program() -> io::Result<PathBuf> {
    env::current_exe()
}

/// Does nothing: orphans go to the system's first process.
pub fn adopt_orphans() {}

/// The children of this process, and the processes with `variable` in their environment whose parent is in another session.
pub fn children_and_orphans(variable: &str) -> Vec<(Pid, ProcessState)> {
    let facts = ProcessRefreshKind::nothing().with_environ(UpdateKind::Always);
    let all = list(ProcessesToUpdate::All, facts, |process| {
        (state_of(process), process.environ().iter().any(|it| it == variable))
    });
    let is_orphan = |state: &ProcessState| {
        state.parent.is_none_or(|parent| {
            parent.is_init() || getsid(Some(Raw::from_raw(parent.as_raw_pid()))) != getsid(None)
        })
    };
    let own = all
        .into_iter()
        .filter(|(_, (state, has_it))| state.parent == Some(getpid()) || *has_it && is_orphan(state));
    own.map(|(pid, (state, _))| (pid, state)).collect()
}

/// All processes.
pub fn all() -> Vec<(Pid, ProcessState)> {
    list(ProcessesToUpdate::All, ProcessRefreshKind::nothing(), state_of)
}

/// All processes with their arguments, each followed by a zero byte.
pub fn command_lines() -> Vec<(Pid, String)> {
    list(ProcessesToUpdate::All, ProcessRefreshKind::nothing().with_cmd(UpdateKind::Always), |process| {
        process.cmd().iter().map(|word| format!("{}\0", word.display())).collect()
    })
}

/// `None`: there is no such process, or it is hidden.
pub fn state(pid: Pid) -> Option<ProcessState> {
    one(pid.as_raw_pid().unsigned_abs(), ProcessRefreshKind::nothing(), state_of)
}

/// The CPU time of a process so far.
pub fn cpu_time(pid: u32) -> Option<Duration> {
    one(pid, ProcessRefreshKind::nothing().with_cpu(), Process::accumulated_cpu_time)
        .map(Duration::from_millis)
}

pub(super) fn one<T>(pid: u32, facts: ProcessRefreshKind, read: impl Fn(&Process) -> T) -> Option<T> {
    list(ProcessesToUpdate::Some(&[sysinfo::Pid::from_u32(pid)]), facts, read).pop().map(|(_, fact)| fact)
}

fn list<T>(
    which: ProcessesToUpdate<'_>,
    facts: ProcessRefreshKind,
    read: impl Fn(&Process) -> T,
) -> Vec<(Pid, T)> {
    let Ok(mut system) = System::new() else { return Vec::new() };
    system.refresh_processes_specifics(which, false, facts.without_tasks());
    system.processes().iter().filter_map(|(pid, process)| Some((pid_of(*pid)?, read(process)))).collect()
}

fn state_of(process: &Process) -> ProcessState {
    ProcessState {
        parent: process.parent().and_then(pid_of),
        started: process.start_time(),
        is_zombie: process.status() == ProcessStatus::Zombie,
    }
}

fn pid_of(pid: sysinfo::Pid) -> Option<Pid> {
    Pid::from_raw(pid.as_u32().try_into().ok()?)
}
