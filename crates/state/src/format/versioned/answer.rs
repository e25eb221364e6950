//! The encoding of results of the versioned map.

use bytes::BufMut;
use raftmap_raft::LogIndex;

use super::put_signed;
use crate::format::{DecodeError, Decoder, put_list, put_varint};
use crate::model::versioned::answer::{Answer, Outcome, Rejection, TxnOutcome};

const DONE: u8 = 0;
const TXN: u8 = 1;
const LEASE: u8 = 2;

const KEY_NOT_FOUND: u8 = 65;
const LEASE_NOT_FOUND: u8 = 66;
const LEASE_EXISTS: u8 = 67;
const TOO_MANY_LEASES: u8 = 68;
const COMPACTED: u8 = 69;
const FUTURE_REVISION: u8 = 70;
const IN_USE: u8 = 71;

pub(in crate::format) fn put_answer(out: &mut impl BufMut, answer: &Answer) {
    put_varint(out, answer.index.0);
    put_signed(out, answer.revision);
    match &answer.result {
        Ok(Outcome::Done) => out.put_u8(DONE),
        Ok(Outcome::Txn(txn)) => {
            out.put_u8(TXN);
            put_signed(out, txn.revision_before);
            put_list(out, &txn.branches, |out, succeeded| out.put_u8((*succeeded).into()));
            put_list(out, &txn.deleted, |out, deleted| put_varint(out, *deleted));
        }
        Ok(Outcome::Lease { ttl_seconds }) => {
            out.put_u8(LEASE);
            put_varint(out, *ttl_seconds);
        }
        Err(rejection) => out.put_u8(match rejection {
            Rejection::KeyNotFound => KEY_NOT_FOUND,
            Rejection::LeaseNotFound => LEASE_NOT_FOUND,
            Rejection::LeaseExists => LEASE_EXISTS,
            Rejection::TooManyLeases => TOO_MANY_LEASES,
            Rejection::Compacted => COMPACTED,
            Rejection::FutureRevision => FUTURE_REVISION,
            Rejection::InUse => IN_USE,
        }),
    }
}

pub(in crate::format) fn decode_answer(decoder: &mut Decoder) -> Result<Answer, DecodeError> {
    let (index, revision) = (LogIndex(decoder.varint("index")?), decoder.signed("revision")?);
    let result = match decoder.u8("versioned result")? {
        DONE => Ok(Outcome::Done),
        TXN => Ok(Outcome::Txn(TxnOutcome {
            revision_before: decoder.signed("revision")?,
            branches: decoder.list("branches", |decoder| decoder.bool("branch"))?,
            deleted: decoder.list("deleted", |decoder| decoder.varint("deleted"))?,
        })),
        LEASE => Ok(Outcome::Lease { ttl_seconds: decoder.varint("time to live")? }),
        KEY_NOT_FOUND => Err(Rejection::KeyNotFound),
        LEASE_NOT_FOUND => Err(Rejection::LeaseNotFound),
        LEASE_EXISTS => Err(Rejection::LeaseExists),
        TOO_MANY_LEASES => Err(Rejection::TooManyLeases),
        COMPACTED => Err(Rejection::Compacted),
        FUTURE_REVISION => Err(Rejection::FutureRevision),
        IN_USE => Err(Rejection::InUse),
        value => return Err(DecodeError::Unknown { what: "versioned result", value }),
    };
    Ok(Answer { index, revision, result })
}
