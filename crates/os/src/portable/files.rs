//! Files, without control of the system's cache. So checks for corruption can read the cache instead of the disk.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;

/// The folder that has this process's open files, by their numbers.
pub const DESCRIPTORS: &str = "/dev/fd";

/// Returns `None`: even with `F_NOCACHE`, macOS reads what is already in the cache.
///
/// # Errors
/// Fails if the file cannot be opened.
pub fn open_uncached(path: &Path) -> io::Result<Option<File>> {
    File::open(path).map(|_| None)
}

/// Does nothing.
///
/// # Errors
/// Never fails.
pub fn drop_cache(_file: &File) -> io::Result<()> {
    Ok(())
}

/// Does nothing: the sync writes all of the file.
pub fn start_writing(_file: &File, _part: Range<u64>) {}

/// Fills `buffer`, even if that needs the disk.
///
/// # Errors
/// Fails if the read does.
pub fn read_cached(file: &File, offset: u64, buffer: &mut [u8]) -> io::Result<bool> {
    file.read_exact_at(buffer, offset).map(|()| true)
}

/// Returns `None`, as if there were no quota.
pub fn quota_free_bytes(_path: &Path) -> Option<u64> {
    None
}
