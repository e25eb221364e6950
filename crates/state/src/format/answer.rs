//! The encoding of results. Sessions keep results in this form, and the running digest covers them.

use std::num::NonZeroU64;

use bytes::{BufMut, Bytes, BytesMut};
use raftmap_raft::{LogIndex, NodeId};

use super::{DecodeError, Decoder, put_bytes, put_list, put_varint, versioned};
use crate::model::answer::{
    Answer, DeleteAnswer, DropMapAnswer, OperationResult, PutAnswer, Refusal, SessionOpened, TxnAnswer,
};
use crate::model::record::Record;
use crate::model::request::SessionId;

const DONE: u8 = 0;
const PUT: u8 = 1;
const DELETE: u8 = 2;
const TXN: u8 = 3;
const SESSION_OPENED: u8 = 4;
const MAP_DROPPED: u8 = 5;
const VERSIONED: u8 = 6;

const SESSION_UNKNOWN: u8 = 65;
const SEQUENCE_FORGOTTEN: u8 = 66;
const SEQUENCE_REUSED: u8 = 67;
const TOO_MANY_IN_FLIGHT: u8 = 68;
const KEPT_ANSWERS_FULL: u8 = 69;
const ANSWER_TOO_LARGE: u8 = 70;
const MEMBER_MISMATCH: u8 = 71;
const TOO_MANY_SESSIONS: u8 = 72;
const SESSION_ID_TAKEN: u8 = 73;
const NOT_A_NUMBER: u8 = 74;
const OUT_OF_RANGE: u8 = 75;
const CONDITIONS_FAIL: u8 = 76;
const TOO_MANY_MAPS: u8 = 77;

/// The initial size of the buffer; enough for most results.
const RESULT_BYTES: usize = 32;

const RESULT_PUT: u8 = 1;
const RESULT_DELETED: u8 = 2;
const RESULT_GOT: u8 = 3;
const RESULT_EXTENDED: u8 = 4;
const RESULT_ADDED: u8 = 5;
const RESULT_PUBLISHED: u8 = 6;
const RESULT_DONE: u8 = 7;

/// Encodes the result of an entry. Sessions keep this encoding, the running digest covers it, and a leader returns it
/// to a follower that forwarded the command.
pub fn encode_result(result: &Result<Answer, Refusal>) -> Bytes {
    let mut out = BytesMut::with_capacity(RESULT_BYTES);
    put_result(&mut out, result);
    out.freeze()
}

/// Writes the encoding of [`encode_result`].
pub(crate) fn put_result(out: &mut impl BufMut, result: &Result<Answer, Refusal>) {
    match result {
        Ok(answer) => put_answer(out, answer),
        Err(refusal) => put_refusal(out, refusal),
    }
}

fn put_answer(out: &mut impl BufMut, answer: &Answer) {
    match answer {
        Answer::Done => out.put_u8(DONE),
        Answer::Put(put) => {
            out.put_u8(PUT);
            put_varint(out, put.revision.0);
            put_list(out, &put.previous, put_record);
        }
        Answer::Delete(delete) => {
            out.put_u8(DELETE);
            put_varint(out, delete.revision.0);
            put_varint(out, delete.deleted);
            put_list(out, &delete.previous, put_record);
        }
        Answer::Txn(txn) => {
            out.put_u8(TXN);
            put_varint(out, txn.revision.0);
            out.put_u8(u8::from(txn.succeeded));
            put_list(out, &txn.results, put_operation_result);
        }
        Answer::MapDropped(dropped) => {
            out.put_u8(MAP_DROPPED);
            put_varint(out, dropped.revision.0);
            out.put_u8(u8::from(dropped.dropped));
        }
        Answer::Versioned(answer) => {
            out.put_u8(VERSIONED);
            versioned::put_answer(out, answer);
        }
        Answer::SessionOpened(session) => {
            out.put_u8(SESSION_OPENED);
            put_varint(out, session.session_id.0);
            put_varint(out, session.idle_expiry_ms);
            put_varint(out, u64::from(session.in_flight_max));
        }
    }
}

fn put_operation_result(out: &mut impl BufMut, result: &OperationResult) {
    let kind = match result {
        OperationResult::Put { .. } => RESULT_PUT,
        OperationResult::Deleted { .. } => RESULT_DELETED,
        OperationResult::Got(_) => RESULT_GOT,
        OperationResult::Extended(_) => RESULT_EXTENDED,
        OperationResult::Added(_) => RESULT_ADDED,
        OperationResult::Published => RESULT_PUBLISHED,
        OperationResult::Done => RESULT_DONE,
    };
    out.put_u8(kind);
    put_found(out, result.record());
}

fn put_record(out: &mut impl BufMut, record: &Option<Record>) {
    put_found(out, record.as_ref());
}

fn put_found(out: &mut impl BufMut, record: Option<&Record>) {
    out.put_u8(u8::from(record.is_some()));
    if let Some(record) = record {
        put_bytes(out, &record.key);
        put_bytes(out, &record.value);
        put_varint(out, record.revision.0);
        put_varint(out, record.expires_at_ms.map_or(0, NonZeroU64::get));
    }
}

fn put_refusal(out: &mut impl BufMut, refusal: &Refusal) {
    let (kind, numbers) = match refusal {
        Refusal::SessionUnknown { session_id } => (SESSION_UNKNOWN, [Some(session_id.0), None]),
        Refusal::SequenceForgotten { sequence, acknowledged_below } => {
            (SEQUENCE_FORGOTTEN, [Some(*sequence), Some(*acknowledged_below)])
        }
        Refusal::SequenceReused { sequence } => (SEQUENCE_REUSED, [Some(*sequence), None]),
        Refusal::TooManyInFlight { limit } => (TOO_MANY_IN_FLIGHT, [Some(u64::from(*limit)), None]),
        Refusal::KeptAnswersFull { limit } => (KEPT_ANSWERS_FULL, [Some(*limit), None]),
        Refusal::AnswerTooLarge { limit } => (ANSWER_TOO_LARGE, [Some(*limit), None]),
        Refusal::MemberMismatch { node_id } => (MEMBER_MISMATCH, [Some(node_id.0), None]),
        Refusal::TooManySessions { limit } => (TOO_MANY_SESSIONS, [Some(u64::from(*limit)), None]),
        Refusal::SessionIdTaken => (SESSION_ID_TAKEN, [None, None]),
        Refusal::NotANumber { operation } => (NOT_A_NUMBER, [Some(u64::from(*operation)), None]),
        Refusal::OutOfRange { operation } => (OUT_OF_RANGE, [Some(u64::from(*operation)), None]),
        Refusal::ConditionsFail => (CONDITIONS_FAIL, [None, None]),
        Refusal::TooManyMaps { limit } => (TOO_MANY_MAPS, [Some(u64::from(*limit)), None]),
    };
    out.put_u8(kind);
    for number in numbers.into_iter().flatten() {
        put_varint(out, number);
    }
}

/// Decodes the output of [`encode_result`]. Keys and values are slices of `bytes`.
///
/// # Errors
/// If the bytes are malformed, or of a kind that this version does not know.
pub fn decode_result(bytes: Bytes) -> Result<Result<Answer, Refusal>, DecodeError> {
    let mut decoder = Decoder::new(bytes);
    let kind = decoder.u8("answer kind")?;
    let result = if kind < SESSION_UNKNOWN {
        Ok(decode_answer(&mut decoder, kind)?)
    } else {
        Err(decode_refusal(&mut decoder, kind)?)
    };
    decoder.end("answer")?;
    Ok(result)
}

fn decode_answer(decoder: &mut Decoder, kind: u8) -> Result<Answer, DecodeError> {
    Ok(match kind {
        DONE => Answer::Done,
        PUT => Answer::Put(PutAnswer {
            revision: LogIndex(decoder.varint("revision")?),
            previous: decoder.list("records", decode_record)?,
        }),
        DELETE => Answer::Delete(DeleteAnswer {
            revision: LogIndex(decoder.varint("revision")?),
            deleted: decoder.varint("deleted")?,
            previous: decoder.list("records", decode_record)?,
        }),
        TXN => Answer::Txn(TxnAnswer {
            revision: LogIndex(decoder.varint("revision")?),
            succeeded: decoder.bool("succeeded")?,
            results: decoder.list("results", decode_operation_result)?,
        }),
        MAP_DROPPED => Answer::MapDropped(DropMapAnswer {
            revision: LogIndex(decoder.varint("revision")?),
            dropped: decoder.bool("dropped")?,
        }),
        VERSIONED => Answer::Versioned(Box::new(versioned::decode_answer(decoder)?)),
        SESSION_OPENED => Answer::SessionOpened(SessionOpened {
            session_id: SessionId(decoder.varint("session id")?),
            idle_expiry_ms: decoder.varint("idle expiry")?,
            in_flight_max: decoder.varint_u32("in-flight limit")?,
        }),
        value => return Err(DecodeError::Unknown { what: "answer kind", value }),
    })
}

fn decode_operation_result(decoder: &mut Decoder) -> Result<OperationResult, DecodeError> {
    Ok(match decoder.u8("result kind")? {
        RESULT_PUT => OperationResult::Put { previous: decode_record(decoder)? },
        RESULT_DELETED => OperationResult::Deleted { previous: decode_record(decoder)? },
        RESULT_GOT => OperationResult::Got(decode_record(decoder)?),
        RESULT_EXTENDED => OperationResult::Extended(decode_record(decoder)?),
        RESULT_ADDED => {
            let record = decode_record(decoder)?;
            OperationResult::Added(record.ok_or(DecodeError::Malformed { what: "result of an addition" })?)
        }
        RESULT_PUBLISHED if decode_record(decoder)?.is_none() => OperationResult::Published,
        RESULT_PUBLISHED => return Err(DecodeError::Malformed { what: "result of a message" }),
        RESULT_DONE if decode_record(decoder)?.is_none() => OperationResult::Done,
        RESULT_DONE => return Err(DecodeError::Malformed { what: "result of an operation" }),
        value => return Err(DecodeError::Unknown { what: "result kind", value }),
    })
}

fn decode_record(decoder: &mut Decoder) -> Result<Option<Record>, DecodeError> {
    if !decoder.bool("record")? {
        return Ok(None);
    }
    Ok(Some(Record {
        key: decoder.bytes("key")?,
        value: decoder.bytes("value")?,
        revision: LogIndex(decoder.varint("revision")?),
        expires_at_ms: NonZeroU64::new(decoder.varint("expiry")?),
    }))
}

fn decode_refusal(decoder: &mut Decoder, kind: u8) -> Result<Refusal, DecodeError> {
    Ok(match kind {
        SESSION_UNKNOWN => Refusal::SessionUnknown { session_id: SessionId(decoder.varint("session id")?) },
        SEQUENCE_FORGOTTEN => Refusal::SequenceForgotten {
            sequence: decoder.varint("sequence")?,
            acknowledged_below: decoder.varint("acknowledged sequence")?,
        },
        SEQUENCE_REUSED => Refusal::SequenceReused { sequence: decoder.varint("sequence")? },
        TOO_MANY_IN_FLIGHT => Refusal::TooManyInFlight { limit: decoder.varint_u32("limit")? },
        KEPT_ANSWERS_FULL => Refusal::KeptAnswersFull { limit: decoder.varint("limit")? },
        ANSWER_TOO_LARGE => Refusal::AnswerTooLarge { limit: decoder.varint("limit")? },
        MEMBER_MISMATCH => Refusal::MemberMismatch { node_id: NodeId(decoder.varint("node id")?) },
        TOO_MANY_SESSIONS => Refusal::TooManySessions { limit: decoder.varint_u32("limit")? },
        SESSION_ID_TAKEN => Refusal::SessionIdTaken,
        NOT_A_NUMBER => Refusal::NotANumber { operation: decoder.varint_u32("operation")? },
        OUT_OF_RANGE => Refusal::OutOfRange { operation: decoder.varint_u32("operation")? },
        CONDITIONS_FAIL => Refusal::ConditionsFail,
        TOO_MANY_MAPS => Refusal::TooManyMaps { limit: decoder.varint_u32("limit")? },
        value => return Err(DecodeError::Unknown { what: "answer kind", value }),
    })
}
