//! The messages between two Redis ports.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes};
use raftmap_node::node::NodeId;
use raftmap_raft::LogIndex;
use raftmap_redis_data::codec::{
    put_all, put_bytes, put_len, take_all, take_bytes, take_each, take_len, take_u64,
};
use raftmap_redis_lua::Script;

use crate::map::places::Advance;
use crate::pubsub::{Topic, TopicKind};
use crate::server::scripts::{Known, ScriptBatch};

/// Both ends close a link on which nothing has arrived for this long.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(5);

/// A flag of a script.
const HAS_OWNER: u8 = 2;

// Lower numbers are those of the messages between a follower and its leader.
const HELLO: u8 = 32;
const COUNTS: u8 = 33;
const HEARTBEAT: u8 = 34;
const LIST: u8 = 35;
const KILL: u8 = 36;
const DONE: u8 = 37;
const LISTED: u8 = 38;
const KILLED: u8 = 39;
const KEEP_SCRIPTS: u8 = 40;
const FIND_SCRIPTS: u8 = 41;
const GET_STAMP: u8 = 42;
const COUNT_COPIES: u8 = 43;
const SCRIPTS: u8 = 44;
const COPIES: u8 = 45;
const STAMP: u8 = 46;
const LOAD_SETTINGS: u8 = 47;
const KEEP_CURSOR: u8 = 48;

#[derive(Debug)]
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
    KeepScripts(ScriptBatch),
    /// Asks for the scripts with these hashes.
    FindScripts(Vec<Bytes>),
    /// Asks for the highest stamp of a script.
    GetStamp,
    /// Asks the leader how many servers have its log up to an index, by default the commit index.
    CountCopies(Option<LogIndex>),
    /// Asks to put the settings of a revision into effect.
    LoadSettings(LogIndex),
    /// A cursor of `SCAN`, for a server of the same version.
    KeepCursor(Advance),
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
            Self::KeepScripts(batch) => put_scripts(&mut out, KEEP_SCRIPTS, batch),
            Self::FindScripts(hashes) => {
                out.put_u8(FIND_SCRIPTS);
                put_all(&mut out, hashes);
            }
            Self::GetStamp => out.put_u8(GET_STAMP),
            Self::CountCopies(index) => {
                out.put_u8(COUNT_COPIES);
                out.put_u64_le(index.map_or(0, |index| index.0));
            }
            Self::LoadSettings(revision) => {
                out.put_u8(LOAD_SETTINGS);
                out.put_u64_le(revision.0);
            }
            Self::KeepCursor(advance) => {
                out.put_u8(KEEP_CURSOR);
                advance.encode(&mut out);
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
            KEEP_SCRIPTS => Self::KeepScripts(take_scripts(&mut rest)?),
            FIND_SCRIPTS => Self::FindScripts(take_all(&mut rest)?),
            GET_STAMP => Self::GetStamp,
            COUNT_COPIES => {
                Self::CountCopies(Some(LogIndex(take_u64(&mut rest)?)).filter(|index| index.0 > 0))
            }
            KEEP_CURSOR => Self::KeepCursor(Advance::decode(&mut rest)?),
            LOAD_SETTINGS => Self::LoadSettings(LogIndex(take_u64(&mut rest)?)),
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

fn put_scripts(out: &mut Vec<u8>, kind: u8, batch: &ScriptBatch) {
    out.put_u8(kind);
    out.put_u64_le(batch.flushed);
    put_len(out, batch.scripts.len());
    for known in &batch.scripts {
        out.put_u64_le(known.stamp);
        out.put_u8(u8::from(known.is_loaded) | if known.owner == 0 { 0 } else { HAS_OWNER });
        if known.owner != 0 {
            out.put_u64_le(known.owner);
        }
        put_bytes(out, &known.script.source);
    }
}

fn take_scripts(rest: &mut Bytes) -> Option<ScriptBatch> {
    let take_known = |rest: &mut Bytes| {
        let stamp = take_u64(rest)?;
        let flags = rest.try_get_u8().ok().filter(|flags| flags & !HAS_OWNER <= 1)?;
        let owner = if flags & HAS_OWNER == 0 { 0 } else { take_u64(rest).filter(|owner| *owner != 0)? };
        let script = Arc::new(Script::parse(&take_bytes(rest)?).ok()?);
        Some(Known { stamp, is_loaded: flags & 1 == 1, owner, script })
    };
    Some(ScriptBatch { flushed: take_u64(rest)?, scripts: take_each(rest, take_known)? })
}

/// The sender, if this message starts a link of the mesh.
pub(crate) fn hello_of(message: &Bytes) -> Option<NodeId> {
    if let Request::Hello(server) = Request::decode(message.clone())? { Some(server) } else { None }
}

#[derive(Debug)]
pub(super) enum Answer {
    Done,
    /// The lines of `CLIENT LIST`.
    Listed(Bytes),
    /// The number of closed connections.
    Killed(usize),
    Scripts(ScriptBatch),
    Stamp(u64),
    /// An index, and how many servers besides the leader have it. A server that does not lead answers [`Self::Done`].
    Copies(LogIndex, usize),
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
            Self::Scripts(batch) => put_scripts(&mut out, SCRIPTS, batch),
            Self::Stamp(stamp) => {
                out.put_u8(STAMP);
                out.put_u64_le(*stamp);
            }
            Self::Copies(index, count) => {
                out.put_u8(COPIES);
                out.put_u64_le(index.0);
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
            SCRIPTS => Self::Scripts(take_scripts(&mut rest)?),
            STAMP => Self::Stamp(take_u64(&mut rest)?),
            COPIES => Self::Copies(LogIndex(take_u64(&mut rest)?), take_len(&mut rest)?),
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

    fn assert_encoding(request: &Request, expected: &[u8]) {
        let encoded = Bytes::from(request.encode());
        assert_eq!(encoded, expected);
        assert!((0..encoded.len()).all(|len| Request::decode(encoded.slice(..len)).is_none()));
        assert_eq!(Request::decode(encoded).unwrap().encode(), expected);
    }

    #[test]
    fn requests_have_a_stable_encoding_and_no_part_of_it_is_valid() {
        let counts = Request::Counts(vec![(TopicKind::Shard.named("a".into()), 7)]);
        assert_encoding(&counts, &[33, 1, 0, 0, 0, 2, 1, 0, 0, 0, b'a', 7, 0, 0, 0]);
        let known =
            Known { script: Arc::new(Script::parse(b"a").unwrap()), stamp: 9, is_loaded: true, owner: 0 };
        let scripts = Request::KeepScripts(ScriptBatch { flushed: 8, scripts: vec![known] });
        assert_encoding(&scripts, b"\x28\x08\0\0\0\0\0\0\0\x01\0\0\0\x09\0\0\0\0\0\0\0\x01\x01\0\0\0a");
        assert_encoding(&Request::FindScripts(vec!["a".into()]), &[41, 1, 0, 0, 0, 1, 0, 0, 0, b'a']);
        assert_encoding(&Request::GetStamp, &[42]);
        assert_encoding(&Request::LoadSettings(LogIndex(7)), &[47, 7, 0, 0, 0, 0, 0, 0, 0]);
        assert_encoding(&Request::CountCopies(Some(LogIndex(7))), &[43, 7, 0, 0, 0, 0, 0, 0, 0]);
    }
}
