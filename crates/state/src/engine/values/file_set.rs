//! The value files at one moment.

use std::io;
use std::ops::Deref;
use std::sync::Arc;

use bytes::Bytes;

use super::damaged::DamagedRecords;
use super::file::ValueFile;
use super::folder::Folder;
use super::name::Name;
use super::read_memory::{needs_reservation, reserve_for_read};
use super::record::{self, HEADER_BYTES, record_bytes};
use crate::engine::misses::{self, Place};
use crate::error::engine::{Cause, EngineError, FileError};
use crate::format::layout::ROW_HEADER_BYTES_MAX;
use crate::model::address::Address;

/// Files in the order of their addresses. They stay on disk as long as this exists.
#[derive(Debug)]
pub struct FileSet {
    pub(super) folder: Arc<dyn Folder>,
    pub(super) files: Vec<Arc<ValueFile>>,
    /// Shared with earlier and later sets.
    pub damaged: Arc<DamagedRecords>,
}

impl Deref for FileSet {
    type Target = [Arc<ValueFile>];

    fn deref(&self) -> &Self::Target {
        &self.files
    }
}

impl FileSet {
    /// The index of the file that has this record.
    pub fn find(&self, address: Address) -> Result<usize, EngineError> {
        let nth = self.partition_point(|file| file.first <= address.start).checked_sub(1);
        let end = address.start.saturating_add(record_bytes(address));
        nth.filter(|nth| end <= self[*nth].addresses().end).ok_or_else(|| {
            let lost =
                io::Error::new(io::ErrorKind::NotFound, "the file with this address is missing or too short");
            let path = self.folder.path(Name::Plain { first: address.start });
            FileError::while_doing("read a value", &path, Cause::Disk(lost))
        })
    }

    fn read_file(&self, address: Address, may_wait: bool) -> Result<Option<Vec<u8>>, EngineError> {
        self[self.find(address)?].read(address, may_wait)
    }

    pub fn is_readable(&self, address: Address) -> bool {
        self.read_file(address, true).is_ok()
    }

    /// Reads and verifies a record. Notes it if it is damaged.
    pub fn read_record(&self, address: Address) -> Result<Vec<u8>, EngineError> {
        match self.read_file(address, true) {
            Err(error) if error.is_damage() => {
                self.damaged.note(address);
                Err(error.of_record(address))
            }
            read => Ok(read?.expect("a read that may wait has a result")),
        }
    }

    /// Reads a value.
    pub(in crate::engine) fn read(&self, address: Address) -> Result<Bytes, EngineError> {
        if needs_reservation(address.bytes as usize) && !misses::may_wait(Place::Memory) {
            misses::note_miss(Place::Memory);
            return Err(EngineError::miss());
        }
        reserve_for_read(address.bytes as usize);
        let place = Place::Value { address: address.start };
        if !misses::may_wait(place) {
            // An error occurs again in the read that waits.
            let cached = self.read_file(address, false).ok().flatten().map(record::into_value);
            return cached.ok_or_else(|| {
                misses::note_miss(place);
                EngineError::miss()
            });
        }
        let record = match self.read_record(address) {
            Err(error) if error.is_bad_value() && self.damaged.has_substitutes() => {
                Ok(self.substitute(address))
            }
            Err(error) if error.is_bad_value() && self.damaged.await_repair(address) => {
                self.read_record(address)
            }
            read => read,
        };
        record.map(record::into_value)
    }

    /// Reads values. The disk loads all of them at the same time, which matters since they can be far apart.
    pub fn read_all(&self, addresses: &[Address]) -> Result<Vec<Bytes>, EngineError> {
        if let [address] = addresses {
            return Ok(vec![self.read(*address)?]);
        }
        reserve_for_read(addresses.iter().map(|address| address.bytes as usize).sum());
        // An error occurs again in the read that waits.
        let cached: Vec<_> =
            addresses.iter().map(|address| self.read_file(*address, false).ok().flatten()).collect();
        let complete = |(record, address): (Option<Vec<u8>>, &Address)| match record {
            Some(record) => Ok(record::into_value(record)),
            None => self.read(*address),
        };
        cached.into_iter().zip(addresses).map(complete).collect()
    }

    /// Zeros, after what is left of the header of a row. A pointer from before [`crate::LEVEL_OF_HEADS`] does not have it.
    fn substitute(&self, address: Address) -> Vec<u8> {
        let mut record = vec![0; HEADER_BYTES + address.bytes as usize];
        let start_bytes = record.len().min(HEADER_BYTES + ROW_HEADER_BYTES_MAX);
        if self.read_start(address, &mut record[..start_bytes]).is_err() {
            record.fill(0);
        }
        record
    }

    fn read_start(&self, address: Address, start: &mut [u8]) -> Result<(), EngineError> {
        self[self.find(address)?].read_start(address, start)
    }

    /// Whether a damaged record still has its checksum, and that is the one of this value.
    pub fn has_checksum_of(&self, address: Address, value: &[u8]) -> bool {
        let mut header = [0; HEADER_BYTES];
        self.read_start(address, &mut header).is_ok() && record::has_checksum_of(&header, address, value)
    }

    /// Writes a damaged record again.
    pub fn overwrite(&self, address: Address, value: &[u8]) -> Result<(), EngineError> {
        self[self.find(address)?].overwrite(address, value)?;
        self.damaged.forget(address);
        Ok(())
    }
}
