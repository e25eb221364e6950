//! The numbers and addresses of the hosts.

use std::net::Ipv4Addr;

/// The number of a host. It is also the ID of the server on it, except for [`COPY`].
pub(super) type Host = u8;

pub(super) const SERVERS: [Host; 3] = [1, 2, 3];
/// The host on which the snapshot of another host's disk starts.
pub(super) const COPY: Host = 4;
pub(super) const HOSTS: [Host; 4] = [1, 2, 3, COPY];

pub(super) fn peer_ip(host: Host) -> Ipv4Addr {
    Ipv4Addr::new(192, 0, 2, host)
}

pub(super) fn client_ip(host: Host) -> Ipv4Addr {
    Ipv4Addr::new(198, 51, 100, host)
}
