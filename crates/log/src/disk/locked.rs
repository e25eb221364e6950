//! Files that one process has locked.

use std::fs::{File, TryLockError};
use std::io::{self, Write};
use std::ops::{Deref, DerefMut};

/// A file with an exclusive lock (`flock`). The lock is released when this is dropped or the process dies.
///
/// Dropping it unlocks the file explicitly: a child process that another thread is just starting may have inherited the
/// handle, and would keep the lock until it runs its program.
#[derive(Debug)]
pub struct LockedFile(File);

impl LockedFile {
    /// Locks a file.
    ///
    /// # Errors
    /// [`TryLockError::WouldBlock`] if another handle has locked it; otherwise an I/O error.
    pub fn new(file: File) -> Result<Self, TryLockError> {
        file.try_lock()?;
        Ok(Self(file))
    }
}

impl Drop for LockedFile {
    fn drop(&mut self) {
        // If this fails, closing the file usually unlocks it.
        let _unlocked = self.0.unlock();
    }
}

impl Deref for LockedFile {
    type Target = File;

    fn deref(&self) -> &File {
        &self.0
    }
}

impl DerefMut for LockedFile {
    fn deref_mut(&mut self) -> &mut File {
        &mut self.0
    }
}

impl Write for LockedFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dropping_unlocks_the_file_even_if_another_process_has_it_open() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let locked = LockedFile::new(file.reopen().unwrap()).unwrap();
        let held = locked.try_clone().unwrap();
        assert!(matches!(LockedFile::new(file.reopen().unwrap()), Err(TryLockError::WouldBlock)));
        drop(locked);
        LockedFile::new(file.reopen().unwrap()).unwrap();
        drop(held);
    }
}
