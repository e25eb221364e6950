//! The base record, which tells where the log starts.
//!
//! ```text
//!  0  u64  the last entry that remains in the log; equal to the base's index if none remains
//!  8  u64  the last entry that the state machine holds durably
//! 16  u64  the state machine's ID
//! 24  …    the membership at the base
//! ```
//! Index and term of the base are in the record's header. The record itself tells which entries remain, so that
//! recovery does not need earlier entries, whose segments may have been removed.
//!
//! One record is one commit point: after a crash, a server finds either the old log and state or the new ones. So the
//! base also records that a state was rejected, and files are deleted only when a durable base does not need them.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use raftmap_raft::{Base, LogIndex, LogPosition, Membership, MembershipError, StateId, Term};

const FIXED_BYTES: usize = 24;

/// The highest valid index. It is far enough from `u64::MAX` that later indexes cannot overflow.
pub(crate) const INDEX_MAX: LogIndex = LogIndex(1 << 62);

/// A base, and the entries that remain after it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BaseRecord<'a> {
    pub(crate) base: &'a Base,
    /// The last entry that remains in the log. If it equals the base's index, none remains.
    pub(crate) last: LogIndex,
}

/// The content is not a base, although the block's checksum is right.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum BaseError {
    #[error("the base record of the log is malformed")]
    Malformed,
    #[error(transparent)]
    Membership(#[from] MembershipError),
}

impl BaseRecord<'_> {
    /// The size of the content, in bytes.
    pub(crate) fn content_bytes(&self) -> usize {
        FIXED_BYTES + self.base.membership.encoded_len()
    }

    /// Encodes the content.
    pub(crate) fn to_bytes(self) -> Bytes {
        let mut out = BytesMut::with_capacity(self.content_bytes());
        out.put_u64_le(self.last.0);
        out.put_u64_le(self.base.durable.0);
        out.put_u64_le(self.base.state.0);
        out.put_slice(&self.base.membership.encode());
        out.freeze()
    }
}

/// The base of a log that starts with the very first entry.
pub(crate) fn initial() -> Base {
    Base {
        position: LogPosition::default(),
        membership: Membership::default(),
        durable: LogIndex(0),
        state: StateId(0),
    }
}

/// Decodes a base. Also returns the last entry that remains in the log.
pub(crate) fn decode(position: LogPosition, mut content: &[u8]) -> Result<(Base, LogIndex), BaseError> {
    if content.len() < FIXED_BYTES {
        return Err(BaseError::Malformed);
    }
    let (last, durable) = (LogIndex(content.get_u64_le()), LogIndex(content.get_u64_le()));
    let state = StateId(content.get_u64_le());
    let membership = Membership::decode(content)?;
    let is_initial = position.index == LogIndex(0);
    let valid_indexes = position.index..=INDEX_MAX;
    if is_initial != (position.term == Term(0))
        || !valid_indexes.contains(&last)
        || !valid_indexes.contains(&durable)
    {
        return Err(BaseError::Malformed);
    }
    Ok((Base { position, membership, durable, state }, last))
}

#[cfg(test)]
mod tests {
    use raftmap_raft::NodeId;

    use super::*;

    fn base(term: u64, index: u64, durable: u64) -> Base {
        Base {
            position: LogPosition { term: Term(term), index: LogIndex(index) },
            membership: Membership::of_voters([NodeId(1), NodeId(7)]),
            durable: LogIndex(durable),
            state: StateId(3),
        }
    }

    fn round_trip(base: &Base, last: u64) -> Result<(Base, LogIndex), BaseError> {
        let record = BaseRecord { base, last: LogIndex(last) };
        let bytes = record.to_bytes();
        assert_eq!(bytes.len(), record.content_bytes());
        decode(base.position, &bytes)
    }

    #[test]
    fn a_base_round_trips_through_its_encoding() {
        for (base, last) in [(base(2, 9, 9), 9), (base(2, 9, 12), 30), (initial(), 0)] {
            assert_eq!(round_trip(&base, last), Ok((base, LogIndex(last))));
        }
    }

    #[test]
    fn an_inconsistent_base_is_refused() {
        let too_high = INDEX_MAX.0 + 1;
        for (what, base, last) in [
            ("a last index before the base", base(2, 9, 9), 8),
            ("a durable index before the base", base(2, 9, 8), 9),
            ("an index without a term", base(0, 9, 9), 9),
            ("a term without an index", base(2, 0, 9), 9),
            ("an index that is too high", base(2, too_high, too_high), too_high),
            ("a last index that is too high", base(2, 9, 9), too_high),
            ("a durable index that is too high", base(2, 9, too_high), 9),
        ] {
            assert_eq!(round_trip(&base, last), Err(BaseError::Malformed), "{what}");
        }
        let encoded = BaseRecord { base: &base(2, 9, 9), last: LogIndex(9) }.to_bytes();
        for len in 0..encoded.len() {
            assert!(decode(base(2, 9, 9).position, &encoded[..len]).is_err(), "cut to {len}");
        }
    }
}
