//! Temporary folders, in which a command opens a backup as a state machine.

use std::env;
use std::fmt::Display;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::PermissionsExt;

use raftmap_state_disk::{DiskEngine, DiskOptions, FreshDiskEngine};
use tempfile::TempDir;

use crate::exit::Failure;

/// A locked folder, which is deleted on drop. Drop its engine first.
pub(crate) struct TemporaryFolder {
    _folder: TempDir,
    _lock: File,
}

pub(crate) fn unusable_copy(error: impl Display) -> Failure {
    let folder = env::temp_dir();
    Failure::Failed(format!(
        "cannot use a temporary file in {}: {error}; TMPDIR sets the folder",
        folder.display()
    ))
}

/// Creates an empty engine for this command.
pub(crate) fn temporary_engine(command: &str) -> Result<(TemporaryFolder, FreshDiskEngine), Failure> {
    let (folder, lock) = locked_folder(&format!("raftmap-{command}-")).map_err(unusable_copy)?;
    let engine = DiskEngine::fresh(&folder.path().join("state"), DiskOptions::default());
    Ok((TemporaryFolder { _folder: folder, _lock: lock }, engine.map_err(unusable_copy)?))
}

/// Creates a folder, and deletes those of runs that were killed: these have no lock.
fn locked_folder(prefix: &str) -> io::Result<(TempDir, File)> {
    for entry in fs::read_dir(env::temp_dir())?.flatten() {
        let is_ours = entry.file_name().to_string_lossy().starts_with(prefix);
        // A run locks its folder before it creates the state.
        let is_used = is_ours && entry.path().join("state").exists();
        if is_used && File::open(entry.path()).is_ok_and(|folder| folder.try_lock().is_ok()) {
            let _of_another_user = fs::remove_dir_all(entry.path());
        }
    }
    let folder =
        tempfile::Builder::new().prefix(prefix).permissions(fs::Permissions::from_mode(0o700)).tempdir()?;
    let lock = File::open(folder.path())?;
    lock.lock()?;
    Ok((folder, lock))
}
