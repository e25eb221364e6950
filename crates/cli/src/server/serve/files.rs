//! The limit of open files of a server, and how many client connections it allows.

use raftmap::front::{OWN_CONNECTIONS, share_open_files};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use super::limits::default_connections;

/// The files and sockets that a server needs besides its client connections: up to 288 tables and 768 value files of
/// the state machine, the log, the connections to other servers, and the listening ports.
const RESERVED_FILES: u64 = 1280;

/// macOS states no hard limit, but can refuse more than this.
const MACOS_OPEN_MAX: u64 = 10_240;

/// The maximum number of client connections for each of `ports` ports. This is the requested number, unless the limit
/// of open files is too low; below `expected`, that is logged. Raises the soft limit as far as necessary and possible. A
/// server without free file descriptors could not write its state, and would exit.
pub(super) fn connections_max((requested, expected): (usize, usize), ports: usize) -> usize {
    let limit = getrlimit(Resource::Nofile);
    let total = requested.saturating_mul(ports);
    let needed = RESERVED_FILES.saturating_add(total as u64);
    let mut open_files = limit.current.unwrap_or(u64::MAX);
    if let Some(raised) = raised(limit, needed) {
        let set =
            |files| setrlimit(Resource::Nofile, Rlimit { current: Some(files), ..limit }).map(|()| files);
        let can_retry = (open_files + 1..raised).contains(&MACOS_OPEN_MAX);
        match set(raised).or_else(|error| if can_retry { set(MACOS_OPEN_MAX) } else { Err(error) }) {
            Ok(files) => open_files = files,
            Err(error) => tracing::warn!(%error, open_files, "cannot raise the limit of open files"),
        }
    }
    // Each port has some files for itself. The others go to the port that needs them.
    let allowed = allowed_connections(total, open_files);
    let own = OWN_CONNECTIONS.min(allowed / ports);
    share_open_files(allowed - own * ports);
    let connections_max = (allowed - own * (ports - 1)).min(requested).max(1);
    if connections_max < expected {
        tracing::warn!(
            possible = connections_max,
            connections_max = requested,
            open_files_limit = open_files,
            open_files_needed = needed,
            "fewer clients can connect than the server would allow: raise the hard limit of open files (ulimit -Hn, \
             or LimitNOFILE of a systemd unit)"
        );
    }
    connections_max
}

/// The same for a server without `--connections-max`.
pub(crate) fn default_connections_max(ports: usize) -> usize {
    connections_max(default_connections(), ports)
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
