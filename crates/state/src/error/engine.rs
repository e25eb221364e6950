//! Errors of engines, and which of them mean that data is damaged.

use std::error::Error;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use raftmap_os::descriptors::is_lack;
use rustix::io::Errno;

use crate::format::table;
use crate::format::versioned::key as versioned_key;
use crate::model::address::Address;

/// The engine failed or its data is corrupted. Nothing is retried; the node must stop, unless only one value
/// is damaged, or a read has lacked a file descriptor.
#[derive(Debug, thiserror::Error)]
#[error("the storage engine failed to {doing}")]
pub struct EngineError {
    /// The operation that failed.
    pub doing: &'static str,
    /// The cause.
    #[source]
    pub source: Box<dyn Error + Send + Sync>,
}

impl EngineError {
    pub fn new(doing: &'static str, source: impl Into<Box<dyn Error + Send + Sync>>) -> Self {
        Self { doing, source: source.into() }
    }

    /// Whether the data on disk is damaged: unreadable or corrupted. Other failures, such as a lack of memory or file
    /// descriptors, say nothing about the data.
    pub fn is_damage(&self) -> bool {
        self.source.is::<Corruption>()
            || self.source.downcast_ref().is_some_and(FileError::is_damage)
            || self.is_bad_value()
            || self.source.downcast_ref::<Arc<Self>>().is_some_and(|earlier| earlier.is_damage())
    }

    /// Whether a value in a file is damaged. All others can still be read.
    pub fn is_bad_value(&self) -> bool {
        self.source.is::<BadValue>()
    }

    pub fn miss() -> Self {
        Self::new("read without waiting", Miss)
    }

    /// Whether a read [must not wait](crate::engine::without_waiting) for the disk, and would have had to. Nothing is wrong.
    pub fn is_miss(&self) -> bool {
        self.source.is::<Miss>()
    }

    /// The error of a read that has found this damage in a record.
    pub fn of_record(self, address: Address) -> Self {
        Self::new("read a value", BadValue { address, key: None, cause: self.source.to_string() })
    }

    /// Names the key in the error of a damaged value. `key_at` returns the key for its address.
    pub fn naming(mut self, key_at: impl FnOnce(Address) -> Option<Bytes>) -> Self {
        if let Some(bad) = self.source.downcast_mut::<BadValue>() {
            bad.key = key_at(bad.address);
        }
        self
    }

    /// Whether the disk or a quota is full.
    pub fn is_out_of_space(&self) -> bool {
        self.has_cause(|error| {
            matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
        })
    }

    /// Whether a file could not be opened, because the limit of open files is reached. No data is damaged.
    pub fn lacks_descriptors(&self) -> bool {
        self.has_cause(is_lack)
    }

    fn has_cause(&self, is_wanted: fn(&io::Error) -> bool) -> bool {
        let mut causes = std::iter::successors(Some(&*self.source as &dyn Error), |&cause| cause.source());
        causes.any(|cause| match cause.downcast_ref() {
            Some(FileError { cause: Cause::Disk(error), .. }) => is_wanted(error),
            _ => cause.downcast_ref().is_some_and(is_wanted),
        })
    }
}

/// The cause of an error, if an engine has found one of its tables corrupted or unreadable.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct Corruption(pub Box<dyn Error + Send + Sync>);

#[derive(Debug, thiserror::Error)]
#[error("it is not in memory")]
struct Miss;

#[derive(Debug, thiserror::Error)]
struct BadValue {
    address: Address,
    key: Option<Bytes>,
    cause: String,
}

impl fmt::Display for BadValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.key {
            Some(key) => write!(f, "the value of {} is damaged: {}", Quoted(key), self.cause),
            None => write!(f, "the value is damaged: {}", self.cause),
        }
    }
}

/// The client's key, or the name of an element, if the key of a row has it.
pub fn key_in(row_key: &[u8]) -> Option<Bytes> {
    let of_map = table::decode_map_key(row_key).map(|(_, key)| key);
    let key = of_map.or_else(|| versioned_key::current_key(row_key)).map(Bytes::copy_from_slice);
    key.or_else(|| versioned_key::deleted_key(row_key))
}

/// A key in a message.
pub struct Quoted<'a>(pub &'a [u8]);

impl fmt::Display for Quoted<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match str::from_utf8(self.0) {
            Ok(text) => write!(f, "{text:?}"),
            Err(_) => write!(f, "\"{}\"", self.0.escape_ascii()),
        }
    }
}

/// What is wrong with a file.
#[derive(Debug, thiserror::Error)]
#[error("{}: {cause}", path.display())]
pub struct FileError {
    path: PathBuf,
    cause: Cause,
}

#[derive(Debug, thiserror::Error)]
pub enum Cause {
    #[error("the file is corrupted: its checksum is wrong")]
    Corrupted,
    #[error(transparent)]
    Disk(io::Error),
}

impl FileError {
    pub fn of(path: &Path, cause: Cause) -> EngineError {
        Self::while_doing("verify its files", path, cause)
    }

    pub fn while_doing(doing: &'static str, path: &Path, cause: Cause) -> EngineError {
        EngineError::new(doing, Self { path: path.to_owned(), cause })
    }

    /// See [`EngineError::is_damage`].
    fn is_damage(&self) -> bool {
        match &self.cause {
            Cause::Corrupted => true,
            Cause::Disk(error) => is_unreadable(error),
        }
    }
}

/// Whether the disk has lost data that it should have: a file that the engine did not remove, or part of one.
pub fn is_unreadable(error: &io::Error) -> bool {
    let kinds = [io::ErrorKind::NotFound, io::ErrorKind::UnexpectedEof];
    error.raw_os_error() == Some(Errno::IO.raw_os_error()) || kinds.contains(&error.kind())
}
