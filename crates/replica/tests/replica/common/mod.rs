//! A few replicas in one thread, with simulated disks, and a network and clocks that the test controls.

mod cluster;
mod effects;
mod requests;
mod server;

use raftmap_raft::NodeId;
use raftmap_replica::Event;
use raftmap_state::{LEVEL, Member, MemberAddress};

pub(crate) use self::cluster::Cluster;
pub(crate) use self::requests::{Completion, change, put, put_with_ttl};
pub(crate) use self::server::{Server, states_differ};

/// The length of a tick, in milliseconds.
pub(crate) const TICK_MS: u64 = 20;
pub(crate) const ELECTION_TICKS: u32 = 25;
pub(crate) const HEARTBEAT_TICKS: u32 = 5;

pub(crate) fn member(id: u64) -> Member {
    Member { node_id: NodeId(id), incarnation: u128::from(id) + 1000, founding_hash: 7 }
}

/// The request to add a server.
pub(crate) fn member_address(id: u64, replaces: Option<u64>) -> MemberAddress {
    let (peer_address, client_address) = (format!("host-{id}:7001"), format!("host-{id}:7000"));
    MemberAddress { node_id: NodeId(id), peer_address, client_address, replaces: replaces.map(NodeId) }
}

/// Connects a server of the current version.
pub(crate) fn connected(member: Member) -> Event {
    Event::PeerConnected { member, level: LEVEL }
}
