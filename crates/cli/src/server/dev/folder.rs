//! The temporary data folder of `raftmap dev`.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{env, io};

use rustix::process::geteuid;
use tempfile::TempDir;

const PREFIX: &str = "raftmap-dev-";
/// The server holds a lock on this file for as long as it runs.
const IN_USE: &str = "in-use";

/// A folder that is deleted on drop, or by the next server if this one is killed.
pub(super) struct TemporaryFolder {
    folder: TempDir,
    _in_use: File,
}

impl TemporaryFolder {
    pub(super) fn create() -> io::Result<Self> {
        remove_abandoned(&env::temp_dir());
        let folder = TempDir::with_prefix(PREFIX)?;
        // It gets its name only once it is locked, or another server could take the folder for abandoned.
        let new = folder.path().join("new");
        let in_use = File::create_new(&new)?;
        in_use.lock()?;
        fs::rename(new, folder.path().join(IN_USE))?;
        Ok(Self { folder, _in_use: in_use })
    }

    pub(super) fn data_directory(&self) -> PathBuf {
        self.folder.path().join("data")
    }
}

fn remove_abandoned(parent: &Path) {
    let is_own = |metadata: fs::Metadata| metadata.is_dir() && metadata.uid() == geteuid().as_raw();
    for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
        if entry.file_name().to_string_lossy().starts_with(PREFIX)
            && entry.metadata().is_ok_and(is_own)
            && File::open(entry.path().join(IN_USE)).is_ok_and(|in_use| in_use.try_lock().is_ok())
        {
            // Another server may be doing the same.
            let _partly = fs::remove_dir_all(entry.path());
        }
    }
}
