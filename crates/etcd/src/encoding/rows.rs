//! Encodes the keys and values of a response, in two passes if they are many; see [`crate::wire::Document`].

use bytes::Bytes;
use raftmap_node::node::VersionedView;
use raftmap_state::StateError;
use raftmap_state::versioned::{KeyValue, Rows, Selection};
use raftmap_state_disk::DiskEngine;

use super::format::{Field, Format, Message, key_value, put_json};
use crate::error::{self, Error};

/// About how many bytes the second pass reads at once.
pub(crate) const PIECE_BYTES: usize = 256 << 10;

/// Starts a field that holds a message.
pub(crate) fn put_tag(out: &mut Vec<u8>, Field(number, _): Field) {
    const LENGTH_DELIMITED: u8 = 2;
    out.push(number << 3 | LENGTH_DELIMITED);
}

/// Appends a message as the value of a field. In JSON, the caller writes the name.
pub(crate) fn put_message(out: &mut Vec<u8>, format: Format, field: Field, message: &impl Message) {
    match format {
        Format::Grpc => {
            put_tag(out, field);
            message.encode_length_delimited(out);
        }
        Format::Json => put_json(out, message),
    }
}

/// How the rows of one field are encoded.
#[derive(Clone, Copy)]
pub(crate) struct RowsWriter {
    format: Format,
    pub(crate) field: Field,
    pub(crate) is_list: bool,
    pub(crate) keys_only: bool,
}

impl RowsWriter {
    /// For a repeated field.
    pub(crate) fn list(format: Format, field: Field) -> Self {
        Self { format, field, is_list: true, keys_only: false }
    }

    /// For a field with at most one row.
    pub(crate) fn one(format: Format, field: Field) -> Self {
        Self { is_list: false, ..Self::list(format, field) }
    }

    pub(crate) fn keys_only(self, keys_only: bool) -> Self {
        Self { keys_only, ..self }
    }

    /// Starts the first pass. It holds encoded rows until they take `held_bytes_max`.
    pub(crate) fn measure(self, held_bytes_max: usize) -> FirstPass {
        let (held, held_rows, rest_bytes, largest_bytes, zeros, scratch) = Default::default();
        FirstPass { writer: self, held, held_rows, held_bytes_max, rest_bytes, largest_bytes, zeros, scratch }
    }

    fn put(&self, out: &mut Vec<u8>, mut row: KeyValue, is_first: bool) {
        /// The size of a row in gRPC besides its key and value, at most.
        const ROW_BYTES: usize = 64;
        if self.keys_only {
            row.value = Bytes::new();
        }
        out.reserve(ROW_BYTES + row.key.len() + row.value.len());
        if self.format == Format::Json && !is_first {
            out.push(b',');
        }
        put_message(out, self.format, self.field, &key_value(row));
    }
}

/// Holds the first rows, and measures the rest.
pub(crate) struct FirstPass {
    pub(crate) writer: RowsWriter,
    pub(crate) held: Vec<u8>,
    pub(crate) held_rows: usize,
    held_bytes_max: usize,
    /// The length of the other rows.
    pub(crate) rest_bytes: u64,
    /// The length of the largest of all rows.
    pub(crate) largest_bytes: usize,
    /// Stands in for values that were not read.
    zeros: Bytes,
    scratch: Vec<u8>,
}

impl FirstPass {
    /// A row needs its value only while the keys and values before it have less than `held_bytes_max`.
    pub(crate) fn add(&mut self, mut row: KeyValue, value_bytes: usize) {
        let is_first = self.held_rows == 0 && self.rest_bytes == 0;
        let lacks_value = !self.writer.keys_only && row.value.len() != value_bytes;
        if self.held.len() < self.held_bytes_max {
            assert!(!lacks_value, "an encoded row is longer than its key and value");
            let before = self.held.len();
            self.writer.put(&mut self.held, row, is_first);
            self.largest_bytes = self.largest_bytes.max(self.held.len() - before);
            self.held_rows += 1;
            return;
        }
        if lacks_value {
            if self.zeros.len() < value_bytes {
                self.zeros = vec![0; value_bytes.next_power_of_two()].into();
            }
            row.value = self.zeros.slice(..value_bytes);
        }
        self.scratch.clear();
        self.writer.put(&mut self.scratch, row, is_first);
        self.rest_bytes += self.scratch.len() as u64;
        self.largest_bytes = self.largest_bytes.max(self.scratch.len());
    }
}

/// Rows that are read again when they are sent.
pub(crate) struct LongRows {
    pub(crate) writer: RowsWriter,
    pub(crate) view: VersionedView,
    pub(crate) selection: Selection<DiskEngine>,
    /// How many rows of the selection precede them, and the encoded length of those.
    pub(crate) skipped: usize,
    pub(crate) skipped_bytes: usize,
    /// Their encoded length.
    pub(crate) bytes: u64,
    /// That of the largest one.
    pub(crate) largest_bytes: usize,
}

impl LongRows {
    /// Removes the rows that precede them from the end of `before`. They are then read again, too.
    pub(crate) fn take_back(&mut self, before: &mut Vec<u8>) {
        *before = before[..before.len() - self.skipped_bytes].to_vec();
        self.bytes += self.skipped_bytes as u64;
        (self.skipped, self.skipped_bytes) = (0, 0);
    }

    pub(crate) fn second_pass(self) -> SecondPass {
        SecondPass { long: self, unread: None }
    }
}

pub(crate) struct SecondPass {
    long: LongRows,
    /// `None` before the first piece.
    unread: Option<Rows>,
}

impl SecondPass {
    /// Reads the next piece on a thread that may block. Also returns this pass, unless it is complete.
    pub(crate) async fn next_piece(mut self) -> Result<(Bytes, Option<Self>), Error> {
        let read = move || {
            let piece = self.read();
            let (piece, has_more) = self.long.view.check(piece)?;
            Ok((piece.into(), has_more.then_some(self)))
        };
        tokio::task::spawn_blocking(read).await.unwrap_or(Err(error::STOPPED))
    }

    fn read(&mut self) -> Result<(Vec<u8>, bool), StateError> {
        let mut is_first = self.unread.is_none() && self.long.skipped == 0;
        let rows = match &mut self.unread {
            Some(rows) => rows,
            unread => unread.insert(self.long.selection.rows_after(self.long.skipped)?),
        };
        let mut piece = Vec::with_capacity(PIECE_BYTES + PIECE_BYTES / 4);
        for row in rows {
            self.long.writer.put(&mut piece, row?, std::mem::take(&mut is_first));
            if piece.len() >= PIECE_BYTES {
                return Ok((piece, true));
            }
        }
        Ok((piece, false))
    }
}
