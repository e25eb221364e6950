//! The folder of a demo. Only one demo at a time uses it, and only folders created by a demo are ever deleted.

use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};

use raftmap_log::LockedFile;

use super::super::exit::Failure;

/// The file that marks a folder as created by a demo. It is locked while the demo runs.
const MARKER: &str = "made-by-raftmap-demo";

/// A new folder that contains only the marker.
pub(super) struct DemoFolder {
    path: PathBuf,
    _locked: LockedFile,
}

impl DemoFolder {
    /// Creates the folder. An existing one is replaced only if an earlier demo created it.
    pub(super) fn create(folder: &Path) -> Result<Self, Failure> {
        let failed = |operation: &'static str| move |error: io::Error| Failure::io(operation, folder, &error);
        let marker = folder.join(MARKER);
        if marker.is_file() {
            let _lock = lock(folder, &marker)?;
            fs::remove_dir_all(folder).map_err(failed("remove"))?;
        } else if folder.exists() {
            return Err(Failure::Failed(format!(
                "{} exists, and was not created by the demo: remove it, or set another --folder",
                folder.display()
            )));
        }
        fs::create_dir_all(folder).map_err(failed("create"))?;
        let text = "This folder was created by `raftmap demo`. The next demo replaces it.\n";
        fs::write(&marker, text).map_err(failed("write to"))?;
        let locked = lock(folder, &marker)?;
        Ok(Self { path: folder.to_owned(), _locked: locked })
    }

    pub(super) fn remove(self) -> Result<(), Failure> {
        fs::remove_dir_all(&self.path).map_err(|error| Failure::io("remove", &self.path, &error))
    }
}

fn lock(folder: &Path, marker: &Path) -> Result<LockedFile, Failure> {
    // NFS can only lock files that are open for writing.
    let opened = File::options().write(true).open(marker);
    let marker = opened.map_err(|error| Failure::io("open", marker, &error))?;
    match LockedFile::new(marker) {
        Ok(locked) => Ok(locked),
        Err(TryLockError::WouldBlock) => Err(Failure::Failed(format!(
            "another demo is running in {}: stop it, or set another --folder",
            folder.display()
        ))),
        Err(TryLockError::Error(error)) => Err(Failure::io("lock", folder, &error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_folder_of_an_earlier_demo_is_replaced() {
        let root = tempfile::tempdir().unwrap();
        let folder = root.path().join("demo");
        let first = DemoFolder::create(&folder).unwrap();
        fs::write(folder.join("old"), "").unwrap();
        assert!(DemoFolder::create(&folder).is_err(), "the first demo still holds the lock");
        assert!(folder.join("old").exists());
        drop(first);
        let second = DemoFolder::create(&folder).unwrap();
        assert!(!folder.join("old").exists() && folder.join(MARKER).is_file());
        second.remove().unwrap();
        assert!(!folder.exists());

        let foreign = root.path().join("thesis");
        fs::create_dir(&foreign).unwrap();
        fs::write(foreign.join("chapter-1"), "").unwrap();
        assert!(DemoFolder::create(&foreign).is_err());
        assert!(foreign.join("chapter-1").exists());
    }
}
