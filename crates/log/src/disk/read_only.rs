//! Read-only access to the local file system.

use std::fs::File;
use std::io;
use std::path::Path;

use super::locked::LockedFile;
use super::real::{RealDisk, RealFile};
use super::{Disk, DiskFile, Space};

/// The local file system without write access: every change fails. Files are opened for reading only, so this works on
/// read-only mounts. Syncs do nothing, since this process writes nothing.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReadOnlyDisk;

/// A file that is open for reading.
#[derive(Debug)]
pub struct ReadOnlyFile(RealFile);

fn refused() -> io::Error {
    io::ErrorKind::ReadOnlyFilesystem.into()
}

impl Disk for ReadOnlyDisk {
    type File = ReadOnlyFile;
    type Lock = LockedFile;

    fn create_dir(&self, _: &Path) -> io::Result<()> {
        Err(refused())
    }

    fn create(&self, _: &Path, _: u64) -> io::Result<ReadOnlyFile> {
        Err(refused())
    }

    fn open(&self, path: &Path) -> io::Result<ReadOnlyFile> {
        Ok(ReadOnlyFile(RealFile(File::open(path)?)))
    }

    fn open_uncached(&self, path: &Path) -> io::Result<Option<ReadOnlyFile>> {
        Ok(RealDisk.open_uncached(path)?.map(ReadOnlyFile))
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        RealDisk.list(dir)
    }

    fn rename(&self, _: &Path, _: &Path) -> io::Result<()> {
        Err(refused())
    }

    fn remove(&self, _: &Path) -> io::Result<()> {
        Err(refused())
    }

    fn sync_dir(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }

    /// The file must exist.
    fn lock(&self, path: &Path) -> io::Result<LockedFile> {
        Ok(LockedFile::new(File::open(path)?)?)
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        RealDisk.space(path)
    }
}

impl DiskFile for ReadOnlyFile {
    fn size_bytes(&self) -> io::Result<u64> {
        self.0.size_bytes()
    }

    fn write_at(&self, _: &[u8], _: u64) -> io::Result<()> {
        Err(refused())
    }

    fn read_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<()> {
        self.0.read_at(bytes, offset)
    }

    fn sync_data(&self) -> io::Result<()> {
        Ok(())
    }
}
