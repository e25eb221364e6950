//! The messages between a follower and its leader.

use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};
use raftmap_redis_data::codec::{put_len, take_each, take_u64};
use raftmap_redis_data::source::DATABASES;

use super::results::{put_result, take_result};
use super::units::Tables;
use crate::unit::{Key, Unit, UnitResult};

const RUN: u8 = 1;
const WAIT: u8 = 2;
const LEAVE: u8 = 3;
const DONE: u8 = 4;
const BUSY: u8 = 5;
const FORWARD_ALL: u8 = 6;

pub(crate) enum ToLeader {
    /// Runs a prefix of the units in this database.
    Run(usize, Vec<Arc<Unit>>),
    /// Runs a blocking command.
    Wait(usize, Arc<Unit>),
    /// Ends the wait with the same number.
    Leave,
}

impl ToLeader {
    /// `number` is that of the request. Messages must be sent in the order in which `sender` encodes them.
    pub(super) fn encode(&self, number: u64, sender: &mut Tables) -> Vec<u8> {
        let (kind, database, units) = match self {
            Self::Run(database, units) => (RUN, *database, &units[..]),
            Self::Wait(database, unit) => (WAIT, *database, std::slice::from_ref(unit)),
            Self::Leave => (LEAVE, 0, &[][..]),
        };
        let mut out = vec![kind, u8::try_from(database).unwrap_or(u8::MAX)];
        out.put_u64_le(number);
        put_len(&mut out, units.len());
        units.iter().for_each(|unit| sender.put(&mut out, unit));
        out
    }

    pub(crate) fn decode(mut rest: Bytes, receiver: &mut Tables) -> Option<(u64, Self)> {
        let (kind, database) = (rest.try_get_u8().ok()?, usize::from(rest.try_get_u8().ok()?));
        let (number, units) =
            (take_u64(&mut rest)?, take_each(&mut rest, |rest| receiver.take(rest).map(Arc::new))?);
        let message = match (kind, &units[..]) {
            (RUN, [_, ..]) => Self::Run(database, units),
            (WAIT, [unit]) => Self::Wait(database, Arc::clone(unit)),
            (LEAVE, []) => Self::Leave,
            _ => return None,
        };
        (database < DATABASES && rest.is_empty()).then_some((number, message))
    }
}

pub(crate) enum ToFollower {
    /// The answer to the request with this number.
    Done(u64, Vec<UnitResult>),
    /// Keys whose writes are to be forwarded. Without keys, it is the first message: this server takes units.
    Busy(Vec<Key>),
    /// Whether all writes are to be forwarded from now on.
    ForwardAll(bool),
}

impl ToFollower {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        match self {
            Self::Done(number, results) => {
                out.put_u8(DONE);
                out.put_u64_le(*number);
                put_len(&mut out, results.len());
                results.iter().for_each(|result| put_result(&mut out, result));
            }
            Self::ForwardAll(all) => out.extend([FORWARD_ALL, u8::from(*all)]),
            Self::Busy(keys) => {
                out.put_u8(BUSY);
                put_len(&mut out, keys.len());
                keys.iter().for_each(|key| out.put_u64_le(*key));
            }
        }
        out
    }

    pub(super) fn decode(mut rest: Bytes) -> Option<Self> {
        let message = match rest.try_get_u8().ok()? {
            DONE => Self::Done(take_u64(&mut rest)?, take_each(&mut rest, take_result)?),
            FORWARD_ALL => Self::ForwardAll(rest.try_get_u8().ok()? == 1),
            BUSY => Self::Busy(take_each(&mut rest, take_u64)?),
            _ => return None,
        };
        rest.is_empty().then_some(message)
    }
}

/// Checks that bytes are no message, or one whose encoding is decoded to the same again.
pub(crate) fn fuzz(bytes: &[u8]) {
    super::mesh::fuzz(bytes);
    let to_leader = |bytes: Bytes| {
        let (number, message) = ToLeader::decode(bytes, &mut Tables::default())?;
        Some(message.encode(number, &mut Tables::default()))
    };
    let to_follower = |bytes| ToFollower::decode(bytes).map(|message| message.encode());
    let recode =
        |bytes: &[u8]| to_leader(bytes.to_vec().into()).or_else(|| to_follower(bytes.to_vec().into()));
    if let Some(encoded) = recode(bytes) {
        assert_eq!(recode(&encoded), Some(encoded), "messages round-trip through their encoding");
    }
}
