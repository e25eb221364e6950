//! The system's cache of files, and quotas.

use std::fs::File;
use std::io::{self, IoSliceMut};
use std::num::NonZeroU64;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;

use rustix::fs::{Advice, Mode, OFlags, fadvise};
use rustix::io::{Errno, ReadWriteFlags, preadv2};

pub use super::quota::quota_free_bytes;

/// The folder that has this process's open files, by their numbers.
pub const DESCRIPTORS: &str = "/proc/self/fd";

/// Opens a file for reads that bypass the cache. `None`: its file system cannot do that.
///
/// # Errors
/// Fails if the file cannot be opened.
pub fn open_uncached(path: &Path) -> io::Result<Option<File>> {
    match rustix::fs::open(path, OFlags::RDONLY | OFlags::DIRECT | OFlags::CLOEXEC, Mode::empty()) {
        Ok(file) => Ok(Some(file.into())),
        // tmpfs and some network file systems return these errors for O_DIRECT.
        Err(Errno::INVAL | Errno::OPNOTSUPP) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Removes a synced file from the cache, which would hide corruption on the disk.
///
/// # Errors
/// Fails if `file` is a pipe.
pub fn drop_cache(file: &File) -> io::Result<()> {
    Ok(fadvise(file, 0, None, Advice::DontNeed)?)
}

/// Starts to write a part of a file to the disk, without waiting for it. Data that is not written yet stays in memory.
/// Errors occur again at the sync.
pub fn start_writing(file: &File, part: Range<u64>) {
    if let Some(length) = NonZeroU64::new(part.end.saturating_sub(part.start)) {
        let _begun = fadvise(file, part.start, Some(length), Advice::DontNeed);
    }
}

/// Fills `buffer` if that needs no disk, and returns whether it did. Otherwise it starts to load the data.
///
/// # Errors
/// Fails only on a file system that cannot tell, where this is an ordinary read.
pub fn read_cached(file: &File, offset: u64, buffer: &mut [u8]) -> io::Result<bool> {
    match preadv2(file, &mut [IoSliceMut::new(buffer)], offset, ReadWriteFlags::NOWAIT) {
        Ok(bytes) if bytes == buffer.len() => Ok(true),
        Ok(_) | Err(Errno::AGAIN) => {
            let _begun = fadvise(file, offset, NonZeroU64::new(buffer.len() as u64), Advice::WillNeed);
            Ok(false)
        }
        // Some file systems lack the flag, and kernels before 4.6 the call.
        Err(Errno::OPNOTSUPP | Errno::NOSYS) => file.read_exact_at(buffer, offset).map(|()| true),
        // The read that follows reports it.
        Err(_) => Ok(false),
    }
}
