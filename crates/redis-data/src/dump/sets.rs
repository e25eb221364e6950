//! Sets whose members expire, as Redis 8.12 saves them. raftmap cannot store such members, so they are skipped.

use std::io::BufRead;

use bytes::Bytes;

use super::error::Result;
use super::input::{Input, parse};
use super::packed::{listpack, tuples};
use super::value::Value;

/// How imports name these members.
pub const EXPIRING_MEMBERS: &str = "set members that expire";

/// Each member follows a number, which is 0 if it does not expire.
pub(super) fn expiring(input: &mut Input<impl BufRead>) -> Result<Value> {
    let _earliest_ms = input.time_ms()?;
    let members = input.list(|input| Ok((input.number()?, input.string()?)))?;
    Ok(permanent(input, members))
}

/// Each member is followed by its expiry time, or 0.
pub(super) fn expiring_packed(input: &mut Input<impl BufRead>) -> Result<Value> {
    let (_earliest_ms, elements) = (input.time_ms()?, input.packed(listpack)?);
    let members = tuples(&elements)?.iter().map(|[member, time]| Ok((parse(time)?, member.clone())));
    Ok(permanent(input, members.collect::<Result<_>>()?))
}

fn permanent(input: &mut Input<impl BufRead>, members: Vec<(u64, Bytes)>) -> Value {
    let mut kept = Vec::new();
    for (time, member) in members {
        match time {
            0 => kept.push(member),
            _ => input.count_skipped(EXPIRING_MEMBERS),
        }
    }
    Value::Set(kept)
}
