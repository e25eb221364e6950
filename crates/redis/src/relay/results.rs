//! The encoding of the results of units.

use bytes::{Buf, BufMut, Bytes};
use raftmap_redis_data::codec::{put_bytes, put_len, take_bytes, take_each};
use raftmap_redis_data::refusal::Refusal;
use raftmap_redis_data::reply::Reply;

use crate::map::MapError;
use crate::unit::UnitResult;

/// More than the replies of scripts can have.
const DEPTH_MAX: usize = 128;

fn put_tagged(out: &mut Vec<u8>, tag: u8, bytes: impl AsRef<[u8]>) {
    out.put_u8(tag);
    put_bytes(out, bytes.as_ref());
}

fn put_replies(out: &mut Vec<u8>, tag: u8, all: &[Reply]) {
    out.put_u8(tag);
    put_len(out, all.len());
    all.iter().for_each(|reply| put_reply(out, reply));
}

fn put_pairs(out: &mut Vec<u8>, tag: u8, all: &[(Reply, Reply)]) {
    out.put_u8(tag);
    put_len(out, all.len());
    all.iter().flat_map(|(one, other)| [one, other]).for_each(|reply| put_reply(out, reply));
}

fn put_reply(out: &mut Vec<u8>, reply: &Reply) {
    match reply {
        Reply::Status(text) => put_tagged(out, b'+', &**text),
        Reply::Error(text) => put_tagged(out, b'-', &**text),
        Reply::Bulk(bytes) => put_tagged(out, b'$', bytes),
        Reply::Integer(number) => out.extend((*b":").into_iter().chain(number.to_le_bytes())),
        Reply::Double(number) => out.extend((*b",").into_iter().chain(number.to_le_bytes())),
        Reply::Boolean(is_true) => out.extend([b'#', (*is_true).into()]),
        Reply::Null => out.put_u8(b'_'),
        Reply::NullArray => out.put_u8(b'n'),
        Reply::Array(all) => put_replies(out, b'*', all),
        Reply::Set(all) => put_replies(out, b'~', all),
        Reply::Push(all) => put_replies(out, b'>', all),
        Reply::Multiple(all) => put_replies(out, b'm', all),
        Reply::Map(all) => put_pairs(out, b'%', all),
        Reply::Pairs(all) => put_pairs(out, b'p', all),
        Reply::Keyed(all) => put_pairs(out, b'k', all),
    }
}

pub(super) fn take_text(rest: &mut Bytes) -> Option<String> {
    String::from_utf8(take_bytes(rest)?.into()).ok()
}

fn take_reply(rest: &mut Bytes, depth: usize) -> Option<Reply> {
    let inner = |rest: &mut Bytes| (depth < DEPTH_MAX).then(|| take_reply(rest, depth + 1))?;
    let pair = |rest: &mut Bytes| Some((inner(rest)?, inner(rest)?));
    Some(match rest.try_get_u8().ok()? {
        b'+' => Reply::Status(take_text(rest)?.into()),
        b'-' => Reply::Error(take_text(rest)?.into()),
        b'$' => Reply::Bulk(take_bytes(rest)?),
        b':' => Reply::Integer(rest.try_get_i64_le().ok()?),
        b',' => Reply::Double(rest.try_get_f64_le().ok()?),
        b'#' => Reply::Boolean(rest.try_get_u8().ok()? == 1),
        b'_' => Reply::Null,
        b'n' => Reply::NullArray,
        b'*' => Reply::Array(take_each(rest, inner)?),
        b'~' => Reply::Set(take_each(rest, inner)?),
        b'>' => Reply::Push(take_each(rest, inner)?),
        b'm' => Reply::Multiple(take_each(rest, inner)?),
        b'%' => Reply::Map(take_each(rest, pair)?),
        b'p' => Reply::Pairs(take_each(rest, pair)?),
        b'k' => Reply::Keyed(take_each(rest, pair)?),
        _ => return None,
    })
}

pub(super) fn put_result(out: &mut Vec<u8>, result: &UnitResult) {
    match result {
        Ok(None) => out.put_u8(0),
        Ok(Some(replies)) => put_replies(out, 1, replies),
        Err(MapError::Refused(refusal)) => put_tagged(out, 2, &*refusal.0),
        Err(MapError::Invalid(refusal)) => put_tagged(out, 3, &*refusal.0),
        Err(MapError::Unknown(reason)) => put_tagged(out, 4, reason),
    }
}

pub(super) fn take_result(rest: &mut Bytes) -> Option<UnitResult> {
    Some(match rest.try_get_u8().ok()? {
        0 => Ok(None),
        1 => Ok(Some(take_each(rest, |rest| take_reply(rest, 0))?)),
        2 => Err(MapError::Refused(Refusal(take_text(rest)?.into()))),
        3 => Err(MapError::Invalid(Refusal(take_text(rest)?.into()))),
        4 => Err(MapError::Unknown(take_text(rest)?)),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn booleans_reach_a_follower_as_they_are() {
        let (yes, no) = (Reply::Boolean(true), Reply::Boolean(false));
        let reply = Reply::Array(vec![yes.clone(), Reply::Map(vec![(no, Reply::Set(vec![yes]))])]);
        let mut out = Vec::new();
        put_reply(&mut out, &reply);
        assert_eq!(take_reply(&mut out.into(), 0), Some(reply));
    }
}
