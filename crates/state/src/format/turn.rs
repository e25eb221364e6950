//! The encoding of what a commit [asks of the leader](crate::model::turn).

use bytes::{BufMut, BytesMut};
use raftmap_raft::LogIndex;

use super::block::decode_map;
use super::{DecodeError, Decoder, put_bytes, put_list, put_varint};
use crate::model::key_range::KeyRange;
use crate::model::turn::{MapScope, Scope, Turn, TurnId, TurnStep, Unwritten};

const BEGIN: u8 = 1;
const CONTINUE: u8 = 2;
const END: u8 = 3;

const NO_RANGE: u8 = 0;
const RANGE: u8 = 1;
const WIDENED: u8 = 2;

fn put_scope(out: &mut BytesMut, scope: &Scope) {
    put_list(out, &scope.0, |out, MapScope { map, hashes, range, is_widened }| {
        put_bytes(out, map.as_bytes());
        put_list(out, hashes, |out, hash| out.put_u64_le(*hash));
        match range {
            _ if *is_widened => out.put_u8(WIDENED),
            Some(KeyRange { start, end }) => {
                out.put_u8(RANGE);
                put_bytes(out, start);
                put_bytes(out, end);
            }
            None => out.put_u8(NO_RANGE),
        }
    });
}

fn decode_scope(decoder: &mut Decoder) -> Result<Scope, DecodeError> {
    let decode_part = |decoder: &mut Decoder| {
        let (map, hashes) = (decode_map(decoder)?, decoder.list("scope", |decoder| decoder.u64_le("scope"))?);
        let kind = decoder.u8("scope")?;
        let range = match kind {
            NO_RANGE => None,
            RANGE => Some(KeyRange { start: decoder.bytes("scope")?, end: decoder.bytes("scope")? }),
            WIDENED => Some(KeyRange::default()),
            value => return Err(DecodeError::Unknown { what: "scope", value }),
        };
        let part = hashes.is_sorted().then_some(MapScope { map, hashes, range, is_widened: kind == WIDENED });
        part.ok_or(DecodeError::Malformed { what: "scope" })
    };
    decoder.list("scope", decode_part).map(Scope)
}

pub(super) fn put_turn(out: &mut BytesMut, Turn { id, step }: &Turn) {
    out.put_u64_le(id.0);
    match step {
        TurnStep::Begin(scope) => {
            out.put_u8(BEGIN);
            put_scope(out, scope);
        }
        TurnStep::Continue => out.put_u8(CONTINUE),
        TurnStep::End => out.put_u8(END),
    }
}

pub(super) fn decode_turn(decoder: &mut Decoder) -> Result<Turn, DecodeError> {
    let id = TurnId(decoder.u64_le("turn")?);
    let step = match decoder.u8("step of a turn")? {
        BEGIN => TurnStep::Begin(decode_scope(decoder)?),
        CONTINUE => TurnStep::Continue,
        END => TurnStep::End,
        value => return Err(DecodeError::Unknown { what: "step of a turn", value }),
    };
    Ok(Turn { id, step })
}

pub(super) fn put_unwritten(out: &mut BytesMut, Unwritten { since, scope }: &Unwritten) {
    put_varint(out, since.0);
    put_scope(out, scope);
}

pub(super) fn decode_unwritten(decoder: &mut Decoder) -> Result<Unwritten, DecodeError> {
    Ok(Unwritten { since: LogIndex(decoder.varint("revision")?), scope: decode_scope(decoder)? })
}
