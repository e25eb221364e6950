//! Members in the types of the client library.

use raftmap_client::cluster::{self, MemberAddresses, Members};
use raftmap_log::ServerAddresses;
use raftmap_raft::NodeId;

pub(super) fn find(members: &Members, id: NodeId) -> Option<&cluster::Member> {
    members.members.iter().find(|member| member.id == id.0)
}

pub(super) fn addresses(member: ServerAddresses) -> MemberAddresses {
    MemberAddresses {
        id: member.node.0,
        peer_address: member.peer_address,
        client_address: member.client_address,
    }
}
