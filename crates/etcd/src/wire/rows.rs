//! Encodes the keys and values of a response, in two passes if they are many; see [`super::Document`].

use bytes::Bytes;
use raftmap::node::VersionedView;
use raftmap::state::versioned::{KeyValue, Rows, Selection};
use raftmap::state::{DiskEngine, StateError};

use super::format::{Field, Format, Message, key_value, put_json};
use crate::error::{self, Error};

/// About how many bytes the second pass reads at once.
const PIECE_BYTES: usize = 256 << 10;

/// Starts a field that holds a message.
pub(super) fn put_tag(out: &mut Vec<u8>, Field(number, _): Field) {
    const LENGTH_DELIMITED: u8 = 2;
    out.push(number << 3 | LENGTH_DELIMITED);
}

/// Appends a message as the value of a field. In JSON, the caller writes the name.
pub(super) fn put_message(out: &mut Vec<u8>, format: Format, field: Field, message: &impl Message) {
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
    pub(super) field: Field,
    pub(super) is_list: bool,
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

    /// Starts the first pass. It holds the encoded rows if all but the last take less than `held_bytes_max`.
    pub(crate) fn measure(self, held_bytes_max: usize) -> FirstPass {
        FirstPass { writer: self, held: Some(Vec::new()), held_bytes_max, scratch: Vec::new(), bytes: 0 }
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

/// Measures rows, and holds them if they are few.
pub(crate) struct FirstPass {
    pub(super) writer: RowsWriter,
    pub(super) held: Option<Vec<u8>>,
    held_bytes_max: usize,
    scratch: Vec<u8>,
    /// The length of all rows.
    pub(super) bytes: u64,
}

impl FirstPass {
    pub(crate) fn add(&mut self, row: KeyValue) {
        self.held.take_if(|held| held.len() >= self.held_bytes_max);
        self.scratch.clear();
        let out = self.held.as_mut().unwrap_or(&mut self.scratch);
        let before = out.len();
        self.writer.put(out, row, self.bytes == 0);
        self.bytes += (out.len() - before) as u64;
    }
}

/// Rows that are read again when they are sent.
pub(super) struct LongRows {
    pub(super) writer: RowsWriter,
    pub(super) view: VersionedView,
    pub(super) selection: Selection<DiskEngine>,
    /// Their encoded length.
    pub(super) bytes: u64,
}

impl LongRows {
    pub(super) fn second_pass(self) -> SecondPass {
        SecondPass { long: self, unread: None }
    }
}

pub(super) struct SecondPass {
    long: LongRows,
    /// `None` before the first piece.
    unread: Option<Rows>,
}

impl SecondPass {
    /// Reads the next piece on a thread that may block. Also returns this pass, unless it is complete.
    pub(super) async fn next_piece(mut self) -> Result<(Bytes, Option<Self>), Error> {
        let read = move || {
            let piece = self.read();
            let (piece, has_more) = self.long.view.check(piece)?;
            Ok((piece.into(), has_more.then_some(self)))
        };
        tokio::task::spawn_blocking(read).await.unwrap_or(Err(error::STOPPED))
    }

    fn read(&mut self) -> Result<(Vec<u8>, bool), StateError> {
        let mut is_first = self.unread.is_none();
        let rows = match &mut self.unread {
            Some(rows) => rows,
            unread => unread.insert(self.long.selection.rows()?),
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
