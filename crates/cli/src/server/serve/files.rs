//! Divides the connections of a server among its ports.

use raftmap_node::front::open_files::{possible_connections, raise_file_limit, warn_of_file_limit};
use raftmap_node::front::{OWN_CONNECTIONS, share_connections};

use super::limits::ConnectionsWanted;

/// The maximum number of client connections for each of `ports` ports. This is the wanted number, unless the limit of
/// open files is too low. Raises the soft limit as far as necessary and possible.
pub(super) fn connections_max(wanted: ConnectionsWanted, ports: usize) -> usize {
    let total = wanted.each.saturating_mul(ports).min(wanted.together);
    raise_file_limit(total);
    // Each port has some connections for itself. The others go to the port that needs them.
    let allowed = possible_connections(total);
    let own = OWN_CONNECTIONS.min(allowed / ports);
    share_connections(allowed - own * ports, allowed < total);
    let connections_max = (allowed - own * (ports - 1)).min(wanted.each).max(1);
    if connections_max < wanted.expected {
        warn_of_file_limit(connections_max, wanted.each, ports);
    }
    connections_max
}

/// The same for a server without `--connections-max`.
pub(crate) fn default_connections_max(ports: usize) -> usize {
    connections_max(ConnectionsWanted::default(), ports)
}
