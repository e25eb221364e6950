//! The disk operations that the log needs.
//!
//! A disk guarantees little. Until [`DiskFile::sync_data`] returns, any part of a write can be lost; until
//! [`Disk::sync_dir`] returns for its directory, so can a file name. After a failed sync, the content is unknown.
//! [`crate::RealDisk`] uses the operating system; [`crate::MemDisk`] simulates a disk with exactly these guarantees.
//! Both [wait](raftmap_os::descriptors) if they lack a file descriptor.

pub mod aligned;
pub mod locked;
pub mod read_only;
pub mod real;

use std::io;
use std::path::Path;

use aligned::AlignedBuffer;

use crate::block::BLOCK_BYTES;

/// Directories and files. Clones are handles to the same disk.
pub trait Disk: Clone + Send + Sync + 'static {
    /// An open file.
    type File: DiskFile;
    /// The lock on a file. It is released when this is dropped or the process dies.
    type Lock: Send + Sync + 'static;

    /// Creates a directory if it does not exist. Its parent must exist.
    ///
    /// # Errors
    /// Any I/O error.
    fn create_dir(&self, path: &Path) -> io::Result<()>;

    /// Creates a file of `len` zero bytes that are allocated on the disk, so that later writes change no metadata.
    /// Neither the file nor its name is synced.
    ///
    /// # Errors
    /// [`io::ErrorKind::AlreadyExists`] if the name is taken, or any other I/O error.
    fn create(&self, path: &Path, len: u64) -> io::Result<Self::File>;

    /// Opens a file for reading and writing.
    ///
    /// # Errors
    /// [`io::ErrorKind::NotFound`], or any other I/O error.
    fn open(&self, path: &Path) -> io::Result<Self::File>;

    /// Opens a file for reads that bypass the page cache; `None` if the file system does not support that. Buffers,
    /// offsets and lengths must be multiples of 4 KiB ([`aligned::AlignedBuffer`]).
    ///
    /// # Errors
    /// [`io::ErrorKind::NotFound`], or any other I/O error.
    fn open_uncached(&self, path: &Path) -> io::Result<Option<Self::File>>;

    /// The names in a directory, sorted.
    ///
    /// # Errors
    /// [`io::ErrorKind::NotFound`], or any other I/O error.
    fn list(&self, dir: &Path) -> io::Result<Vec<String>>;

    /// Renames a file atomically, replacing `to` if it exists.
    ///
    /// # Errors
    /// Any I/O error.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;

    /// Removes a file.
    ///
    /// # Errors
    /// Any I/O error.
    fn remove(&self, path: &Path) -> io::Result<()>;

    /// Makes all name changes in a directory durable.
    ///
    /// # Errors
    /// Any I/O error.
    fn sync_dir(&self, dir: &Path) -> io::Result<()>;

    /// Locks a file against all other processes and handles. Creates the file if it does not exist.
    ///
    /// # Errors
    /// [`io::ErrorKind::WouldBlock`] if another handle holds the lock, or any other I/O error.
    fn lock(&self, path: &Path) -> io::Result<Self::Lock>;

    /// Measures the file system that contains `path`.
    ///
    /// # Errors
    /// Any I/O error.
    fn space(&self, path: &Path) -> io::Result<Space>;
}

/// An open file. Several threads can read and write at the same time.
pub trait DiskFile: Send + Sync + 'static {
    /// The length in bytes.
    ///
    /// # Errors
    /// Any I/O error.
    fn size_bytes(&self) -> io::Result<u64>;

    /// Writes all of `bytes` with one call. They must be within the length of the file.
    ///
    /// # Errors
    /// Any I/O error. A short write is an error ([`io::ErrorKind::WriteZero`]) and is not continued.
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;

    /// Reads exactly as many bytes as `bytes` has.
    ///
    /// # Errors
    /// [`io::ErrorKind::UnexpectedEof`] if the file ends before, or any other I/O error.
    fn read_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<()>;

    /// Makes all writes and the length durable (`fdatasync`).
    ///
    /// # Errors
    /// Any I/O error. After an error, do not trust the file any more, even if a later sync succeeds.
    fn sync_data(&self) -> io::Result<()>;
}

/// How a file was read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadFrom {
    /// From the disk itself.
    Disk,
    /// From the page cache, because the file system cannot bypass it.
    Cache,
}

/// The filler for blocks that the disk cannot read. No valid block looks like this.
pub(crate) const UNREADABLE: u8 = 0xFF;
/// With more unreadable blocks in a file, the disk counts as failed.
pub(crate) const UNREADABLE_BLOCKS_MAX: usize = 64;

/// Fills `buffer`, whole blocks, from a file at `offset`, bypassing the page cache if possible. `cached` is the open
/// file. Blocks that the disk cannot read (latent sector errors) are filled with [`UNREADABLE`], so they count as
/// corrupted.
///
/// # Errors
/// If no block can be read, or too many cannot.
pub(crate) fn read_past_cache<D: Disk>(
    disk: &D,
    path: &Path,
    cached: &D::File,
    buffer: &mut AlignedBuffer,
    offset: u64,
) -> io::Result<ReadFrom> {
    if let Some(uncached) = disk.open_uncached(path)? {
        match read_readable_blocks(&uncached, buffer, offset) {
            Ok(()) => return Ok(ReadFrom::Disk),
            // Some file systems accept O_DIRECT when opening, but refuse to read.
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => {}
            Err(error) => return Err(error),
        }
    }
    read_readable_blocks(cached, buffer, offset).map(|()| ReadFrom::Cache)
}

fn read_readable_blocks<F: DiskFile>(file: &F, buffer: &mut AlignedBuffer, offset: u64) -> io::Result<()> {
    let Err(first_error) = file.read_at(buffer, offset) else { return Ok(()) };
    if matches!(first_error.kind(), io::ErrorKind::InvalidInput | io::ErrorKind::UnexpectedEof) {
        return Err(first_error);
    }
    let blocks = buffer.len() / BLOCK_BYTES;
    let mut unreadable = 0;
    for (offset, block) in (offset..).step_by(BLOCK_BYTES).zip(buffer.as_chunks_mut::<BLOCK_BYTES>().0) {
        if let Err(error) = file.read_at(block, offset) {
            unreadable += 1;
            if unreadable == blocks.min(UNREADABLE_BLOCKS_MAX + 1) {
                return Err(error);
            }
            block.fill(UNREADABLE);
        }
    }
    Ok(())
}

/// The size and the free space of a file system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Space {
    /// The space that this process can still use, in bytes.
    pub free_bytes: u64,
    /// The size of the file system, in bytes.
    pub total_bytes: u64,
}
