//! Digests that reveal when the states of servers differ (docs/decisions.md, "State mismatches").
//!
//! The *running* digest chains the effects of all entries: rows set and removed, and results. If two servers have
//! different running digests at the same index, their code computed different results. It does not reveal rows that are
//! corrupted later. The *content* digest does: it covers all rows as they are read from the engine.

use std::fmt;

use bytes::BufMut;
use raftmap_raft::LogPosition;
use xxhash_rust::xxh3::{Xxh3, xxh3_128};

use crate::engine::Row;
use crate::error::EngineError;
use crate::model::level::LEVEL_FIRST;

/// A 128-bit hash (XXH3). It detects accidental differences, not forgeries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Digest(pub u128);

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

const REMOVED: u64 = u64::MAX;

/// The effects of one entry, collected until the entry ends and then hashed at once.
pub(crate) struct EntryDigest {
    /// Starts with [`HEAD_BYTES`] reserved for the head.
    input: Vec<u8>,
    rows: usize,
}

/// A point within an entry, for [`EntryDigest::roll_back`].
#[derive(Clone, Copy)]
pub(crate) struct DigestMark {
    input_bytes: usize,
    rows: usize,
}

/// The head: digest before the entry, term, index, log time, level.
const HEAD_BYTES: usize = 16 + 8 + 8 + 8 + 1;

/// The most memory that is kept between entries, in bytes.
const KEPT_BYTES_MAX: usize = 1 << 20;

impl Default for EntryDigest {
    fn default() -> Self {
        Self { input: vec![0; HEAD_BYTES], rows: 0 }
    }
}

impl EntryDigest {
    /// Adds a row that the entry set. The order matters.
    pub(crate) fn set(&mut self, put_key: impl FnOnce(&mut Vec<u8>), put_value: impl FnOnce(&mut Vec<u8>)) {
        self.put_with_len(put_key);
        self.put_with_len(put_value);
        self.rows += 1;
    }

    /// Adds a row that the entry removed.
    pub(crate) fn removed(&mut self, key: &[u8]) {
        self.put_with_len(|out| out.extend_from_slice(key));
        self.input.extend_from_slice(&REMOVED.to_le_bytes());
        self.rows += 1;
    }

    fn put_with_len(&mut self, put: impl FnOnce(&mut Vec<u8>)) {
        let start = self.input.len() + size_of::<u64>();
        self.input.resize(start, 0);
        put(&mut self.input);
        let len = (self.input.len() - start) as u64;
        self.input[start - size_of::<u64>()..start].copy_from_slice(&len.to_le_bytes());
    }

    /// The number of rows that the entry has changed.
    pub(crate) fn rows(&self) -> usize {
        self.rows
    }

    pub(crate) fn mark(&self) -> DigestMark {
        DigestMark { input_bytes: self.input.len(), rows: self.rows }
    }

    /// Replaces the input since `mark` by its hash, so that a large write is not in memory once more.
    pub(crate) fn fold(&mut self, mark: DigestMark) {
        let hash = xxh3_128(&self.input[mark.input_bytes..]);
        self.input.truncate(mark.input_bytes);
        self.input.put_u128_le(hash);
    }

    pub(crate) fn roll_back(&mut self, mark: DigestMark) {
        self.input.truncate(mark.input_bytes);
        self.rows = mark.rows;
    }

    /// Ends the entry with its encoded result. Returns the new digest and prepares for the next entry.
    pub(crate) fn finish(
        &mut self,
        before: Digest,
        position: LogPosition,
        log_time_ms: u64,
        level: u8,
        put_result: impl FnOnce(&mut Vec<u8>),
    ) -> Digest {
        self.put_with_len(put_result);
        // Programs of the first level do not know levels, so their head is one byte shorter.
        let start = usize::from(level == LEVEL_FIRST);
        let mut head = &mut self.input[start..HEAD_BYTES];
        head.put_u128_le(before.0);
        head.put_u64_le(position.term.0);
        head.put_u64_le(position.index.0);
        head.put_u64_le(log_time_ms);
        if level > LEVEL_FIRST {
            head.put_u8(level);
        }
        let digest = Digest(xxh3_128(&self.input[start..]));
        self.input.truncate(HEAD_BYTES);
        self.input.shrink_to(KEPT_BYTES_MAX);
        self.rows = 0;
        digest
    }
}

fn update_with_len(hash: &mut Xxh3, bytes: &[u8]) {
    hash.update(&(bytes.len() as u64).to_le_bytes());
    hash.update(bytes);
}

/// A content digest under construction. It is computed in steps, so that integrity scans can limit their rate.
pub struct ContentDigest {
    at: LogPosition,
    hash: Xxh3,
    read_bytes: u64,
    rows: Box<dyn Iterator<Item = Result<Row, EngineError>> + Send>,
}

impl ContentDigest {
    pub(crate) fn new(
        at: LogPosition,
        rows: impl Iterator<Item = Result<Row, EngineError>> + Send + 'static,
    ) -> Self {
        Self { at, hash: Xxh3::new(), read_bytes: 0, rows: Box::new(rows) }
    }

    /// The log entry whose state is hashed. Only digests of the same entry can be compared.
    pub fn at(&self) -> LogPosition {
        self.at
    }

    /// How much the steps so far have read. A large row makes a step exceed its size.
    pub fn read_bytes(&self) -> u64 {
        self.read_bytes
    }

    /// Hashes about `bytes_max` more bytes. Returns the digest when all rows are read.
    ///
    /// # Errors
    /// If the engine cannot read a row, for example because it detects the corruption itself.
    pub fn advance(&mut self, bytes_max: u64) -> Result<Option<Digest>, EngineError> {
        let before = self.read_bytes;
        while self.read_bytes - before <= bytes_max {
            let Some(row) = self.rows.next() else { return Ok(Some(Digest(self.hash.digest128()))) };
            let (key, value) = row?;
            update_with_len(&mut self.hash, &key);
            update_with_len(&mut self.hash, &value);
            self.read_bytes += (key.len() + value.len()) as u64;
        }
        Ok(None)
    }
}
