//! The header: the first chunk of a snapshot, which describes the state.

use bytes::{BufMut, Bytes};
use raftmap_raft::{GroupId, LogIndex, Membership};

use super::chunk::{self, Chunk, Kind};
use super::error::SnapshotError;
use crate::format::{Applied, decode_membership, encode_membership};

/// The state that a snapshot contains.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotHeader {
    /// The Raft group.
    pub group: GroupId,
    /// The last applied entry, with log time, running digest and feature level at that point.
    pub applied: Applied,
    /// The members at that entry, and the index of the entry that set them. `None`: the initial members.
    pub membership: Option<(LogIndex, Membership)>,
}

/// The number of the header chunk.
pub(super) const NUMBER: u64 = 0;
/// The chain before the header.
const CHAIN: u128 = 0;

impl SnapshotHeader {
    /// Decodes the first chunk of a snapshot.
    ///
    /// # Errors
    /// If the bytes are malformed or of a newer version.
    pub fn decode(bytes: &Bytes) -> Result<Self, SnapshotError> {
        Ok(Self::read(bytes)?.0)
    }

    /// The header, and the chain after it.
    pub(super) fn read(bytes: &Bytes) -> Result<(Self, u128), SnapshotError> {
        let Chunk { kind, rows, chain, mut content } = Chunk::read(bytes, NUMBER, CHAIN)?;
        if kind != Kind::Header || rows != 0 {
            return Err(SnapshotError::Malformed("it does not start with a header"));
        }
        let applied_bytes = content.first().map_or(0, |level| Applied::bytes(*level));
        let applied = Applied::decode(content.split_to(content.len().min(applied_bytes)))?;
        let membership = if content.is_empty() { None } else { Some(decode_membership(content)?) };
        if membership.as_ref().is_some_and(|(index, _)| *index > applied.position.index) {
            return Err(SnapshotError::HeaderContradicted("the members come from a later entry"));
        }
        Ok((Self::new(applied, membership), chain))
    }

    pub(super) fn new(applied: Applied, membership: Option<(LogIndex, Membership)>) -> Self {
        Self { group: applied.group, applied, membership }
    }

    /// The encoded chunk, and the chain after it.
    pub(super) fn encode(&self) -> (Bytes, u128) {
        let membership =
            self.membership.as_ref().map(|(index, membership)| encode_membership(*index, membership));
        let mut content =
            chunk::begin(Applied::bytes(self.applied.level) + membership.as_ref().map_or(0, Bytes::len));
        content.put(self.applied.encode());
        content.put(membership.unwrap_or_default());
        let mut chain = CHAIN;
        (chunk::seal(content, Kind::Header, NUMBER, 0, &mut chain), chain)
    }
}
