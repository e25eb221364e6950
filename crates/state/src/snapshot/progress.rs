//! The progress of a snapshot stream. The receiver encodes it as a token, from which the sender resumes.

use bytes::{BufMut, Bytes, BytesMut};
use xxhash_rust::xxh3::xxh3_128;

use super::error::SnapshotError;
use super::header;
use crate::format::{DecodeError, Decoder};

/// What was sent or received so far; the same at both ends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Progress {
    /// The number of the last chunk.
    pub(super) number: u64,
    /// The running hash of all chunks up to and including that one.
    pub(super) chain: u128,
    /// The number of rows.
    pub(super) rows: u64,
    /// The total length of their keys and values.
    pub(super) bytes: u64,
    /// The key of the last row; empty before the first.
    pub(super) last_key: Bytes,
}

const VERSION: u8 = 1;

impl Progress {
    /// The progress after the header.
    pub(super) fn start(header_chain: u128) -> Self {
        Self { number: header::NUMBER, chain: header_chain, rows: 0, bytes: 0, last_key: Bytes::new() }
    }

    pub(super) fn add_row(&mut self, key: &Bytes, value: &Bytes) {
        self.rows += 1;
        self.bytes += (key.len() + value.len()) as u64;
        self.last_key = key.clone();
    }

    /// Encodes the progress in the stream with this header. The checksum covers the header's chain, so the token is
    /// valid only for this stream.
    pub(super) fn token(&self, header_chain: u128) -> Bytes {
        let mut out = BytesMut::new();
        out.put_u8(VERSION);
        out.put_u64_le(self.number);
        out.put_u128_le(self.chain);
        out.put_u64_le(self.rows);
        out.put_u64_le(self.bytes);
        out.put_slice(&self.last_key);
        let checksum = checksum(&out, header_chain);
        out.put_u128_le(checksum);
        out.freeze()
    }

    /// Decodes and checks a token.
    pub(super) fn of_token(token: &Bytes, header_chain: u128) -> Result<Self, SnapshotError> {
        let Some((content, expected)) = token.split_last_chunk::<16>() else {
            return Err(SnapshotError::TokenUnfit);
        };
        if u128::from_le_bytes(*expected) != checksum(content, header_chain) {
            return Err(SnapshotError::TokenUnfit);
        }
        Self::decode(token.slice(..content.len())).map_err(SnapshotError::Format)
    }

    fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        const WHAT: &str = "snapshot token";
        let mut decoder = Decoder::new(bytes);
        decoder.version(WHAT, VERSION)?;
        Ok(Self {
            number: decoder.u64_le(WHAT)?,
            chain: decoder.u128_le(WHAT)?,
            rows: decoder.u64_le(WHAT)?,
            bytes: decoder.u64_le(WHAT)?,
            last_key: decoder.rest(),
        })
    }
}

fn checksum(content: &[u8], header_chain: u128) -> u128 {
    xxh3_128(&[content, &header_chain.to_le_bytes()].concat())
}
