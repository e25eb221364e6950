//! The encoding of the parts of writes: entries, conditions and operations.

use std::num::NonZeroU64;

use bytes::{BufMut, BytesMut};
use raftmap_raft::LogIndex;

use super::{DecodeError, Decoder, put_bytes, put_varint};
use crate::model::request::{
    AddEntry, Condition, ElementChanges, ElementsEntry, Expected, ExpireAtEntry, ExtendEntry, Operation,
    PublishEntry, PutEntry, RenameEntry,
};

const EXPECT_EXISTS: u8 = 1;
const EXPECT_REVISION: u8 = 2;
const EXPECT_VALUE: u8 = 3;
const EXPECT_EXPIRY: u8 = 4;

const PUT: u8 = 1;
const DELETE: u8 = 2;
const GET: u8 = 3;
const EXTEND: u8 = 4;
const ADD: u8 = 5;
const PUBLISH: u8 = 6;
const EXPIRE_AT: u8 = 7;
const ELEMENTS: u8 = 8;
const RENAME: u8 = 9;

pub(super) fn put_entry(out: &mut BytesMut, entry: &PutEntry) {
    put_bytes(out, &entry.key);
    put_bytes(out, &entry.value);
    put_varint(out, entry.ttl_ms.map_or(0, NonZeroU64::get));
}

pub(super) fn put_condition(out: &mut BytesMut, condition: &Condition) {
    put_bytes(out, &condition.key);
    put_expected(out, &condition.expected);
}

pub(super) fn put_expected(out: &mut BytesMut, expected: &Expected) {
    match expected {
        Expected::Exists(exists) => {
            out.put_u8(EXPECT_EXISTS);
            out.put_u8(u8::from(*exists));
        }
        Expected::Revision(revision) => {
            out.put_u8(EXPECT_REVISION);
            put_varint(out, revision.0);
        }
        Expected::Value(value) => {
            out.put_u8(EXPECT_VALUE);
            put_bytes(out, value);
        }
        Expected::ExpiresAt(deadline) => {
            out.put_u8(EXPECT_EXPIRY);
            put_varint(out, deadline.map_or(0, NonZeroU64::get));
        }
    }
}

pub(super) fn put_operation(out: &mut BytesMut, operation: &Operation) {
    match operation {
        Operation::Put(entry) => {
            out.put_u8(PUT);
            put_entry(out, entry);
        }
        Operation::Delete(key) => {
            out.put_u8(DELETE);
            put_bytes(out, key);
        }
        Operation::Get(key) => {
            out.put_u8(GET);
            put_bytes(out, key);
        }
        Operation::Extend(ExtendEntry { key, ttl_ms }) => {
            out.put_u8(EXTEND);
            put_bytes(out, key);
            put_varint(out, ttl_ms.map_or(0, NonZeroU64::get));
        }
        Operation::Add(AddEntry { key, amount }) => {
            out.put_u8(ADD);
            put_bytes(out, key);
            out.put_i64_le(*amount);
        }
        Operation::Publish(PublishEntry { key, value }) => {
            out.put_u8(PUBLISH);
            put_bytes(out, key);
            put_bytes(out, value);
        }
        Operation::ExpireAt(ExpireAtEntry { key, time_ms }) => {
            out.put_u8(EXPIRE_AT);
            put_bytes(out, key);
            out.put_u64_le(time_ms.get());
        }
        Operation::Elements(ElementsEntry { key, value, changes }) => {
            out.put_u8(ELEMENTS);
            put_bytes(out, key);
            put_bytes(out, value);
            put_bytes(out, changes.bytes());
        }
        Operation::Rename(RenameEntry { key, to }) => {
            out.put_u8(RENAME);
            put_bytes(out, key);
            put_bytes(out, to);
        }
    }
}

pub(super) fn decode_entry(decoder: &mut Decoder) -> Result<PutEntry, DecodeError> {
    Ok(PutEntry {
        key: decoder.bytes("key")?,
        value: decoder.bytes("value")?,
        ttl_ms: NonZeroU64::new(decoder.varint("time to live")?),
    })
}

pub(super) fn decode_condition(decoder: &mut Decoder) -> Result<Condition, DecodeError> {
    Ok(Condition { key: decoder.bytes("key")?, expected: decode_expected(decoder)? })
}

pub(super) fn decode_expected(decoder: &mut Decoder) -> Result<Expected, DecodeError> {
    Ok(match decoder.u8("condition")? {
        EXPECT_EXISTS => Expected::Exists(decoder.bool("condition")?),
        EXPECT_REVISION => Expected::Revision(LogIndex(decoder.varint("revision")?)),
        EXPECT_VALUE => Expected::Value(decoder.bytes("value")?),
        EXPECT_EXPIRY => Expected::ExpiresAt(NonZeroU64::new(decoder.varint("expiry")?)),
        value => return Err(DecodeError::Unknown { what: "condition", value }),
    })
}

pub(super) fn decode_operation(decoder: &mut Decoder) -> Result<Operation, DecodeError> {
    match decoder.u8("operation")? {
        PUT => Ok(Operation::Put(decode_entry(decoder)?)),
        DELETE => Ok(Operation::Delete(decoder.bytes("key")?)),
        GET => Ok(Operation::Get(decoder.bytes("key")?)),
        EXTEND => Ok(Operation::Extend(ExtendEntry {
            key: decoder.bytes("key")?,
            ttl_ms: NonZeroU64::new(decoder.varint("time to live")?),
        })),
        ADD => Ok(Operation::Add(AddEntry { key: decoder.bytes("key")?, amount: decoder.i64_le("amount")? })),
        PUBLISH => Ok(Operation::Publish(PublishEntry {
            key: decoder.bytes("key")?,
            value: decoder.bytes("value")?,
        })),
        EXPIRE_AT => Ok(Operation::ExpireAt(ExpireAtEntry {
            key: decoder.bytes("key")?,
            time_ms: NonZeroU64::new(decoder.u64_le("expiry")?)
                .ok_or(DecodeError::Number { what: "expiry" })?,
        })),
        ELEMENTS => Ok(Operation::Elements(ElementsEntry {
            key: decoder.bytes("key")?,
            value: decoder.bytes("value")?,
            changes: ElementChanges::decode(decoder.bytes("elements")?)?,
        })),
        RENAME => {
            Ok(Operation::Rename(RenameEntry { key: decoder.bytes("key")?, to: decoder.bytes("key")? }))
        }
        value => Err(DecodeError::Unknown { what: "operation", value }),
    }
}
