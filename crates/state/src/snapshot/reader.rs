//! Streams a state machine, as it was at one moment.

use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};

use super::chunk::{self, CHUNK_BYTES_MAX, CHUNK_HEADER_BYTES, Kind};
use super::error::SnapshotError;
use super::header::SnapshotHeader;
use super::portable::{PortableRows, portable_rows};
use super::progress::Progress;
use crate::engine::{Engine, Row, Snapshot};
use crate::error::StateError;
use crate::format::{Applied, put_bytes, table};
use crate::read::reader::Reader;
use crate::rows::digest::ContentDigest;
use crate::rows::lookup::read_membership;

impl<E: Engine> Reader<E> {
    /// Opens a snapshot of the current state, to send or store it. Writes continue meanwhile.
    ///
    /// # Errors
    /// If the engine fails; the node must stop.
    pub fn snapshot(&self) -> Result<SnapshotReader<E::Snapshot>, StateError> {
        let (view, applied) = self.view()?;
        SnapshotReader::new(view, applied)
    }

    /// Starts to hash all current rows.
    ///
    /// # Errors
    /// If the engine fails; the node must stop.
    pub fn content_digest(&self) -> Result<ContentDigest, StateError> {
        let (snapshot, applied) = self.view()?;
        Ok(ContentDigest::new(applied.position, portable_rows(&Arc::new(snapshot), &table::ALL_SPAN.0)))
    }
}

/// A state machine at one applied position. Its stream can be read several times, and from any chunk on. Writes
/// continue meanwhile, but replaced rows stay on disk until this is dropped.
pub struct SnapshotReader<S> {
    view: Arc<S>,
    header: SnapshotHeader,
    header_bytes: Bytes,
    header_chain: u128,
}

impl<S: Snapshot> SnapshotReader<S> {
    pub(crate) fn new(view: S, applied: Applied) -> Result<Self, StateError> {
        let header = SnapshotHeader::new(applied, read_membership(&view)?);
        let (header_bytes, header_chain) = header.encode();
        Ok(Self { view: Arc::new(view), header, header_bytes, header_chain })
    }

    /// The state that the snapshot contains.
    pub fn header(&self) -> &SnapshotHeader {
        &self.header
    }

    /// The first chunk.
    pub fn header_bytes(&self) -> &Bytes {
        &self.header_bytes
    }

    /// All chunks after the header, including the trailer. Each has at most `chunk_bytes` bytes, unless a single row is
    /// larger.
    pub fn chunks(&self, chunk_bytes: usize) -> SnapshotChunks {
        self.chunks_after(Progress::start(self.header_chain), chunk_bytes)
    }

    /// The chunks after the last one that a [`super::SnapshotInstall`] accepted, from its token. With the same
    /// `chunk_bytes`, they are identical to those of [`Self::chunks`].
    ///
    /// # Errors
    /// If the token is damaged or belongs to another snapshot, or the engine fails.
    pub fn resume(&self, token: &Bytes, chunk_bytes: usize) -> Result<SnapshotChunks, SnapshotError> {
        let progress = Progress::of_token(token, self.header_chain)?;
        if !progress.last_key.is_empty() && self.view.head(&progress.last_key)?.is_none() {
            return Err(SnapshotError::TokenUnfit);
        }
        Ok(self.chunks_after(progress, chunk_bytes))
    }

    fn chunks_after(&self, progress: Progress, chunk_bytes: usize) -> SnapshotChunks {
        // The next possible key is the same key with a zero byte appended.
        let start = [&progress.last_key[..], &[0]].concat();
        SnapshotChunks {
            rows: portable_rows(&self.view, &start),
            next: None,
            content_bytes_max: chunk_bytes.min(CHUNK_BYTES_MAX).saturating_sub(CHUNK_HEADER_BYTES),
            progress,
            ended: false,
        }
    }

    /// Starts to hash all rows. The result is that of [`crate::Reader::content_digest`] at the same position.
    pub fn content_digest(&self) -> ContentDigest {
        ContentDigest::new(self.header.applied.position, portable_rows(&self.view, &table::ALL_SPAN.0))
    }
}

/// The chunks of a [`SnapshotReader`], created one at a time.
///
/// An error occurs if the engine fails or a row is larger than [`CHUNK_BYTES_MAX`]; it is the last item.
pub struct SnapshotChunks {
    rows: PortableRows,
    /// A row that did not fit in the previous chunk.
    next: Option<Row>,
    content_bytes_max: usize,
    progress: Progress,
    ended: bool,
}

impl Iterator for SnapshotChunks {
    type Item = Result<Bytes, SnapshotError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.ended {
            return None;
        }
        let chunk = self.next_chunk();
        self.ended |= chunk.is_err();
        Some(chunk)
    }
}

impl SnapshotChunks {
    fn next_chunk(&mut self) -> Result<Bytes, SnapshotError> {
        let (mut chunk, mut rows) = (BytesMut::new(), 0);
        while let Some(row) =
            self.next.take().map_or_else(|| self.rows.next().transpose(), |row| Ok(Some(row)))?
        {
            let bytes = row_bytes(&row);
            if rows == 0 {
                if CHUNK_HEADER_BYTES + bytes > CHUNK_BYTES_MAX {
                    return Err(SnapshotError::TooLarge {
                        bytes: CHUNK_HEADER_BYTES + bytes,
                        limit: CHUNK_BYTES_MAX,
                    });
                }
                chunk = chunk::begin(self.content_bytes_max.min(RESERVED_BYTES_MAX).max(bytes));
            } else if chunk.len() - CHUNK_HEADER_BYTES + bytes > self.content_bytes_max {
                self.next = Some(row);
                break;
            }
            let (key, value) = row;
            put_bytes(&mut chunk, &key);
            put_bytes(&mut chunk, &value);
            self.progress.add_row(&key, &value);
            rows += 1;
        }
        if rows == 0 {
            self.ended = true;
            chunk = chunk::begin(16);
            chunk.put_u64_le(self.progress.rows);
            chunk.put_u64_le(self.progress.bytes);
        }
        let kind = if rows == 0 { Kind::Trailer } else { Kind::Rows };
        self.progress.number += 1;
        Ok(chunk::seal(chunk, kind, self.progress.number, rows, &mut self.progress.chain))
    }
}

/// The most memory that is allocated for a chunk in advance.
const RESERVED_BYTES_MAX: usize = 1 << 20;

/// The length of a row in a chunk.
fn row_bytes((key, value): &Row) -> usize {
    [key, value].map(|bytes| varint_bytes(bytes.len()) + bytes.len()).iter().sum()
}

/// The length of a varint.
fn varint_bytes(value: usize) -> usize {
    value.checked_ilog2().unwrap_or(0) as usize / 7 + 1
}
