//! The header and the trailer of a backup file.

use std::time::{SystemTime, UNIX_EPOCH};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use raftmap_raft::{GroupId, LogIndex, LogPosition, NodeId, Term};
use raftmap_state::SnapshotHeader;
use xxhash_rust::xxh3::xxh3_64;

use super::error::BackupError;
use crate::VERSION as PROGRAM;

const MAGIC: &[u8; 8] = b"raftmapB";
const TRAILER_MAGIC: &[u8; 8] = b"raftmapE";
const VERSION: u8 = 1;
const PROGRAM_BYTES_MAX: usize = 64;
const CHECKSUMMED_FROM: usize = 16;

/// Length of a header without the version of raftmap at its end.
pub(super) const FIXED_BYTES: usize = 88;
/// Length of a trailer.
pub(super) const TRAILER_BYTES: usize = 32;
/// Position of the digest in the trailer. The digest also covers the trailer's bytes before it.
pub(super) const TRAILER_DIGEST_AT: usize = 16;

/// Whether a file that begins with `head` is a backup.
pub fn is_backup(head: &[u8]) -> bool {
    head.starts_with(MAGIC)
}

/// The source of a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// A running cluster. All entries were committed.
    Cluster,
    /// The data directory of a survivor, with its whole log applied. The last entries may not have been committed.
    Survivor,
}

/// Describes a backup file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupHeader {
    /// The source of the backup.
    pub origin: Origin,
    /// The cluster ID.
    pub cluster: u128,
    /// The Raft group.
    pub group: GroupId,
    /// The server that provided the state.
    pub server: NodeId,
    /// The last entry that it contains. Its index is the revision.
    pub position: LogPosition,
    /// Log time at that entry, in milliseconds; see "Times" in docs/format.md.
    pub log_time_ms: u64,
    /// When the backup was made, by the clock of that machine, in milliseconds since the Unix epoch.
    pub made_at_ms: u64,
    /// The version of raftmap that made it.
    pub program: String,
}

impl BackupHeader {
    /// Creates the header for a backup of `snapshot`.
    pub fn of(snapshot: &SnapshotHeader, origin: Origin, cluster: u128, server: NodeId) -> Self {
        let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Self {
            origin,
            cluster,
            group: snapshot.group,
            server,
            position: snapshot.applied.position,
            log_time_ms: snapshot.applied.log_time_ms,
            made_at_ms: u64::try_from(since_epoch.as_millis()).unwrap_or(u64::MAX),
            program: PROGRAM.to_owned(),
        }
    }

    /// Whether the header matches this snapshot.
    pub(super) fn describes(&self, snapshot: &SnapshotHeader) -> bool {
        (self.group, self.position, self.log_time_ms)
            == (snapshot.group, snapshot.applied.position, snapshot.applied.log_time_ms)
    }

    /// Encodes the header. The version of raftmap is truncated to 64 bytes.
    pub fn encode(&self) -> Bytes {
        let program = &self.program.as_bytes()[..self.program.len().min(PROGRAM_BYTES_MAX)];
        let mut out = BytesMut::with_capacity(FIXED_BYTES + program.len());
        out.put_slice(MAGIC);
        out.put_u64_le(0);
        out.put_u8(VERSION);
        out.put_u8(match self.origin {
            Origin::Cluster => 0,
            Origin::Survivor => 1,
        });
        out.put_u16_le(u16::try_from(program.len()).expect("at most 64"));
        out.put_u32_le(0);
        out.put_u128_le(self.cluster);
        out.put_u64_le(self.group.0);
        out.put_u64_le(self.server.0);
        out.put_u64_le(self.position.term.0);
        out.put_u64_le(self.position.index.0);
        out.put_u64_le(self.log_time_ms);
        out.put_u64_le(self.made_at_ms);
        out.put_slice(program);
        let checksum = xxh3_64(&out[CHECKSUMMED_FROM..]);
        out[8..CHECKSUMMED_FROM].copy_from_slice(&checksum.to_le_bytes());
        out.freeze()
    }

    /// Returns the length of a header from its first [`FIXED_BYTES`].
    ///
    /// # Errors
    /// Fails if this is not a header, or if its version is unknown.
    pub(super) fn bytes_of(fixed: &[u8]) -> Result<usize, BackupError> {
        if !fixed.starts_with(MAGIC) {
            return Err(BackupError::NotABackup);
        }
        if fixed[CHECKSUMMED_FROM] != VERSION {
            return Err(BackupError::UnknownVersion(fixed[CHECKSUMMED_FROM]));
        }
        let program = usize::from(u16::from_le_bytes([fixed[18], fixed[19]]));
        if program > PROGRAM_BYTES_MAX { Err(BackupError::Header) } else { Ok(FIXED_BYTES + program) }
    }

    /// Decodes a header. `bytes` must have the length from [`Self::bytes_of`].
    ///
    /// # Errors
    /// Fails if [`Self::encode`] did not write these bytes.
    pub(super) fn decode(bytes: &[u8]) -> Result<Self, BackupError> {
        let mut rest = &bytes[8..];
        if rest.get_u64_le() != xxh3_64(&bytes[CHECKSUMMED_FROM..]) {
            return Err(BackupError::Header);
        }
        rest.advance(1);
        let origin = match rest.get_u8() {
            0 => Origin::Cluster,
            1 => Origin::Survivor,
            _ => return Err(BackupError::Header),
        };
        rest.advance(6);
        let header = Self {
            origin,
            cluster: rest.get_u128_le(),
            group: GroupId(rest.get_u64_le()),
            server: NodeId(rest.get_u64_le()),
            position: LogPosition { term: Term(rest.get_u64_le()), index: LogIndex(rest.get_u64_le()) },
            log_time_ms: rest.get_u64_le(),
            made_at_ms: rest.get_u64_le(),
            program: String::from_utf8(rest.to_vec()).map_err(|_| BackupError::Header)?,
        };
        // Reserved bytes must be zero. The text must be printable, because it is shown to users.
        let printable = header.program.bytes().all(|byte| byte.is_ascii_graphic());
        if header.encode() == bytes && printable { Ok(header) } else { Err(BackupError::Header) }
    }
}

/// Encodes the trailer without its digest. `before` is the length of the file before it.
pub(super) fn encode_trailer(before: u64) -> BytesMut {
    let mut out = BytesMut::with_capacity(TRAILER_BYTES);
    out.put_slice(TRAILER_MAGIC);
    out.put_u64_le(before);
    out
}
