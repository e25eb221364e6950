//! The disk operations that value files need.

use std::fmt::Debug;
use std::io;
use std::path::PathBuf;

use super::name::Name;

/// A directory of files that are only appended to. Until [`Self::sync`] returns, a crash can lose or garble what was
/// appended. Until [`Self::sync_names`] returns, it can undo any creation, renaming or removal.
pub trait Folder: Debug + Send + Sync {
    /// The path of a file, for errors.
    fn path(&self, name: Name) -> PathBuf;

    /// All files with their sizes.
    fn list(&self) -> io::Result<Vec<(Name, u64)>>;

    /// Creates an empty file. The name must be unused.
    fn create(&self, name: Name) -> io::Result<()>;

    /// Appends to a file that was created, and not yet synced for the last time.
    fn append(&self, name: Name, bytes: &[u8]) -> io::Result<()>;

    /// Makes the content of such a file durable. With `is_complete`, nothing is appended afterwards.
    fn sync(&self, name: Name, is_complete: bool) -> io::Result<()>;

    fn sync_names(&self) -> io::Result<()>;

    /// Fills `buffer`.
    fn read(&self, name: Name, offset: u64, buffer: &mut [u8]) -> io::Result<()>;

    /// Fills `buffer` if that needs no disk access. Otherwise starts to load the data, and returns `false`.
    fn read_cached(&self, name: Name, offset: u64, buffer: &mut [u8]) -> io::Result<bool>;

    /// Makes the next reads come from the disk, as far as the file is synced.
    fn drop_cache(&self, name: Name) -> io::Result<()>;

    /// Replaces a part of a file durably.
    fn overwrite(&self, name: Name, offset: u64, bytes: &[u8]) -> io::Result<()>;

    /// Shortens a file durably.
    fn truncate(&self, name: Name, bytes: u64) -> io::Result<()>;

    fn rename(&self, from: Name, to: Name) -> io::Result<()>;

    fn remove(&self, name: Name) -> io::Result<()>;
}
