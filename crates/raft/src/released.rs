//! The message types of version 0.2.0. `raftmap::peers` exposes them, so they cannot change.
#![expect(deprecated)]

use crate::ids::Term;
use crate::message::{
    self as live, Append, AppendReply, Heartbeat, HeartbeatReply, MessageError, ReadIndex, ReadIndexReply,
    SnapshotOffer, VoteReply, VoteRequest,
};

#[deprecated(since = "0.3.0", note = "lacks newer messages; servers use `live::Message`")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    pub term: Term,
    pub body: Body,
}

#[deprecated(since = "0.3.0", note = "lacks newer messages; servers use `live::Body`")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Body {
    PreVote(VoteRequest),
    PreVoteReply(VoteReply),
    Vote(VoteRequest),
    VoteReply(VoteReply),
    Append(Append),
    SnapshotOffer(SnapshotOffer),
    AppendReply(AppendReply),
    Heartbeat(Heartbeat),
    HeartbeatReply(HeartbeatReply),
    ReadIndex(ReadIndex),
    ReadIndexReply(ReadIndexReply),
    TimeoutNow,
}

impl Message {
    /// Checks the entries of an append, and the position of a snapshot offer.
    ///
    /// # Errors
    /// If they cannot be part of a log of the sender's term.
    pub fn validate(&self) -> Result<(), MessageError> {
        self.clone().into_live().validate()
    }

    #[doc(hidden)]
    pub fn into_live(self) -> live::Message {
        let body = match self.body {
            Body::PreVote(request) => live::Body::PreVote(request),
            Body::PreVoteReply(reply) => live::Body::PreVoteReply(reply),
            Body::Vote(request) => live::Body::Vote(request),
            Body::VoteReply(reply) => live::Body::VoteReply(reply),
            Body::Append(append) => live::Body::Append(append),
            Body::SnapshotOffer(offer) => live::Body::SnapshotOffer(offer),
            Body::AppendReply(reply) => live::Body::AppendReply(reply),
            Body::Heartbeat(heartbeat) => live::Body::Heartbeat(heartbeat),
            Body::HeartbeatReply(reply) => live::Body::HeartbeatReply(reply),
            Body::ReadIndex(read) => live::Body::ReadIndex(read),
            Body::ReadIndexReply(reply) => live::Body::ReadIndexReply(reply),
            Body::TimeoutNow => live::Body::TimeoutNow,
        };
        live::Message { term: self.term, body }
    }

    /// `None`: the message is newer than this type.
    #[doc(hidden)]
    pub fn from_live(message: live::Message) -> Option<Self> {
        let body = match message.body {
            live::Body::PreVote(request) => Body::PreVote(request),
            live::Body::PreVoteReply(reply) => Body::PreVoteReply(reply),
            live::Body::Vote(request) => Body::Vote(request),
            live::Body::VoteReply(reply) => Body::VoteReply(reply),
            live::Body::Append(append) => Body::Append(append),
            live::Body::SnapshotOffer(offer) => Body::SnapshotOffer(offer),
            live::Body::AppendReply(reply) => Body::AppendReply(reply),
            live::Body::Heartbeat(heartbeat) => Body::Heartbeat(heartbeat),
            live::Body::HeartbeatReply(reply) => Body::HeartbeatReply(reply),
            live::Body::ReadIndex(read) => Body::ReadIndex(read),
            live::Body::ReadIndexReply(reply) => Body::ReadIndexReply(reply),
            live::Body::TimeoutNow => Body::TimeoutNow,
            _ => return None,
        };
        Some(Self { term: message.term, body })
    }
}
