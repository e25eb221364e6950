//! Writes a dump file from a copy of the stored keys.
//!
//! The header names the version of the format, which depends on all values. So the records are written first, and
//! [`frame`] then puts the header and the checksum around them.

use std::io::{self, BufRead, ErrorKind, Read, Seek, Write};
use std::sync::Arc;

use bytes::Bytes;
use raftmap_state::ElementsId;

use super::budget::Budget;
use super::checksum::CHECKSUM;
use super::copied_rows::CopiedRows;
use super::target::{Target, VERSION_OF_VALKEY};
use super::writer::{Key, Writer, Written};
use crate::collection::{Structure, Type};
use crate::source::Source;

const SELECT_DATABASE: u8 = 254;
const END: u8 = 255;

/// Writes the records of a file.
pub struct Records<W> {
    writer: Writer<W>,
    database: Option<usize>,
}

impl<W: Write> Records<W> {
    /// Keys and fields that have expired by `now_ms` are left out.
    pub fn new(out: W, target: Target, now_ms: u64) -> Self {
        Self { writer: Writer::new(out, Budget::UNLIMITED, target, now_ms), database: None }
    }

    pub fn written(&self) -> Written {
        self.writer.written
    }

    /// Adds a key with its stored value, and the rows that belong to that.
    ///
    /// # Errors
    /// With [`ErrorKind::InvalidData`] if the value is damaged. After any error, the records are useless.
    pub fn add<F: Read + Write + Seek + Send + 'static>(
        &mut self,
        (database, name): (usize, &[u8]),
        (value, rows): (&Bytes, Option<CopiedRows<F>>),
        expires_at_ms: Option<u64>,
    ) -> io::Result<()> {
        if expires_at_ms.is_some_and(|time_ms| time_ms <= self.writer.now_ms) {
            return Ok(());
        }
        if self.database.replace(database) != Some(database) {
            self.writer.put(&[SELECT_DATABASE])?;
            self.writer.number(database as u64)?;
        }
        let key = Some(Key { name, expires_at_ms });
        if Type::of(value) == Type::String {
            return self.writer.string_value(key, value);
        }
        let id = rows.as_ref().map(|_| ElementsId::unstored(0));
        let rows = Arc::new(rows.unwrap_or_default());
        let source: Arc<dyn Source> = rows.clone();
        let structure = Structure::decode(value, (&source, id)).map_err(|_| ErrorKind::InvalidData)?;
        let written = self.writer.structure(key, &structure);
        rows.take_error().map_or(written, Err)
    }

    pub fn into_inner(self) -> W {
        self.writer.out
    }
}

/// Writes the file with these records, whose [version](Written::version) is known. Returns its size.
pub fn frame(
    version: u16,
    records: impl BufRead,
    mut write: impl FnMut(&[u8]) -> io::Result<()>,
) -> io::Result<u64> {
    let header = match version {
        VERSION_OF_VALKEY => format!("VALKEY{version:03}"),
        _ => format!("REDIS{version:04}"),
    };
    let mut summed = header.as_bytes().chain(records).chain(&[END][..]);
    let (mut checksum, mut bytes) = (CHECKSUM.digest(), size_of::<u64>() as u64);
    while let part @ [_, ..] = summed.fill_buf()? {
        checksum.update(part);
        write(part)?;
        let len = part.len();
        summed.consume(len);
        bytes += len as u64;
    }
    write(&checksum.finalize().to_le_bytes()).map(|()| bytes)
}
