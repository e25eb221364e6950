//! Divides the bytes of a connection into frames: a byte for the kind, a length of four bytes, and a message.

use bytes::buf::Limit;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use connectrpc::envelope::HEADER_SIZE;

use super::stream_end::StreamError;

/// A longer frame is read directly into a buffer of its own.
const LONG_BYTES: usize = 16 << 10;
/// The most that is allocated for a frame before its bytes arrive.
const RESERVED_BYTES_MAX: usize = 4 << 20;

#[derive(Debug)]
pub(super) struct Assembler {
    /// Short frames, and the start of a long one.
    received: BytesMut,
    /// The frame that takes the next bytes.
    long: Option<LongFrame>,
    frame_bytes_max: usize,
}

#[derive(Debug)]
struct LongFrame {
    kind: u8,
    length: usize,
    buffer: BytesMut,
}

impl Assembler {
    pub(super) fn new(frame_bytes_max: usize) -> Self {
        Self { received: BytesMut::new(), long: None, frame_bytes_max }
    }

    /// Whether no frame has begun.
    pub(super) fn is_empty(&self) -> bool {
        self.received.is_empty() && self.long.is_none()
    }

    /// Where the next bytes go. Call [`Self::take`] first, until it has no frame.
    pub(super) fn space(&mut self) -> Limit<&mut BytesMut> {
        if let Some(LongFrame { length, buffer, .. }) = &mut self.long {
            let missing = *length - buffer.len();
            return buffer.limit(missing);
        }
        self.received.reserve(LONG_BYTES);
        (&mut self.received).limit(LONG_BYTES)
    }

    /// Takes a complete frame and its kind.
    pub(super) fn take(&mut self) -> Result<Option<(u8, Bytes)>, StreamError> {
        if self.long.is_none() {
            let Some((&[kind, length @ ..], rest)) = self.received.split_first_chunk::<HEADER_SIZE>() else {
                return Ok(None);
            };
            let (length, limit) = (u32::from_be_bytes(length) as usize, self.frame_bytes_max);
            if length > limit {
                return Err(StreamError::Frame(format!(
                    "a frame has {length} bytes, but the limit is {limit}"
                )));
            }
            if length <= LONG_BYTES && rest.len() < length {
                return Ok(None);
            }
            // Copied, because entries stay in memory for a while and would keep the whole buffer.
            let mut buffer = BytesMut::with_capacity(length.min(RESERVED_BYTES_MAX));
            buffer.extend_from_slice(&rest[..length.min(rest.len())]);
            self.received.advance(HEADER_SIZE + buffer.len());
            self.long = Some(LongFrame { kind, length, buffer });
        }
        let complete = self.long.take_if(|frame| frame.buffer.len() == frame.length);
        Ok(complete.map(|frame| (frame.kind, frame.buffer.freeze())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_do_not_depend_on_how_their_bytes_arrive() {
        let lengths: [u32; 8] = [0, 3, 16 << 10, (16 << 10) + 1, 1, 100_000, 5 << 20, 7];
        let message = |length| (0..length).map(|at: u32| at.to_le_bytes()[0] ^ at.to_le_bytes()[1]).collect();
        let frames: Vec<(u8, Bytes)> = (0..).zip(lengths.map(message)).collect();
        let mut stream = Vec::new();
        for ((kind, message), length) in frames.iter().zip(lengths) {
            stream.extend([&[*kind], &length.to_be_bytes()[..], message].concat());
        }
        for piece_bytes in [3, 5_000, usize::MAX] {
            let (mut assembler, mut unread, mut taken) = (Assembler::new(5 << 20), &stream[..], Vec::new());
            while !unread.is_empty() {
                let mut space = assembler.space();
                space.put((&mut unread).take(piece_bytes.min(space.remaining_mut())));
                taken.extend(std::iter::from_fn(|| assembler.take().unwrap()));
            }
            assert!(taken == frames && assembler.is_empty(), "{piece_bytes}");
        }
    }
}
