//! Serves clients that send an invalid `:authority`, which `h2` answers with a reset: etcd's Go client 3.5.0, and gRPC
//! with a target such as `ipv4:A,B`.
//!
//! If the first request of a connection has such a value, all its header blocks are filtered. The value is replaced by a
//! valid one of the same length, so the HPACK tables of both ends evict the same entries (RFC 7541, section 4.1). Other
//! connections pass unchanged after their first request. So does whatever is malformed: `h2` refuses that.
//!
//! This avoids a fork of `h2`. When you upgrade it, check that it still refuses the same values and malformed frames.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, BufMut, BytesMut};
use httlib_huffman::DecoderSpeed;
use http::uri::Authority;
use raftmap_node::front::Duplex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

pub(crate) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
pub(crate) const HEAD_BYTES: usize = 9;
pub(crate) const HEADERS: u8 = 1;
const CONTINUATION: u8 = 9;

const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;
const PADDED: u8 = 8;
const PRIORITY: u8 = 32;
const PRIORITY_BYTES: usize = 5;

/// The size of frames that every server accepts.
const FRAME_BYTES: usize = 16 << 10;
/// The most that is held back of one header block, with the heads of its frames.
const BLOCK_BYTES_MAX: usize = 64 << 10;

/// The entry of `:authority` in HPACK's static table.
const AUTHORITY_INDEX: usize = 1;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    Preface,
    BeforeFirstRequest,
    Repairing,
    Unchanged,
}

/// Turns the bytes of a client into those for `h2`.
#[derive(Default)]
pub(crate) struct Repair {
    stage: Stage,
    /// The start of a frame or header block that is incomplete.
    held: BytesMut,
    /// What is left of a frame that passes unchanged.
    passing_bytes: usize,
}

enum Block {
    Incomplete,
    Malformed,
    /// The size of its frames, and the block.
    Whole(usize, Vec<u8>),
}

impl Repair {
    pub(crate) fn feed(&mut self, bytes: &[u8], out: &mut BytesMut) {
        self.held.extend_from_slice(bytes);
        while self.step(out) {}
        if self.held.is_empty() {
            self.held = BytesMut::new();
        }
    }

    /// Returns whether to go on without more input.
    fn step(&mut self, out: &mut BytesMut) -> bool {
        let passed = if self.stage == Stage::Unchanged {
            self.held.len()
        } else {
            self.passing_bytes.min(self.held.len())
        };
        out.put(self.held.split_to(passed));
        self.passing_bytes = self.passing_bytes.saturating_sub(passed);
        match (self.stage, frame_head(&self.held)) {
            (Stage::Preface, _) if self.held.starts_with(PREFACE) => {
                (self.stage, self.passing_bytes) = (Stage::BeforeFirstRequest, PREFACE.len())
            }
            (Stage::Preface, _) if !PREFACE.starts_with(&self.held) => self.stage = Stage::Unchanged,
            (Stage::Preface | Stage::Unchanged, _) | (_, None) => return false,
            (_, Some((_, HEADERS, _))) => match block(&self.held) {
                Block::Incomplete => return false,
                Block::Malformed => self.stage = Stage::Unchanged,
                Block::Whole(frames_bytes, block) => self.pass_block(frames_bytes, &block, out),
            },
            (_, Some((bytes, ..))) => self.passing_bytes = HEAD_BYTES + bytes,
        }
        true
    }

    fn pass_block(&mut self, frames_bytes: usize, block: &[u8], out: &mut BytesMut) {
        let Some(repaired) = repaired(block) else {
            self.passing_bytes = frames_bytes;
            if self.stage == Stage::BeforeFirstRequest {
                self.stage = Stage::Unchanged;
            }
            return;
        };
        self.stage = Stage::Repairing;
        let frames = self.held.split_to(frames_bytes);
        let last = repaired.len().div_ceil(FRAME_BYTES) - 1;
        for (index, piece) in repaired.chunks(FRAME_BYTES).enumerate() {
            let (kind, flags) =
                if index == 0 { (HEADERS, frames[4] & END_STREAM) } else { (CONTINUATION, 0) };
            out.put_uint(piece.len() as u64, 3);
            out.put_slice(&[kind, flags | if index == last { END_HEADERS } else { 0 }]);
            out.put_slice(&frames[5..HEAD_BYTES]);
            out.put_slice(piece);
        }
    }
}

/// The length, type and flags of the first frame.
pub(crate) fn frame_head(bytes: &[u8]) -> Option<(usize, u8, u8)> {
    let &[high, middle, low, kind, flags, ..] = bytes.first_chunk::<HEAD_BYTES>()?;
    Some((u32::from_be_bytes([0, high, middle, low]) as usize, kind, flags))
}

/// Joins the header block that `frames` start with.
fn block(frames: &[u8]) -> Block {
    /// The most frames of one block. Each read walks them all again.
    const FRAMES_MAX: usize = 8;
    let (mut pieces, mut end) = (Vec::new(), 0);
    while let Some((bytes, kind, flags)) = frame_head(&frames[end..]) {
        let is_continuation =
            kind == CONTINUATION && frames[end + 5..end + HEAD_BYTES] == frames[5..HEAD_BYTES];
        let (is_first, start) = (end == 0, end + HEAD_BYTES);
        end = start + bytes;
        if end > BLOCK_BYTES_MAX || pieces.len() == FRAMES_MAX || !(is_first || is_continuation) {
            return Block::Malformed;
        }
        let Some(payload) = frames.get(start..end) else { break };
        let Some(piece) = (if is_first { without_padding(payload, flags) } else { Some(payload) }) else {
            return Block::Malformed;
        };
        pieces.push(piece);
        if flags & END_HEADERS != 0 {
            return Block::Whole(end, pieces.concat());
        }
    }
    Block::Incomplete
}

fn without_padding(payload: &[u8], flags: u8) -> Option<&[u8]> {
    let (padding, payload) = if flags & PADDED == 0 { (&0, payload) } else { payload.split_first()? };
    payload.get(
        if flags & PRIORITY == 0 { 0 } else { PRIORITY_BYTES }
            ..payload.len().checked_sub(usize::from(*padding))?,
    )
}

/// The block with a valid authority; `None` if it needs no change, or is malformed.
fn repaired(block: &[u8]) -> Option<Vec<u8>> {
    let mut rest = block;
    while let Some(&first) = rest.first() {
        let (has_literal, prefix_bits) = match first {
            0x80.. => (false, 7),
            0x40.. => (true, 6),
            0x20.. => (false, 5),
            _ => (true, 4),
        };
        let index = integer(&mut rest, prefix_bits)?;
        if !has_literal {
            continue;
        }
        let is_authority =
            index == AUTHORITY_INDEX || (index == 0 && text(string(&mut rest)?)? == b":authority");
        let (before, value) = (&block[..block.len() - rest.len()], string(&mut rest)?);
        if is_authority {
            let length = text(value)
                .filter(|value| !value.is_empty() && Authority::try_from(&value[..]).is_err())?
                .len();
            let mut repaired = before.to_vec();
            put_length(&mut repaired, length);
            repaired.put_bytes(b'x', length);
            repaired.put_slice(rest);
            return Some(repaired);
        }
    }
    None
}

/// RFC 7541, section 5.1.
fn integer(bytes: &mut &[u8], prefix_bits: u32) -> Option<usize> {
    let full = (1 << prefix_bits) - 1;
    let mut number = usize::from(bytes.try_get_u8().ok()?) & full;
    if number < full {
        return Some(number);
    }
    for shift in [0, 7, 14, 21] {
        let byte = bytes.try_get_u8().ok()?;
        number += usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(number);
        }
    }
    None
}

/// The length of a string without Huffman coding.
fn put_length(out: &mut Vec<u8>, length: usize) {
    match u8::try_from(length) {
        Ok(length @ ..0x7f) => out.push(length),
        _ => {
            out.push(0x7f);
            buffa::encoding::encode_varint(length as u64 - 0x7f, out);
        }
    }
}

/// Whether a string has Huffman coding, and its bytes.
fn string<'a>(bytes: &mut &'a [u8]) -> Option<(bool, &'a [u8])> {
    let (is_coded, length) = (bytes.first()? & 0x80 != 0, integer(bytes, 7)?);
    bytes.split_off(..length).map(|string| (is_coded, string))
}

fn text((is_coded, string): (bool, &[u8])) -> Option<Vec<u8>> {
    if !is_coded {
        return Some(string.to_vec());
    }
    let mut text = Vec::new();
    httlib_huffman::decode(string, &mut text, DecoderSpeed::FourBits).ok().map(|()| text)
}

/// A connection whose reads are repaired.
pub(crate) struct Repaired {
    connection: Box<dyn Duplex>,
    repair: Repair,
    ready: BytesMut,
}

impl Repaired {
    pub(crate) fn new(connection: Box<dyn Duplex>) -> Self {
        Self { connection, repair: Repair::default(), ready: BytesMut::new() }
    }
}

impl AsyncRead for Repaired {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self { connection, repair, ready } = self.get_mut();
        while ready.is_empty() {
            let start = buffer.filled().len();
            ready!(Pin::new(&mut *connection).poll_read(cx, buffer))?;
            if repair.stage == Stage::Unchanged || buffer.filled().len() == start {
                return Poll::Ready(Ok(()));
            }
            repair.feed(&buffer.filled()[start..], ready);
            buffer.set_filled(start);
        }
        buffer.put_slice(&ready.split_to(ready.len().min(buffer.remaining())));
        if ready.is_empty() {
            *ready = BytesMut::new();
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Repaired {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.connection).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.connection).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.connection.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection).poll_shutdown(cx)
    }
}

/// Checks that the result does not depend on how the bytes after a preface arrive.
pub fn fuzz_frames(bytes: &[u8]) {
    let bytes = [PREFACE, bytes].concat();
    assert_eq!(in_pieces(&bytes, 3), in_pieces(&bytes, bytes.len()));
}

fn in_pieces(bytes: &[u8], piece_bytes: usize) -> BytesMut {
    let (mut repair, mut out) = (Repair::default(), BytesMut::new());
    bytes.chunks(piece_bytes).for_each(|piece| repair.feed(piece, &mut out));
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(kind: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
        [&u32::try_from(payload.len()).unwrap().to_be_bytes()[1..], &[kind, flags, 0, 0, 0, 1], payload]
            .concat()
    }

    /// `:method: POST`, an authority that enters the table, and `:path: /`.
    fn request(authority: &[u8], is_coded: bool) -> Vec<u8> {
        let (mut block, mut string) = (vec![0x83, 0x41], authority.to_vec());
        if is_coded {
            string.clear();
            httlib_huffman::encode(authority, &mut string).unwrap();
        }
        put_length(&mut block, string.len());
        block[2] |= u8::from(is_coded) << 7;
        [&block, &string, &[0x84][..]].concat()
    }

    #[test]
    fn an_invalid_authority_is_replaced_by_one_of_its_length() {
        let data = frame(0, 1, &[HEADERS; 40]);
        for endpoints in [1, 30] {
            let invalid = format!("#initially=[{}]", "10.0.0.1:2379;".repeat(endpoints));
            let (block, valid) =
                (request(invalid.as_bytes(), true), request(&vec![b'x'; invalid.len()], false));
            let padded = [&[2, 0, 0, 0, 0, 7], &block[..5], &[0, 0][..]].concat();
            let split = [
                frame(HEADERS, PADDED | PRIORITY | END_STREAM, &padded),
                frame(CONTINUATION, END_HEADERS, &block[5..]),
            ];
            let sent = [PREFACE, &frame(HEADERS, END_HEADERS, &block), &data, &split.concat()].concat();
            let expected = [
                PREFACE,
                &frame(HEADERS, END_HEADERS, &valid),
                &data,
                &frame(HEADERS, END_HEADERS | END_STREAM, &valid),
            ]
            .concat();
            for piece_bytes in [1, 7, sent.len()] {
                assert_eq!(in_pieces(&sent, piece_bytes), expected);
            }
        }
    }

    #[test]
    fn other_connections_pass_unchanged() {
        let [valid, invalid] =
            [&b"host:1"[..], b"#"].map(|text| frame(HEADERS, END_HEADERS, &request(text, false)));
        let too_large = frame(HEADERS, 0, &vec![0; BLOCK_BYTES_MAX]);
        for sent in [
            [PREFACE, &valid, &invalid].concat(),
            [PREFACE, &too_large].concat(),
            b"POST / HTTP/1.1".to_vec(),
        ] {
            assert_eq!(in_pieces(&sent, 5), sent);
        }
    }
}
