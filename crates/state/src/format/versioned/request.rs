//! The encoding of requests to the versioned map.

use bytes::{BufMut, BytesMut};

use super::put_signed;
use crate::format::{DecodeError, Decoder, put_bytes, put_list, put_varint};
use crate::model::key_range::KeyRange;
use crate::model::versioned::request::{
    Compare, Import, Keys, NESTING_MAX, Operand, Operation, Put, Relation, Request, Txn, Write,
};
use crate::model::versioned::version::KeyValue;

const TXN: u8 = 1;
const COMPACT: u8 = 2;
const GRANT: u8 = 3;
const RENEW: u8 = 4;
const REVOKE: u8 = 5;
const IMPORT: u8 = 6;
const PURGE: u8 = 7;

const OPERATION_PUT: u8 = 1;
const OPERATION_DELETE: u8 = 2;
const OPERATION_CHECK_REVISION: u8 = 3;
const OPERATION_TXN: u8 = 4;

const EQUAL: u8 = 1;
const NOT_EQUAL: u8 = 2;
const LESS: u8 = 3;
const GREATER: u8 = 4;

const VERSION: u8 = 1;
const CREATE_REVISION: u8 = 2;
const MOD_REVISION: u8 = 3;
const LEASE: u8 = 4;
const VALUE: u8 = 5;

pub(in crate::format) fn put_write(out: &mut BytesMut, write: &Write) {
    put_varint(out, write.history_seconds);
    match &write.request {
        Request::Txn(txn) => {
            out.put_u8(TXN);
            put_txn(out, txn);
        }
        Request::Compact(revision) => put_kind_and_number(out, COMPACT, *revision),
        Request::Purge(revision) => put_kind_and_number(out, PURGE, *revision),
        Request::Grant { lease, ttl_seconds } => {
            put_kind_and_number(out, GRANT, *lease);
            put_varint(out, *ttl_seconds);
        }
        Request::Renew(lease) => put_kind_and_number(out, RENEW, *lease),
        Request::Revoke(lease) => put_kind_and_number(out, REVOKE, *lease),
        Request::Import(Import { revision, part, leases, keys }) => {
            put_kind_and_number(out, IMPORT, *revision);
            put_varint(out, *part);
            put_list(out, leases, |out, (id, ttl_seconds)| {
                put_signed(out, *id);
                put_varint(out, *ttl_seconds);
            });
            put_list(out, keys, put_key_value);
        }
    }
}

fn put_kind_and_number(out: &mut BytesMut, kind: u8, number: i64) {
    out.put_u8(kind);
    put_signed(out, number);
}

fn put_key_value(out: &mut BytesMut, imported: &KeyValue) {
    put_bytes(out, &imported.key);
    put_bytes(out, &imported.value);
    for number in [imported.create_revision, imported.mod_revision, imported.version, imported.lease] {
        put_signed(out, number);
    }
}

fn put_txn(out: &mut BytesMut, txn: &Txn) {
    put_list(out, &txn.compares, put_compare);
    put_list(out, &txn.then, put_operation);
    put_list(out, &txn.otherwise, put_operation);
}

fn put_keys(out: &mut BytesMut, keys: &Keys) {
    out.put_u8(matches!(keys, Keys::Range(_)).into());
    match keys {
        Keys::One(key) => put_bytes(out, key),
        Keys::Range(KeyRange { start, end }) => [start, end].into_iter().for_each(|key| put_bytes(out, key)),
    }
}

fn put_compare(out: &mut BytesMut, compare: &Compare) {
    put_keys(out, &compare.keys);
    out.put_u8(match compare.relation {
        Relation::Equal => EQUAL,
        Relation::NotEqual => NOT_EQUAL,
        Relation::Less => LESS,
        Relation::Greater => GREATER,
    });
    match &compare.operand {
        Operand::Version(version) => put_kind_and_number(out, VERSION, *version),
        Operand::CreateRevision(revision) => put_kind_and_number(out, CREATE_REVISION, *revision),
        Operand::ModRevision(revision) => put_kind_and_number(out, MOD_REVISION, *revision),
        Operand::Lease(lease) => put_kind_and_number(out, LEASE, *lease),
        Operand::Value(value) => {
            out.put_u8(VALUE);
            put_bytes(out, value);
        }
    }
}

fn put_operation(out: &mut BytesMut, operation: &Operation) {
    match operation {
        Operation::Put(Put { key, value, lease }) => {
            out.put_u8(OPERATION_PUT);
            put_bytes(out, key);
            out.put_u8(value.is_some().into());
            value.iter().for_each(|value| put_bytes(out, value));
            out.put_u8(lease.is_some().into());
            lease.iter().for_each(|lease| put_signed(out, *lease));
        }
        Operation::Delete(keys) => {
            out.put_u8(OPERATION_DELETE);
            put_keys(out, keys);
        }
        Operation::CheckRevision(revision) => put_kind_and_number(out, OPERATION_CHECK_REVISION, *revision),
        Operation::Txn(nested) => {
            out.put_u8(OPERATION_TXN);
            put_txn(out, nested);
        }
    }
}

pub(in crate::format) fn decode_write(decoder: &mut Decoder) -> Result<Write, DecodeError> {
    let history_seconds = decoder.varint("history time")?;
    let request = match decoder.u8("versioned request")? {
        TXN => Request::Txn(decode_txn(decoder, 1)?),
        COMPACT => Request::Compact(decoder.signed("revision")?),
        PURGE => Request::Purge(decoder.signed("revision")?),
        GRANT => Request::Grant { lease: decoder.signed("lease")?, ttl_seconds: decoder.varint("lease")? },
        RENEW => Request::Renew(decoder.signed("lease")?),
        REVOKE => Request::Revoke(decoder.signed("lease")?),
        IMPORT => Request::Import(Import {
            revision: decoder.signed("revision")?,
            part: decoder.varint("part")?,
            leases: decoder
                .list("leases", |decoder| Ok((decoder.signed("lease")?, decoder.varint("lease")?)))?,
            keys: decoder.list("imported keys", decode_key_value)?,
        }),
        value => return Err(DecodeError::Unknown { what: "versioned request", value }),
    };
    Ok(Write { request, history_seconds })
}

fn decode_key_value(decoder: &mut Decoder) -> Result<KeyValue, DecodeError> {
    Ok(KeyValue {
        key: decoder.bytes("key")?,
        value: decoder.bytes("value")?,
        create_revision: decoder.signed("revision")?,
        mod_revision: decoder.signed("revision")?,
        version: decoder.signed("version")?,
        lease: decoder.signed("lease")?,
    })
}

fn decode_txn(decoder: &mut Decoder, depth: usize) -> Result<Txn, DecodeError> {
    if depth > NESTING_MAX {
        return Err(DecodeError::Malformed { what: "nested txn" });
    }
    Ok(Txn {
        compares: decoder.list("comparisons", decode_compare)?,
        then: decoder.list("txn operations", |decoder| decode_operation(decoder, depth))?,
        otherwise: decoder.list("txn operations", |decoder| decode_operation(decoder, depth))?,
    })
}

fn decode_keys(decoder: &mut Decoder) -> Result<Keys, DecodeError> {
    if decoder.bool("keys")? {
        return Ok(Keys::Range(KeyRange { start: decoder.bytes("key")?, end: decoder.bytes("key")? }));
    }
    Ok(Keys::One(decoder.bytes("key")?))
}

fn decode_compare(decoder: &mut Decoder) -> Result<Compare, DecodeError> {
    let keys = decode_keys(decoder)?;
    let relation = match decoder.u8("relation")? {
        EQUAL => Relation::Equal,
        NOT_EQUAL => Relation::NotEqual,
        LESS => Relation::Less,
        GREATER => Relation::Greater,
        value => return Err(DecodeError::Unknown { what: "relation", value }),
    };
    let operand = match decoder.u8("operand")? {
        VERSION => Operand::Version(decoder.signed("version")?),
        CREATE_REVISION => Operand::CreateRevision(decoder.signed("revision")?),
        MOD_REVISION => Operand::ModRevision(decoder.signed("revision")?),
        LEASE => Operand::Lease(decoder.signed("lease")?),
        VALUE => Operand::Value(decoder.bytes("value")?),
        value => return Err(DecodeError::Unknown { what: "operand", value }),
    };
    Ok(Compare { keys, relation, operand })
}

fn decode_operation(decoder: &mut Decoder, depth: usize) -> Result<Operation, DecodeError> {
    Ok(match decoder.u8("operation")? {
        OPERATION_PUT => Operation::Put(Put {
            key: decoder.bytes("key")?,
            value: decoder.bool("value")?.then(|| decoder.bytes("value")).transpose()?,
            lease: decoder.bool("lease")?.then(|| decoder.signed("lease")).transpose()?,
        }),
        OPERATION_DELETE => Operation::Delete(decode_keys(decoder)?),
        OPERATION_CHECK_REVISION => Operation::CheckRevision(decoder.signed("revision")?),
        OPERATION_TXN => Operation::Txn(decode_txn(decoder, depth + 1)?),
        value => return Err(DecodeError::Unknown { what: "operation", value }),
    })
}
