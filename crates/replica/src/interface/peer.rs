//! Messages between replicas. To add one:
//!
//! 1. Add a feature level, and a field in `proto/proto/peer.proto`. A special value in an existing field would hide the
//!    message from the schema and the compiler.
//! 2. Add a variant here or in `raft/src/message.rs`, and convert it in `node/src/peers/wire`.
//! 3. Send the message only if the cluster or the receiver has that level.

use bytes::Bytes;
use raftmap_raft::{Body, LogIndex, Message};
use raftmap_state::Answer;

use crate::cluster::formation::FormationMessage;
use crate::cluster::member_call::MemberCall;
use crate::disks::vitals::Vitals;
use crate::failure::Failure;
use crate::state::digests::StateDigest;
use crate::state::history::History;

/// All messages of one replica to another at one moment, in order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerBatch {
    /// The sender's clock, in milliseconds since the Unix epoch.
    pub clock_ms: u64,
    /// Log time as the sender knows it, in milliseconds; 0 if unknown.
    pub log_time_ms: u64,
    /// The last entry that the sender has applied; 0 if none, or if it has no valid state.
    pub applied: LogIndex,
    /// The sender's running digest at `applied`.
    pub digest: u128,
    /// The sender's running digest at the last milestone. All servers compute it at the same indexes, even if they
    /// apply entries in different batches.
    pub milestone: Option<StateDigest>,
    /// The digest of all rows at the last scan.
    pub scan: Option<StateDigest>,
    pub messages: Vec<PeerMessage>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PeerMessage {
    Raft(Message),
    /// Forwards a command from a follower to the leader. Never forwarded again.
    Forward(Forward),
    /// Forwards a change of members in the same way. Boxed, so that frequent messages stay small.
    MemberCall(Box<ForwardedCall>),
    /// The leader's response to a [`Forward`] or a [`ForwardedCall`].
    ForwardReply(ForwardReply),
    /// Tells the leader that the client of a waiting [`Forward`] is gone. Only for servers that support waits.
    GiveUp {
        sequence: u64,
    },
    /// The sender's view of the cluster's formation, which replaces earlier ones.
    Formation(FormationMessage),
    /// A leader with a full or slow disk asks whether a follower has the disk space to lead.
    AskRoom,
    /// The reply to [`Self::AskRoom`]. A follower without room does not reply.
    HasRoom,
    /// The sender's report about itself, which replaces earlier ones.
    Vitals(Vitals),
    /// What the sender has applied, which replaces earlier reports.
    History(History),
}

impl PeerMessage {
    /// Whether it may pass earlier messages on a slow link, so that elections, commits and reads wait for no large entries.
    /// Raft tolerates any order. Appends keep theirs, since a gap would get them rejected. So does the end of a transfer
    /// of leadership, since it would fail the forwarded writes whose replies it passes.
    pub fn may_overtake(&self) -> bool {
        let Self::Raft(Message { body, .. }) = self else { return false };
        !matches!(body, Body::Append(_) | Body::SnapshotOffer(_) | Body::TimeoutNow)
    }
}

/// A change of members that a follower forwards to the leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForwardedCall {
    /// As in [`Forward`], and from the same counter.
    pub sequence: u64,
    /// How much longer the client waits, in milliseconds.
    pub timeout_ms: u64,
    pub call: MemberCall,
}

/// A command that a follower forwards to the leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Forward {
    /// Identifies the command in the reply. Counts up from a number that is random at each start of the sender.
    pub sequence: u64,
    /// How much longer the client waits, in milliseconds.
    pub timeout_ms: u64,
    /// The maximum wait for the conditions of this transaction, in milliseconds; 0 for none. Only for servers that
    /// support waits.
    pub wait_ms: u64,
    /// The encoded [`raftmap_state::Command`] without a time, which the leader adds.
    pub command: Bytes,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForwardReply {
    /// The sequence number of the [`Forward`].
    pub sequence: u64,
    pub result: Result<Answer, Failure>,
}
