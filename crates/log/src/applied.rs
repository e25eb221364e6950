//! The file `applied` of a group names an entry that the server has applied lately. The state machine is made durable
//! far less often. After a crash, this tells how much of the log to apply again before the state may be read.
//!
//! ```text
//!  0  u32  CRC32C of bytes 4..20
//!  4  u64  index
//! 12  u64  term
//! ```
//! It is overwritten in place. Without a valid file, the server needs a leader to recover, and nothing is lost.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use raftmap_raft::{LogIndex, LogPosition, Term};

use crate::block::{checksum, read_u64};
use crate::disk::{Disk, DiskFile};
use crate::error::LogError;

const NAME: &str = "applied";
const BYTES: usize = 20;

pub(crate) struct AppliedFile<D: Disk> {
    disk: D,
    folder: PathBuf,
    /// `None` until the first write, if there was no file of the right size.
    file: Option<D::File>,
}

impl<D: Disk> AppliedFile<D> {
    /// Opens the file if it exists, and returns its content if that is valid.
    pub(crate) fn open(disk: D, folder: &Path) -> Result<(Self, Option<LogPosition>), LogError> {
        let (mut this, path) = (Self { disk, folder: folder.to_owned(), file: None }, folder.join(NAME));
        let file = match this.disk.open(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok((this, None)),
            opened => opened.map_err(LogError::io("open", &path))?,
        };
        if file.size_bytes().map_err(LogError::io("inspect", &path))? != BYTES as u64 {
            this.disk.remove(&path).map_err(LogError::io("remove", &path))?;
            return Ok((this, None));
        }
        let mut bytes = [0; BYTES];
        file.read_at(&mut bytes, 0).map_err(LogError::io("read", &path))?;
        this.file = Some(file);
        let position = LogPosition { index: LogIndex(read_u64(&bytes, 4)), term: Term(read_u64(&bytes, 12)) };
        Ok((this, (checksum(&bytes) == crc32c::crc32c(&bytes[4..])).then_some(position)))
    }

    pub(crate) fn write(&mut self, position: LogPosition) -> Result<(), LogError> {
        let path = self.folder.join(NAME);
        if self.file.is_none() {
            self.create(&path)?;
        }
        let Some(file) = &self.file else { return Ok(()) };
        let mut bytes = [0; BYTES];
        bytes[4..12].copy_from_slice(&position.index.0.to_le_bytes());
        bytes[12..].copy_from_slice(&position.term.0.to_le_bytes());
        let checksum = crc32c::crc32c(&bytes[4..]);
        bytes[..4].copy_from_slice(&checksum.to_le_bytes());
        file.write_at(&bytes, 0).map_err(LogError::io("write", &path))?;
        file.sync_data().map_err(LogError::io("sync", &path))
    }

    /// Leaves no file if the disk is full.
    fn create(&mut self, path: &Path) -> Result<(), LogError> {
        match self.disk.create(path, BYTES as u64) {
            Err(error) if matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded) => {
                match self.disk.remove(path) {
                    Err(error) if error.kind() != ErrorKind::NotFound => {
                        Err(LogError::io("remove", path)(error))
                    }
                    _ => Ok(()),
                }
            }
            created => {
                self.file = Some(created.map_err(LogError::io("create", path))?);
                self.disk.sync_dir(&self.folder).map_err(LogError::io("sync", &self.folder))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{MemDisk, MemDiskOptions};

    #[test]
    fn the_last_position_survives_a_power_cut_and_a_wrong_bit_makes_it_unknown() {
        let (disk, folder) = (MemDisk::new(MemDiskOptions::default()), Path::new("/"));
        let (mut file, found) = AppliedFile::open(disk.clone(), folder).unwrap();
        assert_eq!(found, None);
        let position = |index| LogPosition { term: Term(3), index: LogIndex(index) };
        [7, 9].into_iter().for_each(|index| file.write(position(index)).unwrap());
        disk.cut_power();
        let disk = disk.restart();
        assert_eq!(AppliedFile::open(disk.clone(), folder).unwrap().1, Some(position(9)));
        disk.flip_bit(&folder.join(NAME), 40).unwrap();
        disk.cut_power();
        assert_eq!(AppliedFile::open(disk.restart(), folder).unwrap().1, None);
    }
}
