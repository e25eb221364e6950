//! The limit of open files of the process, and how many client connections it allows.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The files and sockets that a server needs besides its client connections: up to 288 tables and 768 value files of
/// the state machine, the log, the connections to other servers, and the listening ports.
const RESERVED_FILES: u64 = 1280;

/// macOS states no hard limit, but can refuse more than this.
const MACOS_OPEN_MAX: u64 = 10_240;

/// Raises the soft limit as far as a server with so many client connections needs, if that is possible.
pub fn raise_file_limit(connections: usize) {
    let limit = getrlimit(Resource::Nofile);
    let Some(raised) = raised(limit, files_needed(connections)) else { return };
    let open_files = limit.current.unwrap_or(u64::MAX);
    let set = |files| setrlimit(Resource::Nofile, Rlimit { current: Some(files), ..limit });
    let can_retry = (open_files + 1..raised).contains(&MACOS_OPEN_MAX);
    if let Err(error) = set(raised).or_else(|error| if can_retry { set(MACOS_OPEN_MAX) } else { Err(error) })
    {
        tracing::warn!(%error, open_files, "cannot raise the limit of open files");
    }
}

/// How many of so many client connections the limit allows.
pub fn possible_connections(requested: usize) -> usize {
    allowed_connections(requested, file_limit())
}

/// Logs that a port has only `possible` connections, of `requested` for each of `ports`.
pub fn warn_of_file_limit(possible: usize, requested: usize, ports: usize) {
    tracing::warn!(
        possible,
        connections_max = requested,
        open_files_limit = file_limit(),
        open_files_needed = files_needed(requested.saturating_mul(ports)),
        "fewer clients can connect than the server would allow: raise the hard limit of open files (ulimit -Hn, \
         or LimitNOFILE of a systemd unit)"
    );
}

fn file_limit() -> u64 {
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

fn files_needed(connections: usize) -> u64 {
    RESERVED_FILES.saturating_add(connections as u64)
}

/// The new soft limit; `None` if it need not or cannot be raised.
fn raised(limit: Rlimit, needed: u64) -> Option<u64> {
    let current = limit.current?;
    let raised = limit.maximum.map_or(needed, |maximum| needed.min(maximum));
    (raised > current).then_some(raised)
}

/// How many client connections the limit allows besides the server's own files. A server with little data needs fewer
/// files, so at least a quarter is for clients.
fn allowed_connections(requested: usize, open_files: u64) -> usize {
    let free_files = open_files.saturating_sub(RESERVED_FILES).max(open_files / 4).max(1);
    usize::try_from(free_files).unwrap_or(usize::MAX).min(requested)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_soft_limit_is_raised_as_far_as_necessary_and_possible() {
        let limit = |current, maximum| Rlimit { current, maximum };
        assert_eq!(raised(limit(Some(1024), Some(524_288)), 2304), Some(2304));
        assert_eq!(raised(limit(Some(1024), None), 2304), Some(2304));
        assert_eq!(raised(limit(Some(1024), Some(2000)), 2304), Some(2000));
        assert_eq!(raised(limit(Some(1024), Some(1024)), 2304), None);
        assert_eq!(raised(limit(Some(65_536), Some(65_536)), 2304), None);
        assert_eq!(raised(limit(None, None), 2304), None);
    }

    #[test]
    fn files_are_reserved_for_the_server_itself() {
        assert_eq!(allowed_connections(1024, 65_536), 1024);
        assert_eq!(allowed_connections(1024, 2304), 1024);
        assert_eq!(allowed_connections(1024, 2000), 720);
        assert_eq!(allowed_connections(1024, 1024), 256);
        assert_eq!(allowed_connections(10, 1024), 10);
        assert_eq!(allowed_connections(1024, 0), 1);
    }
}
