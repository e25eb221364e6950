//! Limits the number of connections, in total and per address, so that one client cannot use them all.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use raftmap_state::locked;

use crate::observe::limits::SharedLimit;

/// Each port can have this many connections, whatever the others have.
pub const OWN_CONNECTIONS: usize = 256;

/// How many further connections the ports of this process can open together.
static SHARED_CONNECTIONS: AtomicUsize = AtomicUsize::new(usize::MAX / 2);
static LACKS_FILES: AtomicBool = AtomicBool::new(false);

/// Limits the connections that all ports have beyond their [own](OWN_CONNECTIONS), since they share the memory and the
/// open files of the process. Call it before a port is opened.
pub fn share_connections(connections: usize, lacks_files: bool) {
    SHARED_CONNECTIONS.store(connections, Ordering::Relaxed);
    LACKS_FILES.store(lacks_files, Ordering::Relaxed);
}

/// A limit on the number of connections of one kind.
pub(crate) struct ConnectionLimit {
    limit: usize,
    limit_each: usize,
    /// Each connection beyond this number takes one of [`SHARED_CONNECTIONS`].
    own_files: usize,
    counts: Mutex<Counts>,
}

#[derive(Default)]
struct Counts {
    total: usize,
    by_address: HashMap<IpAddr, usize>,
}

/// Counts one connection until it is dropped.
pub(crate) struct ConnectionPermit {
    limit: Arc<ConnectionLimit>,
    address: IpAddr,
}

/// The limit that was reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum LimitReached {
    /// The total number of connections.
    #[error("the limit of {0} connections is reached (--connections-max)")]
    All(usize),
    /// The number of connections from one address.
    #[error("the limit of {0} connections from one address is reached (--connections-per-address-max)")]
    Address(usize),
    /// The open files of the process, with this many connections to this port.
    #[error("the limit of open files is reached, with {0} connections to this port")]
    Files(usize),
    /// The connections of all ports together, with this many to this port.
    #[error(
        "the limit for all ports together is reached, with {0} connections to this port (--connections-max)"
    )]
    Ports(usize),
}

impl LimitReached {
    /// The value of the limit.
    pub(crate) fn limit(self) -> usize {
        match self {
            Self::All(limit) | Self::Address(limit) | Self::Files(limit) | Self::Ports(limit) => limit,
        }
    }

    pub(crate) fn count_refusal(self) {
        match self {
            Self::All(_) | Self::Ports(_) => SharedLimit::Connections,
            Self::Address(_) => SharedLimit::ConnectionsPerAddress,
            Self::Files(_) => SharedLimit::OpenFiles,
        }
        .count_refusal();
    }
}

impl ConnectionLimit {
    /// Allows `limit` connections in total, and `limit_each` per address.
    pub(crate) fn new(limit: usize, limit_each: usize) -> Arc<Self> {
        Arc::new(Self { limit, limit_each, own_files: usize::MAX, counts: Mutex::default() })
    }

    /// The same for all connections of a port, which also need open files.
    pub(crate) fn of_files(limit: usize, limit_each: usize) -> Arc<Self> {
        Arc::new(Self { limit, limit_each, own_files: OWN_CONNECTIONS, counts: Mutex::default() })
    }

    /// Counts a connection from `address`, unless a limit is reached.
    pub(crate) fn take(self: &Arc<Self>, address: IpAddr) -> Result<ConnectionPermit, LimitReached> {
        let address = counted_address(address);
        let mut counts = locked(&self.counts);
        if counts.total >= self.limit {
            return Err(LimitReached::All(self.limit));
        }
        if counts.by_address.get(&address).unwrap_or(&0) >= &self.limit_each {
            return Err(LimitReached::Address(self.limit_each));
        }
        let take_file = || {
            SHARED_CONNECTIONS.try_update(Ordering::Relaxed, Ordering::Relaxed, |free| free.checked_sub(1))
        };
        if counts.total >= self.own_files && take_file().is_err() {
            let reached =
                if LACKS_FILES.load(Ordering::Relaxed) { LimitReached::Files } else { LimitReached::Ports };
            return Err(reached(counts.total));
        }
        *counts.by_address.entry(address).or_default() += 1;
        counts.total += 1;
        Ok(ConnectionPermit { limit: Arc::clone(self), address })
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        let mut counts = locked(&self.limit.counts);
        counts.total -= 1;
        if let Entry::Occupied(mut count) = counts.by_address.entry(self.address) {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
        if counts.total >= self.limit.own_files {
            SHARED_CONNECTIONS.fetch_add(1, Ordering::Relaxed);
        }
    }
}

/// The address under which connections are counted: an IPv4 address, or the /64 network of an IPv6 address, since
/// networks are assigned as a whole (RFC 6177).
pub fn counted_address(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(v6) => {
            let network = v6.to_bits() & !u128::from(u64::MAX);
            IpAddr::V6(Ipv6Addr::from_bits(network))
        }
        v4 => v4,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn take(limit: &Arc<ConnectionLimit>, address: &str) -> Result<ConnectionPermit, LimitReached> {
        limit.take(address.parse().unwrap())
    }

    #[test]
    fn one_address_cannot_use_all_connections() {
        let limit = ConnectionLimit::new(3, 2);
        let (first, second) = (take(&limit, "10.0.0.1").unwrap(), take(&limit, "::ffff:10.0.0.1").unwrap());
        assert_eq!(take(&limit, "10.0.0.1").err(), Some(LimitReached::Address(2)));
        let third = take(&limit, "10.0.0.2").unwrap();
        assert_eq!(take(&limit, "10.0.0.3").err(), Some(LimitReached::All(3)));
        drop(first);
        assert!(take(&limit, "10.0.0.1").is_ok());
        drop((second, third));
        assert!(limit.counts.lock().unwrap().by_address.is_empty());
    }

    #[test]
    fn an_ipv6_network_counts_as_one_address() {
        let limit = ConnectionLimit::new(9, 1);
        let _held = take(&limit, "2001:db8:0:1::1").unwrap();
        assert!(take(&limit, "2001:db8:0:1:ffff::2").is_err());
        assert!(take(&limit, "2001:db8:0:2::1").is_ok());
    }
}
