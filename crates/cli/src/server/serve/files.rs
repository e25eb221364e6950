//! Divides the open files of a server among its ports.

use raftmap_node::front::open_files::{possible_connections, raise_file_limit, warn_of_file_limit};
use raftmap_node::front::{OWN_CONNECTIONS, share_open_files};

use super::limits::default_connections;

/// The maximum number of client connections for each of `ports` ports. This is the requested number, unless the limit
/// of open files is too low; below `expected`, that is logged. Raises the soft limit as far as necessary and possible.
pub(super) fn connections_max((requested, expected): (usize, usize), ports: usize) -> usize {
    let total = requested.saturating_mul(ports);
    raise_file_limit(total);
    // Each port has some files for itself. The others go to the port that needs them.
    let allowed = possible_connections(total);
    let own = OWN_CONNECTIONS.min(allowed / ports);
    share_open_files(allowed - own * ports);
    let connections_max = (allowed - own * (ports - 1)).min(requested).max(1);
    if connections_max < expected {
        warn_of_file_limit(connections_max, requested, ports);
    }
    connections_max
}

/// The same for a server without `--connections-max`.
pub(crate) fn default_connections_max(ports: usize) -> usize {
    connections_max(default_connections(), ports)
}
