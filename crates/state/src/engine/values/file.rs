//! One value file, with what is not written to it yet.

use std::io;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::{Bytes, BytesMut};
use raftmap_os::descriptors::is_lack;

use super::folder::Folder;
use super::index::{Index, ReadAt};
use super::name::Name;
use super::record::{self, HEADER_BYTES, record_bytes};
use crate::error::engine::{Cause, EngineError, FileError};
use crate::model::address::Address;
use crate::mutex::locked;

#[derive(Debug)]
pub struct ValueFile {
    pub(super) name: Name,
    /// The first address.
    pub(super) first: u64,
    folder: Arc<dyn Folder>,
    form: Form,
}

#[derive(Debug)]
enum Form {
    Plain(Mutex<Content>),
    Packed { end: u64, bytes: u64, index: Index },
}

/// The consecutive parts of a plain file. Each has whole records.
#[derive(Clone, Debug, Default)]
struct Content {
    written_bytes: u64,
    writing: Bytes,
    unwritten: BytesMut,
}

impl Content {
    fn bytes(&self) -> u64 {
        self.written_bytes + (self.writing.len() + self.unwritten.len()) as u64
    }

    /// Copies a record that is not written yet.
    fn copy(&self, offset: u64, record: &mut [u8]) -> Option<()> {
        let at = usize::try_from(offset.checked_sub(self.written_bytes)?).ok()?;
        let rest = match at.checked_sub(self.writing.len()) {
            Some(at) => self.unwritten.get(at..)?,
            None => &self.writing[at..],
        };
        record.copy_from_slice(rest.get(..record.len())?);
        Some(())
    }
}

/// Where a record is.
enum Place {
    /// It was in memory, and has been copied.
    Copied,
    Offset(u64),
}

impl ValueFile {
    /// A plain file, which has `written_bytes` on disk.
    pub(super) fn plain(folder: &Arc<dyn Folder>, first: u64, written_bytes: u64) -> Self {
        let form = Form::Plain(Mutex::new(Content { written_bytes, ..Content::default() }));
        Self { name: Name::Plain { first }, first, folder: Arc::clone(folder), form }
    }

    /// Opens a file of this size. `None`: it is unfinished.
    pub(super) fn open(
        folder: &Arc<dyn Folder>,
        name: Name,
        bytes: u64,
    ) -> Result<Option<Self>, EngineError> {
        let (first, end) = match name {
            Name::Plain { first } => return Ok(Some(Self::plain(folder, first, bytes))),
            Name::Packed { first, end, .. } => (first, end),
            Name::Unfinished => return Ok(None),
        };
        let failed = |cause| FileError::while_doing("open its value files", &folder.path(name), cause);
        let index = Index::read(bytes, |offset, buffer| folder.read(name, offset, buffer));
        let index =
            index.map_err(|error| failed(Cause::Disk(error)))?.ok_or_else(|| failed(Cause::Corrupted))?;
        Ok(Some(Self { name, first, folder: Arc::clone(folder), form: Form::Packed { end, bytes, index } }))
    }

    /// The same file in a copy of its folder.
    pub(super) fn copy(&self, folder: &Arc<dyn Folder>) -> Self {
        let form = match &self.form {
            Form::Plain(_) => Form::Plain(Mutex::new(self.content().as_deref().cloned().unwrap_or_default())),
            Form::Packed { end, bytes, index } => {
                Form::Packed { end: *end, bytes: *bytes, index: index.clone() }
            }
        };
        Self { folder: Arc::clone(folder), form, ..*self }
    }

    fn content(&self) -> Option<MutexGuard<'_, Content>> {
        let Form::Plain(content) = &self.form else { return None };
        Some(locked(content))
    }

    /// The addresses that belong to this file.
    pub(in crate::engine) fn addresses(&self) -> Range<u64> {
        match self.form {
            Form::Plain(_) => self.first..self.first + self.bytes(),
            Form::Packed { end, .. } => self.first..end,
        }
    }

    /// The size on disk, once everything is written.
    pub(in crate::engine) fn bytes(&self) -> u64 {
        match self.form {
            Form::Plain(_) => self.content().map_or(0, |content| content.bytes()),
            Form::Packed { bytes, .. } => bytes,
        }
    }

    /// The size of all records, in use or not.
    pub(in crate::engine) fn records_bytes(&self) -> u64 {
        match &self.form {
            Form::Plain(_) => self.bytes(),
            Form::Packed { index, .. } => index.records_bytes,
        }
    }

    /// Adds a record to a plain file, in memory.
    pub(super) fn append(&self, address: Address, value: &[u8]) {
        record::put(&mut self.content().expect("only plain files grow").unwritten, address, value);
    }

    /// Writes what is in memory, without a sync. Only one thread at a time may call this.
    pub(super) fn write(&self, is_complete: bool) -> Result<(), EngineError> {
        let Some(mut content) = self.content() else { return Ok(()) };
        if !content.writing.is_empty() {
            // These records are missing from the file, so no sync may report success.
            return Err(self.failed("write values", Cause::Disk(io::Error::other("an earlier write failed"))));
        }
        let unwritten =
            if is_complete { std::mem::take(&mut content.unwritten) } else { content.unwritten.split() };
        content.writing = unwritten.freeze();
        let (bytes, is_new) = (content.writing.clone(), content.written_bytes == 0);
        drop(content);
        if bytes.is_empty() {
            return Ok(());
        }
        let created = if is_new { self.folder.create(self.name) } else { Ok(()) };
        if created.as_ref().is_err_and(is_lack) {
            // Nothing has reached the disk, so a later write can start over.
            let mut content = self.content().expect("it is a plain file");
            let records = [&std::mem::take(&mut content.writing)[..], &content.unwritten[..]].concat();
            content.unwritten = records[..].into();
        }
        let written = created.and_then(|()| self.folder.append(self.name, &bytes));
        written.map_err(|error| self.failed("write values", Cause::Disk(error)))?;
        let mut content = self.content().expect("it is a plain file");
        content.written_bytes += std::mem::take(&mut content.writing).len() as u64;
        Ok(())
    }

    pub(super) fn failed(&self, doing: &'static str, cause: Cause) -> EngineError {
        FileError::while_doing(doing, &self.folder.path(self.name), cause)
    }

    fn unreadable(&self, error: io::Error) -> EngineError {
        self.failed("read a value", Cause::Disk(error))
    }

    fn corrupted(&self) -> EngineError {
        self.failed("read a value", Cause::Corrupted)
    }

    fn reader(&self) -> impl ReadAt {
        |offset, buffer: &mut [u8]| self.folder.read(self.name, offset, buffer)
    }

    fn locate(&self, address: Address, record: &mut [u8]) -> Result<Place, EngineError> {
        let Form::Packed { index, .. } = &self.form else {
            let offset = address.start - self.first;
            let copied = self.content().and_then(|content| content.copy(offset, record));
            return Ok(copied.map_or(Place::Offset(offset), |()| Place::Copied));
        };
        let offset = index.find(address.start, self.reader()).map_err(|error| self.unreadable(error))?;
        offset.map(|offset| Place::Offset(offset.into())).ok_or_else(|| self.corrupted())
    }

    /// Reads and verifies a record. Unless it `may_wait`, this can return `None` instead of waiting for the disk.
    pub(super) fn read(&self, address: Address, may_wait: bool) -> Result<Option<Vec<u8>>, EngineError> {
        let mut record = vec![0; HEADER_BYTES + address.bytes as usize];
        let is_read = match self.locate(address, &mut record)? {
            Place::Copied => Ok(true),
            Place::Offset(offset) if may_wait => {
                self.folder.read(self.name, offset, &mut record).map(|()| true)
            }
            Place::Offset(offset) => self.folder.read_cached(self.name, offset, &mut record),
        };
        if !is_read.map_err(|error| self.unreadable(error))? {
            return Ok(None);
        }
        if record::is_valid(&record, address) { Ok(Some(record)) } else { Err(self.corrupted()) }
    }

    /// Fills `start` with the start of a record, without verifying it.
    pub(super) fn read_start(&self, address: Address, start: &mut [u8]) -> Result<(), EngineError> {
        match self.locate(address, start)? {
            Place::Copied => Ok(()),
            Place::Offset(offset) => self.reader()(offset, start).map_err(|error| self.unreadable(error)),
        }
    }

    /// Writes a damaged record again.
    pub(super) fn overwrite(&self, address: Address, value: &[u8]) -> Result<(), EngineError> {
        let Place::Offset(offset) = self.locate(address, &mut [])? else { return Ok(()) };
        let mut record = BytesMut::with_capacity(HEADER_BYTES + value.len());
        record::put(&mut record, address, value);
        let written = self.folder.overwrite(self.name, offset, &record);
        written
            .and_then(|()| self.folder.drop_cache(self.name))
            .map_err(|error| self.failed("repair a value", Cause::Disk(error)))?;
        self.read(address, true).map(drop)
    }

    /// Verifies the records that are written, one for each item, which is its size. Reads bypass the page cache.
    pub fn verify(self: Arc<Self>) -> impl Iterator<Item = Result<u64, EngineError>> + Send {
        let end = self.content().map_or_else(|| self.records_bytes(), |content| content.written_bytes);
        let (mut nth, mut offset) = (0, 0);
        std::iter::from_fn(move || {
            let verified = (offset < end).then(|| self.verify_record(nth, offset..end))?;
            (nth, offset) = (nth + 1, verified.as_ref().map_or(end, |bytes| offset + bytes));
            Some(verified)
        })
    }

    /// Verifies the record at the start of `rest`, and returns its size.
    fn verify_record(&self, nth: usize, rest: Range<u64>) -> Result<u64, EngineError> {
        let unreadable = |error| self.unreadable(error);
        if nth == 0 {
            self.folder.drop_cache(self.name).map_err(unreadable)?;
        }
        let start = match &self.form {
            Form::Plain(_) => self.first + rest.start,
            Form::Packed { index, .. } => {
                index.entry(nth, self.reader()).map_err(unreadable)?.ok_or_else(|| self.corrupted())?.0
            }
        };
        let mut header = [0; HEADER_BYTES];
        self.reader()(rest.start, &mut header).map_err(unreadable)?;
        let address = Address { start, bytes: record::value_bytes(&header) };
        if record_bytes(address) > rest.end - rest.start {
            return Err(self.corrupted());
        }
        self.read(address, true).map(|_| record_bytes(address))
    }
}
