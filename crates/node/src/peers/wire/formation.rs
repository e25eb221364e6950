//! Messages for the formation of a cluster.

use raftmap_log::FormationRecord;
use raftmap_proto::peer;
use raftmap_replica::FormationMessage;

use super::fields::{WireError, node, u128_from_wire, u128_into_wire};

/// Approximate size of an initial member.
const INITIAL_MEMBER_BYTES: usize = 32;

pub(super) fn content_bytes(message: &FormationMessage) -> usize {
    let (FormationMessage::New(founders) | FormationMessage::Joined(founders)) = message;
    founders.as_ref().map_or(0, |founders| founders.incarnations.len() * INITIAL_MEMBER_BYTES)
}

pub(super) fn into_wire(message: FormationMessage) -> peer::Formation {
    let (joined, founders) = match message {
        FormationMessage::New(founders) => (false, founders),
        FormationMessage::Joined(founders) => (true, founders),
    };
    let FormationRecord { level, incarnations } = founders.unwrap_or_default();
    let founder = |(id, incarnation): (raftmap_raft::NodeId, u128)| peer::Founder {
        node_id: id.0,
        incarnation: u128_into_wire(incarnation),
    };
    let founders = incarnations.into_iter().map(founder).collect();
    peer::Formation { joined, level: level.into(), founders }
}

pub(super) fn from_wire(message: &peer::Formation) -> Result<FormationMessage, WireError> {
    let founder = |founder: &peer::Founder| {
        let id = node("the ID of an initial member", founder.node_id)?;
        Ok((id, u128_from_wire("the incarnation of an initial member", &founder.incarnation)?))
    };
    let incarnations = message.founders.iter().map(founder).collect::<Result<_, WireError>>()?;
    let level = u8::try_from(message.level).unwrap_or(u8::MAX);
    let founders = (!message.founders.is_empty()).then_some(FormationRecord { level, incarnations });
    Ok(if message.joined { FormationMessage::Joined(founders) } else { FormationMessage::New(founders) })
}
