//! Changes of members that any server accepts. A follower forwards them to the leader in place of a command.

use bytes::{BufMut, Bytes, BytesMut};
use raftmap_raft::NodeId;
use raftmap_state::validate::check_member_address;
use raftmap_state::{Body, Command, MemberAddress};

/// The first byte of a forwarded call. A command has its version there.
const MARK: u8 = 0xff;

const ADD: u8 = 1;
const REMOVE: u8 = 2;
const PROMOTE: u8 = 3;

/// A change of members. It needs [`raftmap_state::LEVEL_OF_RECORDS`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemberCall {
    /// As [`crate::RequestKind::AddMember`].
    Add(MemberAddress),
    /// As [`crate::RequestKind::RemoveMember`].
    Remove(NodeId),
    /// Makes a learner a voter, if it has caught up. This is for those with the record
    /// [`raftmap_state::Records::WAITS_FOR_PROMOTION`].
    Promote(NodeId),
}

impl MemberCall {
    pub(crate) fn encode(&self) -> Bytes {
        let mut out = BytesMut::from(&[MARK][..]);
        match self {
            Self::Add(address) => {
                let body = Body::IntroduceMember(address.clone());
                out.put_u8(ADD);
                out.put(Command { stamped_time_ms: None, trace: None, body }.encode());
            }
            Self::Remove(id) | Self::Promote(id) => {
                out.put_u8(if matches!(self, Self::Remove(_)) { REMOVE } else { PROMOTE });
                out.put_u64_le(id.0);
            }
        }
        out.freeze()
    }

    /// `None`: the bytes are something else.
    pub(crate) fn decode(bytes: &Bytes) -> Option<Self> {
        let id = |id: &[u8]| id.try_into().ok().map(|id| NodeId(u64::from_le_bytes(id)));
        match &bytes[..] {
            [MARK, ADD, ..] => match Command::decode(bytes.slice(2..)).ok()?.command.body {
                Body::IntroduceMember(address) => {
                    check_member_address(&address).ok().map(|()| Self::Add(address))
                }
                _ => None,
            },
            [MARK, REMOVE, rest @ ..] => id(rest).map(Self::Remove),
            [MARK, PROMOTE, rest @ ..] => id(rest).map(Self::Promote),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_are_decoded_as_they_were_and_commands_are_none() {
        let (node_id, peer_address, client_address) = (NodeId(u64::MAX), "a:1".into(), "a:2".into());
        let add = MemberCall::Add(MemberAddress { node_id, peer_address, client_address, replaces: None });
        for call in [add, MemberCall::Remove(node_id), MemberCall::Promote(NodeId(7))] {
            let bytes = call.encode();
            assert_eq!(MemberCall::decode(&bytes.slice(..bytes.len() - 1)), None);
            assert_eq!(MemberCall::decode(&bytes), Some(call));
        }
        let command = Command { stamped_time_ms: None, trace: None, body: Body::Time };
        assert_eq!(MemberCall::decode(&command.encode()), None);
    }
}
