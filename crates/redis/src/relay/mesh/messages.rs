//! The messages between two Redis ports. They need feature level 15.

use std::time::Duration;

use bytes::{Buf, BufMut, Bytes};
use raftmap::node::NodeId;
use raftmap_redis_data::codec::{
    put_all, put_bytes, put_len, take_all, take_bytes, take_each, take_len, take_u64,
};

use crate::pubsub::{Topic, TopicKind};

/// Both ends close a link on which nothing has arrived for this long.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(5);

// Lower numbers are those of the messages between a follower and its leader.
const HELLO: u8 = 32;
const COUNTS: u8 = 33;
const HEARTBEAT: u8 = 34;
const LIST: u8 = 35;
const KILL: u8 = 36;
const DONE: u8 = 37;
const LISTED: u8 = 38;
const KILLED: u8 = 39;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Request {
    /// The first message, with the sender's ID.
    Hello(NodeId),
    /// The current numbers of subscribers of some topics at the sender.
    Counts(Vec<(Topic, usize)>),
    /// The first one follows the counts of all topics.
    Heartbeat,
    /// `CLIENT LIST` with these options. The sender has checked the user's rights.
    List(Vec<Bytes>),
    /// `CLIENT KILL`, likewise.
    Kill(Vec<Bytes>),
}

impl Request {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        match self {
            Self::Hello(server) => {
                out.put_u8(HELLO);
                out.put_u64_le(server.0);
            }
            Self::Counts(counts) => {
                out.put_u8(COUNTS);
                put_len(&mut out, counts.len());
                for (topic, count) in counts {
                    out.put_u8(topic.kind as u8);
                    put_bytes(&mut out, &topic.name);
                    put_len(&mut out, *count);
                }
            }
            Self::Heartbeat => out.put_u8(HEARTBEAT),
            Self::List(options) | Self::Kill(options) => {
                out.put_u8(if matches!(self, Self::List(_)) { LIST } else { KILL });
                put_all(&mut out, options);
            }
        }
        out
    }

    pub(super) fn decode(mut rest: Bytes) -> Option<Self> {
        let request = match rest.try_get_u8().ok()? {
            HELLO => Self::Hello(NodeId(take_u64(&mut rest)?)),
            COUNTS => Self::Counts(take_each(&mut rest, take_topic_count)?),
            HEARTBEAT => Self::Heartbeat,
            LIST => Self::List(take_all(&mut rest)?),
            KILL => Self::Kill(take_all(&mut rest)?),
            _ => return None,
        };
        rest.is_empty().then_some(request)
    }
}

fn take_topic_count(rest: &mut Bytes) -> Option<(Topic, usize)> {
    let kind = *TopicKind::ALL.get(usize::from(rest.try_get_u8().ok()?))?;
    // A copy, since a slice would keep the buffer of the link.
    Some((kind.named(Bytes::copy_from_slice(&take_bytes(rest)?)), take_len(rest)?))
}

/// The sender, if this message starts a link of the mesh.
pub(crate) fn hello_of(message: &Bytes) -> Option<NodeId> {
    if let Request::Hello(server) = Request::decode(message.clone())? { Some(server) } else { None }
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Answer {
    Done,
    /// The lines of `CLIENT LIST`.
    Listed(Bytes),
    /// The number of closed connections.
    Killed(usize),
}

impl Answer {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        match self {
            Self::Done => out.put_u8(DONE),
            Self::Listed(lines) => {
                out.put_u8(LISTED);
                put_bytes(&mut out, lines);
            }
            Self::Killed(count) => {
                out.put_u8(KILLED);
                put_len(&mut out, *count);
            }
        }
        out
    }

    pub(super) fn decode(mut rest: Bytes) -> Option<Self> {
        let answer = match rest.try_get_u8().ok()? {
            DONE => Self::Done,
            LISTED => Self::Listed(take_bytes(&mut rest)?),
            KILLED => Self::Killed(take_len(&mut rest)?),
            _ => return None,
        };
        rest.is_empty().then_some(answer)
    }
}

/// Checks that bytes are no message, or the encoding of one.
pub(crate) fn fuzz(bytes: &[u8]) {
    let request = Request::decode(Bytes::copy_from_slice(bytes)).map(|request| request.encode());
    let answer = Answer::decode(Bytes::copy_from_slice(bytes)).map(|answer| answer.encode());
    assert!(request.or(answer).is_none_or(|encoded| encoded == bytes), "a message has one encoding");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_have_a_stable_encoding_and_no_part_of_it_is_valid() {
        let request = Request::Counts(vec![(TopicKind::Shard.named("a".into()), 7)]);
        let encoded = Bytes::from(request.encode());
        assert_eq!(encoded[..], [33, 1, 0, 0, 0, 2, 1, 0, 0, 0, b'a', 7, 0, 0, 0]);
        assert!((0..encoded.len()).all(|len| Request::decode(encoded.slice(..len)).is_none()));
        assert_eq!(Request::decode(encoded), Some(request));
    }
}
