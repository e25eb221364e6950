//! The message types of version 0.2.0. `raftmap::peers` exposes them, so they cannot change.
#![expect(deprecated)]

use raftmap_raft::{LogIndex, Message};

use super::peer::{Forward, ForwardReply};
use crate::cluster::formation::FormationMessage;
use crate::state::digests::StateDigest;

#[deprecated(since = "0.3.0", note = "lacks newer messages; servers use `live::PeerBatch`")]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerBatch {
    pub clock_ms: u64,
    pub log_time_ms: u64,
    pub applied: LogIndex,
    pub digest: u128,
    pub milestone: Option<StateDigest>,
    pub scan: Option<StateDigest>,
    pub messages: Vec<PeerMessage>,
}

#[deprecated(since = "0.3.0", note = "lacks newer messages; servers use `live::PeerMessage`")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PeerMessage {
    Raft(Message),
    Forward(Forward),
    ForwardReply(ForwardReply),
    GiveUp { sequence: u64 },
    Formation(FormationMessage),
}
