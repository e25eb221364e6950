//! A [`Folder`] of the operating system.

use std::collections::HashMap;
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::ops::RangeInclusive;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use foldhash::fast::RandomState;
use raftmap_os::descriptors::retry;
use raftmap_os::files;
use raftmap_state::locked;
use rustix::process::{Resource, getrlimit};

use raftmap_state::engine::values::Folder;
use raftmap_state::engine::values::name::Name;

/// How many files stay open for reads: this fraction of the process's limit, within a range. Opening one takes longer
/// than reading a value from the page cache.
const OPEN_FILES_FRACTION: u64 = 16;
const OPEN_FILES: RangeInclusive<u64> = 32..=384;
/// Writing to the disk starts in units of this size, so that no page is written twice.
const WRITE_BEHIND_BYTES: u64 = 256 << 10;

#[derive(Debug)]
pub(crate) struct RealFolder {
    path: PathBuf,
    open: Mutex<OpenFiles>,
}

#[derive(Debug, Default)]
struct OpenFiles {
    /// With their sizes. These stay open until their last sync, which would otherwise miss earlier write errors.
    growing: HashMap<Name, (Arc<File>, u64), RandomState>,
    complete: HashMap<Name, Arc<File>, RandomState>,
}

impl RealFolder {
    /// The directory must exist.
    pub(crate) fn new(path: PathBuf) -> Self {
        Self { path, open: Mutex::default() }
    }

    fn growing(&self, name: Name) -> io::Result<(Arc<File>, u64)> {
        locked(&self.open)
            .growing
            .get(&name)
            .cloned()
            .ok_or_else(|| io::Error::other("it is not open for writes"))
    }

    fn readable(&self, name: Name) -> io::Result<Arc<File>> {
        let open = locked(&self.open);
        if let Some(file) = open.complete.get(&name).or_else(|| Some(&open.growing.get(&name)?.0)) {
            return Ok(Arc::clone(file));
        }
        drop(open);
        let file = Arc::new(retry(|| File::open(self.path(name)))?);
        let share = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX) / OPEN_FILES_FRACTION;
        let mut open = locked(&self.open);
        if open.complete.len() as u64 >= share.clamp(*OPEN_FILES.start(), *OPEN_FILES.end()) {
            // Any one will do: opening a file costs less than reading a value from the disk.
            open.complete.extract_if(|_, _| true).next();
        }
        open.complete.insert(name, Arc::clone(&file));
        Ok(file)
    }
}

impl Folder for RealFolder {
    fn path(&self, name: Name) -> PathBuf {
        self.path.join(name.to_string())
    }

    fn list(&self) -> io::Result<Vec<(Name, u64)>> {
        let mut files = Vec::new();
        for entry in fs::read_dir(&self.path)? {
            if let Some(name) = entry?.file_name().to_str().and_then(Name::parse) {
                files.push((name, fs::metadata(self.path(name))?.len()));
            }
        }
        Ok(files)
    }

    fn create(&self, name: Name) -> io::Result<()> {
        let file = retry(|| File::create_new(self.path(name)))?;
        locked(&self.open).growing.insert(name, (Arc::new(file), 0));
        Ok(())
    }

    fn append(&self, name: Name, bytes: &[u8]) -> io::Result<()> {
        let (file, before) = self.growing(name)?;
        file.write_all_at(bytes, before)?;
        let after = before + bytes.len() as u64;
        // For the reason that `WriteBehind` gives.
        let [from, to] = [before, after].map(|offset| offset - offset % WRITE_BEHIND_BYTES);
        files::start_writing(&file, from..to);
        locked(&self.open).growing.insert(name, (file, after));
        Ok(())
    }

    fn sync(&self, name: Name, is_complete: bool) -> io::Result<()> {
        self.growing(name)?.0.sync_data()?;
        if is_complete {
            locked(&self.open).growing.remove(&name);
        }
        Ok(())
    }

    fn sync_names(&self) -> io::Result<()> {
        retry(|| File::open(&self.path))?.sync_all()
    }

    fn read(&self, name: Name, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.readable(name)?.read_exact_at(buffer, offset)
    }

    fn read_cached(&self, name: Name, offset: u64, buffer: &mut [u8]) -> io::Result<bool> {
        files::read_cached(&*self.readable(name)?, offset, buffer)
    }

    fn drop_cache(&self, name: Name) -> io::Result<()> {
        files::drop_cache(&*self.readable(name)?)
    }

    fn overwrite(&self, name: Name, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let file = retry(|| File::options().write(true).open(self.path(name)))?;
        file.write_all_at(bytes, offset)?;
        file.sync_data()
    }

    fn truncate(&self, name: Name, bytes: u64) -> io::Result<()> {
        let path = self.path(name);
        if path.is_symlink() {
            // The directory is a shadow, which must not change its original.
            let original = File::open(&path)?;
            fs::remove_file(&path)?;
            io::copy(&mut original.take(bytes), &mut File::create_new(&path)?)?;
        }
        let file = File::options().write(true).open(&path)?;
        file.set_len(bytes)?;
        file.sync_all()
    }

    fn rename(&self, from: Name, to: Name) -> io::Result<()> {
        fs::rename(self.path(from), self.path(to))
    }

    fn remove(&self, name: Name) -> io::Result<()> {
        let mut open = locked(&self.open);
        // Closed outside of the lock, and before the removal, so that no reader pays for freeing the space.
        let files = (open.complete.remove(&name), open.growing.remove(&name));
        drop(open);
        drop(files);
        fs::remove_file(self.path(name))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use raftmap_state::engine::values::Values;

    use super::*;

    #[test]
    fn no_sync_succeeds_after_a_write_has_failed() {
        let directory = tempfile::tempdir().unwrap();
        let values = Values::open(Arc::new(RealFolder::new(directory.path().into())), 0, 1 << 30).unwrap();
        fs::remove_dir(&directory).unwrap();
        values.append(&vec![0; 1 << 20]);
        values.write_if_full().unwrap_err();
        fs::create_dir(&directory).unwrap();
        values.append(b"later");
        values.sync().unwrap_err();
    }
}
