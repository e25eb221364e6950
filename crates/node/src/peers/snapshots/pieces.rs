//! Divides a chunk that does not fit in a frame, and joins it again.
//!
//! Such a chunk has one row that is larger than a log entry. Only clusters of feature level 15 store those, so the
//! receiver knows pieces.

use bytes::{Bytes, BytesMut};
use raftmap_state::CHUNK_BYTES_MAX;

use crate::peers::wire::SnapshotFrame;

/// The most that a frame adds to a chunk or a piece.
const FRAME_OVERHEAD_BYTES: usize = 16;

/// Small enough that the receiver sees progress at any rate of snapshots.
const PIECE_BYTES: usize = 256 << 10;

/// The frames for a chunk, each with the number of bytes that it has of it.
pub(super) fn frames(chunk: Bytes, frame_bytes_max: usize) -> Vec<(SnapshotFrame, usize)> {
    let (room, chunk_bytes) = (frame_bytes_max - FRAME_OVERHEAD_BYTES, chunk.len());
    if chunk_bytes <= room {
        return vec![(SnapshotFrame::Chunk(chunk), chunk_bytes)];
    }
    let pieces = chunk.chunks(room.min(PIECE_BYTES));
    let count = pieces.len();
    let frame = |(piece, nth): (&[u8], usize)| {
        (SnapshotFrame::Piece { bytes: chunk.slice_ref(piece), last: nth == count }, piece.len())
    };
    pieces.zip(1..).map(frame).collect()
}

/// The pieces of an incomplete chunk. A new connection starts with that chunk again.
#[derive(Default)]
pub(super) struct Pieces(BytesMut);

impl Pieces {
    /// Returns the chunk that this frame completes, if any.
    pub(super) fn add(&mut self, frame: SnapshotFrame) -> Result<Option<Bytes>, &'static str> {
        match frame {
            SnapshotFrame::Chunk(chunk) if self.0.is_empty() => Ok(Some(chunk)),
            SnapshotFrame::Piece { bytes, .. } if self.0.len() + bytes.len() > CHUNK_BYTES_MAX => {
                Err("received more pieces than any chunk has")
            }
            SnapshotFrame::Piece { bytes, last } if !bytes.is_empty() => {
                self.0.extend_from_slice(&bytes);
                Ok(last.then(|| std::mem::take(&mut self.0).freeze()))
            }
            _ => Err("received another frame instead of a chunk"),
        }
    }
}
