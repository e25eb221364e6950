//! Writes a state machine as a backup file.

use bytes::{BufMut, Bytes};
use raftmap_state::{Snapshot, SnapshotChunks, SnapshotError, SnapshotReader};
use xxhash_rust::xxh3::Xxh3;

use super::CHUNK_BYTES;
use super::header::{BackupHeader, encode_trailer};

/// The parts of a backup file, in order. Each is created when it is requested.
///
/// An error ends the sequence. It occurs if the engine fails, or if a row is too large.
pub struct BackupParts {
    /// The file's header and the snapshot's header, in reverse order.
    first: Vec<Bytes>,
    chunks: SnapshotChunks,
    hash: Xxh3,
    bytes: u64,
    ended: bool,
}

impl BackupParts {
    /// The parts of a backup of `snapshot` with `header`.
    pub fn new<S: Snapshot>(header: &BackupHeader, snapshot: &SnapshotReader<S>) -> Self {
        Self {
            first: vec![snapshot.header_bytes().clone(), header.encode()],
            chunks: snapshot.chunks(CHUNK_BYTES),
            hash: Xxh3::new(),
            bytes: 0,
            ended: false,
        }
    }

    fn trailer(&mut self) -> Bytes {
        let mut trailer = encode_trailer(self.bytes);
        self.hash.update(&trailer);
        trailer.put_u128_le(self.hash.digest128());
        trailer.freeze()
    }
}

impl Iterator for BackupParts {
    type Item = Result<Bytes, SnapshotError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.ended {
            return None;
        }
        let part = match self.first.pop().map_or_else(|| self.chunks.next(), |first| Some(Ok(first))) {
            Some(Ok(part)) => part,
            Some(Err(error)) => {
                self.ended = true;
                return Some(Err(error));
            }
            None => {
                self.ended = true;
                return Some(Ok(self.trailer()));
            }
        };
        self.hash.update(&part);
        self.bytes += part.len() as u64;
        Some(Ok(part))
    }
}
