//! The value files at one moment.

use std::io;
use std::ops::Deref;
use std::sync::Arc;

use bytes::Bytes;

use super::file::ValueFile;
use super::folder::Folder;
use super::name::Name;
use super::record::{self, record_bytes};
use crate::address::Address;
use crate::engine::error::{Cause, EngineError, FileError};

/// Files in the order of their addresses. They stay on disk as long as this exists.
#[derive(Debug)]
pub(in crate::engine) struct FileSet {
    pub(super) folder: Arc<dyn Folder>,
    pub(super) files: Vec<Arc<ValueFile>>,
}

impl Deref for FileSet {
    type Target = [Arc<ValueFile>];

    fn deref(&self) -> &Self::Target {
        &self.files
    }
}

impl FileSet {
    /// The index of the file that has this record.
    pub(in crate::engine) fn find(&self, address: Address) -> Result<usize, EngineError> {
        let nth = self.partition_point(|file| file.first <= address.start).checked_sub(1);
        let end = address.start.saturating_add(record_bytes(address));
        nth.filter(|nth| end <= self[*nth].addresses().end).ok_or_else(|| {
            let lost =
                io::Error::new(io::ErrorKind::NotFound, "the file with this address is missing or too short");
            let path = self.folder.path(Name::Plain { first: address.start });
            FileError::while_doing("read a value", &path, Cause::Disk(lost))
        })
    }

    /// Reads and verifies a record.
    pub(super) fn read_record(&self, address: Address) -> Result<Vec<u8>, EngineError> {
        Ok(self[self.find(address)?].read(address, true)?.expect("a read that may wait has a result"))
    }

    /// Reads a value.
    pub(in crate::engine) fn read(&self, address: Address) -> Result<Bytes, EngineError> {
        self.read_record(address).map(record::into_value)
    }

    /// Reads values. The disk loads all of them at the same time, which matters since they can be far apart.
    pub(in crate::engine) fn read_all(&self, addresses: &[Address]) -> Result<Vec<Bytes>, EngineError> {
        if let [address] = addresses {
            return Ok(vec![self.read(*address)?]);
        }
        let cached = addresses.iter().map(|address| self[self.find(*address)?].read(*address, false));
        let cached: Vec<_> = cached.collect::<Result<_, _>>()?;
        let complete = |(record, address): (Option<Vec<u8>>, &Address)| match record {
            Some(record) => Ok(record::into_value(record)),
            None => self.read(*address),
        };
        cached.into_iter().zip(addresses).map(complete).collect()
    }
}
