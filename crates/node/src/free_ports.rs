//! Free ports on the loopback interface.

use std::collections::{HashSet, VecDeque};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{LazyLock, Mutex};

use raftmap_os::sockets::reserve;
use raftmap_state::locked;
use socket2::Socket;

/// These ports are below those for outgoing connections (RFC 6335, section 6, and Linux, from 32768), so that a stopped
/// server finds its port free when it restarts. The tests in other languages, which reserve no ports, use those above.
const PORTS: std::ops::Range<u16> = 10_000..20_000;

/// Maximum number of ports to try.
const TRIES_MAX: usize = 100_000;

/// Maximum number of recent addresses that are reserved by sockets. Servers are using the earlier ones by then.
const RESERVED_MAX: usize = 100;

/// The addresses that this process has assigned.
#[derive(Default)]
struct Assigned {
    /// All assigned addresses. They are never reused, since their server may be down for a moment.
    addresses: HashSet<SocketAddr>,
    reserved: VecDeque<Socket>,
}

static ASSIGNED: LazyLock<Mutex<Assigned>> = LazyLock::new(Mutex::default);

/// Returns `count` unused addresses of 127.0.0.1. Neither this process nor another one that uses this function gets
/// them again.
///
/// # Errors
/// Fails if there are not enough.
pub fn free_loopback_addresses(count: usize) -> io::Result<Vec<SocketAddr>> {
    let mut assigned = locked(&ASSIGNED);
    let mut free = Vec::new();
    for _ in 0..TRIES_MAX {
        if free.len() == count {
            return Ok(free);
        }
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, fastrand::u16(PORTS)));
        if !assigned.addresses.contains(&address)
            && let Ok(socket) = reserve(address)
        {
            assigned.addresses.insert(address);
            assigned.reserved.push_back(socket);
            if assigned.reserved.len() > RESERVED_MAX {
                assigned.reserved.pop_front();
            }
            free.push(address);
        }
    }
    let message = format!("fewer than {count} free ports from {} to {}", PORTS.start, PORTS.end);
    Err(io::Error::new(io::ErrorKind::AddrNotAvailable, message))
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn free_addresses_are_distinct_and_can_be_bound_all_at_once() {
        let addresses = free_loopback_addresses(9).unwrap();
        let listeners: Vec<_> = addresses.iter().map(|address| TcpListener::bind(address).unwrap()).collect();
        assert_eq!(listeners.len(), 9);
        assert!(reserve(addresses[0]).is_err(), "another process would find it free");
        drop(listeners);
        assert!(reserve(addresses[0]).is_err(), "its server may be about to start");
        let again = free_loopback_addresses(500).unwrap();
        assert!(again.iter().all(|address| !addresses.contains(address)), "an address was assigned twice");
    }
}
