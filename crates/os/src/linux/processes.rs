//! The processes of this machine, from `/proc`.

use std::path::PathBuf;
use std::time::Duration;
use std::{fs, io};

use rustix::process::{Pid, getpid, set_child_subreaper};

use crate::ProcessState;

/// The unit of times in `/proc`.
const TICK: Duration = Duration::from_millis(10);

/// The path that starts this program again, even if an upgrade has replaced its file.
///
/// # Errors
/// Never fails.
pub fn own_program() -> io::Result<PathBuf> {
    Ok("/proc/self/exe".into())
}

/// Makes this process the parent of its descendants whose parents exit. A sandbox may forbid it.
pub fn adopt_orphans() {
    let _is_refused = set_child_subreaper(Some(getpid()));
}

/// The children of this process, with the orphans that it has adopted. Its descendants have `_variable` (`NAME=value`).
pub fn children_and_orphans(_variable: &str) -> Vec<(Pid, ProcessState)> {
    all().into_iter().filter(|(_, state)| state.parent == Some(getpid())).collect()
}

/// All processes.
pub fn all() -> Vec<(Pid, ProcessState)> {
    pids().filter_map(|pid| Some((pid, state(pid)?))).collect()
}

/// All processes with their arguments, each followed by a zero byte.
pub fn command_lines() -> Vec<(Pid, String)> {
    pids().filter_map(|pid| Some((pid, read(pid, "cmdline")?))).collect()
}

/// `None`: there is no such process, or it is hidden.
pub fn state(pid: Pid) -> Option<ProcessState> {
    parse_state(&read(pid, "stat")?)
}

/// The CPU time of a process so far.
pub fn cpu_time(pid: u32) -> Option<Duration> {
    let stat = read(pid, "stat")?;
    let time = |number| Some(TICK * field(&stat, number)?.parse::<u32>().ok()?);
    Some(time(14)? + time(15)?)
}

fn pids() -> impl Iterator<Item = Pid> {
    let names = fs::read_dir("/proc").into_iter().flatten().flatten().map(|entry| entry.file_name());
    names.filter_map(|name| Pid::from_raw(name.to_str()?.parse().ok()?))
}

fn read(pid: impl std::fmt::Display, file: &str) -> Option<String> {
    Some(String::from_utf8_lossy(&fs::read(format!("/proc/{pid}/{file}")).ok()?).into_owned())
}

/// A field of the file `stat`, by its number in proc(5). The name before it may contain any characters.
fn field(stat: &str, number: usize) -> Option<&str> {
    stat.rsplit_once(") ")?.1.split(' ').nth(number - 3)
}

fn parse_state(stat: &str) -> Option<ProcessState> {
    Some(ProcessState {
        parent: Pid::from_raw(field(stat, 4)?.parse().ok()?),
        started: field(stat, 22)?.parse().ok()?,
        // The state is that of the first thread, which others can outlive.
        is_zombie: field(stat, 3)? == "Z" && field(stat, 20)?.parse::<u32>().ok()? <= 1,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_is_parsed_whatever_its_name_and_lives_as_long_as_any_thread() {
        for (state, threads, is_zombie) in [("S", 1, false), ("Z", 1, true), ("Z", 2, false)] {
            let text = format!("42 (a) S 9 (b)) {state} 7 {}{threads} 0 555 0", "0 ".repeat(15));
            let expected = ProcessState { parent: Pid::from_raw(7), started: 555, is_zombie };
            assert_eq!(parse_state(&text), Some(expected));
        }
        assert_eq!(parse_state("nothing"), None);
    }
}
