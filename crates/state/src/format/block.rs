//! The encoding of the blocks of [large writes](crate::large), and of the commands that carry them.

use bytes::{BufMut, Bytes, BytesMut};

use super::operation::{
    decode_condition, decode_expected, decode_operation, put_condition, put_expected, put_operation,
};
use super::{DecodeError, Decoder, FLAG_0, FLAG_1, FLAG_2, Splice, put_bytes, put_list, put_varint};
use crate::model::command::{Blocks, Commit, Part, Predecessor, StageId, WriteId};
use crate::model::map_name::MapName;
use crate::model::map_txn::MapTxn;
use crate::model::request::{Condition, Operation, PublishEntry, SessionId, SessionTag};

const CONDITIONS: u8 = 1;
const OPERATIONS: u8 = 2;
const WRITE: u8 = 3;
const BEFORE: u8 = 4;
const MESSAGES: u8 = 5;
const MAPS: u8 = 6;
const SPLICES: u8 = 7;

const GROWS: u8 = FLAG_0;
const STARTS_BLOCK: u8 = FLAG_1;
const ENDS_BLOCK: u8 = FLAG_2;
const IS_RENEWAL: u8 = FLAG_1;
const IS_STAGED: u8 = FLAG_2;

/// The unit in which a large write is decoded.
pub(crate) enum Block {
    Conditions(Vec<Condition>),
    Operations(Vec<Operation>),
    /// The encoded command of an ordinary write. It is the only block.
    Write(Bytes),
    /// The condition that expiry has not reached this log time. Needs [`crate::LEVEL_OF_TURNS`].
    Before(u64),
    /// Messages of the default map. Needs [`crate::LEVEL_OF_TURNS`].
    Messages(Vec<PublishEntry>),
    /// A transaction over several maps. It is the only block.
    Maps(Vec<MapTxn>),
    /// They come before all operations. Needs feature level 21.
    Splices(Vec<Splice>),
}

impl Block {
    pub(crate) fn encode_write(command: &[u8]) -> Bytes {
        [&[WRITE], command].concat().into()
    }

    pub(crate) fn encode_before(deadline_ms: u64) -> Bytes {
        [&[BEFORE][..], &deadline_ms.to_le_bytes()].concat().into()
    }

    pub(crate) fn encode_maps(parts: &[MapTxn]) -> Bytes {
        let mut out = BytesMut::from(&[MAPS][..]);
        put_list(&mut out, parts, |out, MapTxn { map, conditions, then }| {
            put_bytes(out, map.as_bytes());
            put_list(out, conditions, put_condition);
            put_list(out, then, put_operation);
        });
        out.freeze()
    }

    pub(crate) fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        let mut decoder = Decoder::new(bytes);
        match decoder.u8("block")? {
            CONDITIONS => decode_conditions(decoder).map(Self::Conditions),
            OPERATIONS => {
                let operations =
                    std::iter::from_fn(|| (!decoder.is_empty()).then(|| decode_operation(&mut decoder)));
                operations.collect::<Result<_, _>>().map(Self::Operations)
            }
            WRITE => Ok(Self::Write(decoder.rest())),
            BEFORE => {
                let deadline_ms = decoder.u64_le("deadline")?;
                decoder.end("deadline").map(|()| Self::Before(deadline_ms))
            }
            MESSAGES => {
                let mut messages = Vec::new();
                while !decoder.is_empty() {
                    messages
                        .push(PublishEntry { key: decoder.bytes("key")?, value: decoder.bytes("message")? });
                }
                Ok(Self::Messages(messages))
            }
            MAPS => {
                let parts = decoder.list("maps", |decoder| {
                    let (map, conditions) =
                        (decode_map(decoder)?, decoder.list("conditions", decode_condition)?);
                    Ok(MapTxn { map, conditions, then: decoder.list("operations", decode_operation)? })
                })?;
                decoder.end("maps").map(|()| Self::Maps(parts))
            }
            SPLICES => {
                let splices =
                    std::iter::from_fn(|| (!decoder.is_empty()).then(|| Splice::decode(&mut decoder)));
                splices.collect::<Result<_, _>>().map(Self::Splices)
            }
            value => Err(DecodeError::Unknown { what: "block", value }),
        }
    }
}

fn decode_conditions(mut decoder: Decoder) -> Result<Vec<Condition>, DecodeError> {
    let mut conditions = Vec::<Condition>::new();
    while !decoder.is_empty() {
        let previous = conditions.last().map_or(&[][..], |condition| &condition.key);
        let shared = previous.get(..decoder.varint_u32("key")? as usize);
        let key = [shared.ok_or(DecodeError::Malformed { what: "key" })?, &decoder.bytes("key")?].concat();
        conditions.push(Condition { key: key.into(), expected: decode_expected(&mut decoder)? });
    }
    Ok(conditions)
}

/// A block under construction, of conditions, splices, operations or messages.
#[derive(Clone, Debug, Default)]
pub(crate) struct OpenBlock {
    pub(crate) bytes: BytesMut,
    pub(crate) items: usize,
    previous_key: Vec<u8>,
}

impl OpenBlock {
    fn count(&mut self, kind: u8) {
        if self.items == 0 {
            self.bytes.reserve(256);
            self.bytes.put_u8(kind);
        }
        self.items += 1;
    }

    /// Omits the start that the key shares with the one before: the keys of a job differ only at their ends.
    pub(crate) fn add_condition(&mut self, Condition { key, expected }: &Condition) {
        self.count(CONDITIONS);
        let shared = self.previous_key.iter().zip(key).take_while(|(one, other)| one == other).count();
        put_varint(&mut self.bytes, shared as u64);
        put_bytes(&mut self.bytes, &key[shared..]);
        put_expected(&mut self.bytes, expected);
        key[..].clone_into(&mut self.previous_key);
    }

    pub(crate) fn add_operation(&mut self, operation: &Operation) {
        self.count(OPERATIONS);
        self.bytes.reserve(operation.content_bytes() + 32);
        put_operation(&mut self.bytes, operation);
    }

    pub(crate) fn add_splice(&mut self, splice: &Splice) {
        self.count(SPLICES);
        splice.encode(&mut self.bytes);
    }

    pub(crate) fn add_message(&mut self, PublishEntry { key, value }: &PublishEntry) {
        self.count(MESSAGES);
        self.bytes.reserve(key.len() + value.len() + 32);
        put_bytes(&mut self.bytes, key);
        put_bytes(&mut self.bytes, value);
    }
}

pub(super) fn flag(is_set: bool, flag: u8) -> u8 {
    if is_set { flag } else { 0 }
}

pub(super) fn decode_map(decoder: &mut Decoder) -> Result<MapName, DecodeError> {
    let name = decoder.bytes("map")?;
    let name = std::str::from_utf8(&name).ok().and_then(|name| MapName::new(name).ok());
    name.ok_or(DecodeError::Malformed { what: "map" })
}

pub(super) fn put_part(out: &mut BytesMut, part: &Part) {
    out.put_u8(
        flag(part.grows, GROWS) | flag(part.starts_block, STARTS_BLOCK) | flag(part.ends_block, ENDS_BLOCK),
    );
    out.put_u128_le(part.stage.0);
    put_varint(out, part.nth.into());
    put_varint(out, part.keep_ms);
    put_bytes(out, part.map.as_bytes());
    put_bytes(out, &part.bytes);
}

pub(super) fn decode_part(decoder: &mut Decoder) -> Result<Part, DecodeError> {
    let flags = decoder.flags("part flags", GROWS | STARTS_BLOCK | ENDS_BLOCK)?;
    Ok(Part {
        grows: flags & GROWS != 0,
        starts_block: flags & STARTS_BLOCK != 0,
        ends_block: flags & ENDS_BLOCK != 0,
        stage: StageId(decoder.u128_le("stage")?),
        nth: decoder.varint_u32("part number")?,
        keep_ms: decoder.varint("time to keep")?,
        map: decode_map(decoder)?,
        bytes: decoder.bytes("part")?,
    })
}

/// Encodes what identifies the write in its session.
pub(super) fn put_commit(out: &mut BytesMut, commit: &Commit) {
    let is_staged = matches!(commit.blocks, Blocks::Staged { .. });
    out.put_u8(flag(commit.grows, GROWS) | flag(commit.is_renewal, IS_RENEWAL) | flag(is_staged, IS_STAGED));
    put_bytes(out, commit.map.as_bytes());
    match &commit.blocks {
        Blocks::Inline(blocks) => put_list(out, blocks, |out, block| put_bytes(out, block)),
        Blocks::Staged { stage, parts, request_hash } => {
            out.put_u128_le(stage.0);
            put_varint(out, (*parts).into());
            out.put_u128_le(*request_hash);
        }
    }
    if !commit.predecessors.is_empty() {
        put_list(out, &commit.predecessors, |out, Predecessor { write, keys }| {
            put_varint(out, write.session_id.0);
            put_varint(out, write.sequence);
            put_list(out, keys, |out, key| put_bytes(out, key));
        });
    }
}

pub(super) fn decode_predecessors(decoder: &mut Decoder) -> Result<Vec<Predecessor>, DecodeError> {
    let predecessors = decoder.list("predecessors", |decoder| {
        let session_id = SessionId(decoder.varint("session id")?);
        let write = WriteId { session_id, sequence: decoder.varint("sequence")? };
        Ok(Predecessor { write, keys: decoder.list("keys", |decoder| decoder.bytes("key"))? })
    })?;
    if predecessors.is_empty() {
        Err(DecodeError::Malformed { what: "predecessors" })
    } else {
        Ok(predecessors)
    }
}

pub(super) fn decode_commit(
    decoder: &mut Decoder,
    session: Option<SessionTag>,
    answer_bytes_max: Option<u32>,
) -> Result<Commit, DecodeError> {
    let flags = decoder.flags("commit flags", GROWS | IS_RENEWAL | IS_STAGED)?;
    let map = decode_map(decoder)?;
    let blocks = match flags & IS_STAGED {
        0 => Blocks::Inline(decoder.list("blocks", |decoder| decoder.bytes("block"))?),
        _ => Blocks::Staged {
            stage: StageId(decoder.u128_le("stage")?),
            parts: decoder.varint_u32("number of parts")?,
            request_hash: decoder.u128_le("request hash")?,
        },
    };
    let is_renewal = flags & IS_RENEWAL != 0;
    Ok(Commit { session, is_renewal, answer_bytes_max, ..Commit::new(map, blocks, flags & GROWS != 0) })
}
