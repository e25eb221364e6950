//! The directories of state machines in a data directory: the current one, which the log refers to, and snapshots that
//! are not installed yet.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use raftmap_os::descriptors::retry;
use raftmap_raft::StateId;

const PREFIX: &str = "state-";
/// Prefix for state machines that were moved aside because they were damaged or incomplete.
const LOST: &str = "lost-state-";
/// Number of those that are kept. Older ones are deleted.
const LOST_MAX: usize = 2;
/// Marker file: the state machine failed when the server last ran.
const SUSPECT: &str = "state-suspect";

/// The directories of state machines, `state-0`, `state-1` and so on. A number is reused only if its snapshot was never
/// installed.
#[derive(Clone, Debug)]
pub(crate) struct StateDirs {
    data_dir: PathBuf,
}

impl StateDirs {
    pub(crate) fn new(data_dir: &Path) -> Self {
        Self { data_dir: data_dir.to_owned() }
    }

    pub(crate) fn path(&self, state: StateId) -> PathBuf {
        self.data_dir.join(format!("{PREFIX}{state}"))
    }

    pub(crate) fn exists(&self, state: StateId) -> io::Result<bool> {
        self.path(state).try_exists()
    }

    /// The number after the highest existing one.
    ///
    /// # Errors
    /// Fails if the disk fails.
    pub(crate) fn next(&self) -> io::Result<StateId> {
        let last = retry(|| self.numbers(PREFIX))?.into_iter().max();
        Ok(last.map_or(StateId(0), |last| StateId(last + 1)))
    }

    /// Removes all directories except the one that the log refers to.
    ///
    /// # Errors
    /// Fails if the disk fails.
    pub(crate) fn keep_only(&self, current: StateId) -> io::Result<()> {
        for number in self.numbers(PREFIX)? {
            if StateId(number) != current {
                self.remove(StateId(number))?;
            }
        }
        Ok(())
    }

    /// Removes a directory, if it exists.
    ///
    /// # Errors
    /// Fails if the disk fails.
    pub(crate) fn remove(&self, state: StateId) -> io::Result<()> {
        match remove_all(&self.path(state)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => self.sync(),
        }
    }

    /// Moves a damaged or incomplete state machine aside for inspection. Returns its new path.
    ///
    /// # Errors
    /// Fails if the disk fails.
    pub(crate) fn set_aside(&self, state: StateId) -> io::Result<PathBuf> {
        let mut kept = retry(|| self.numbers(LOST))?;
        kept.sort_unstable();
        for old in &kept[..(kept.len() + 1).saturating_sub(LOST_MAX)] {
            remove_all(&self.data_dir.join(format!("{LOST}{old}")))?;
        }
        let number = kept.last().map_or(1, |last| last + 1);
        let aside = self.data_dir.join(format!("{LOST}{number}"));
        fs::rename(self.path(state), &aside)?;
        self.sync()?;
        Ok(aside)
    }

    /// Deletes the files of a state machine that is not in use, and all that were set aside. After a crash, the start
    /// finds it whole, empty or set aside.
    ///
    /// # Errors
    /// Fails if the disk fails.
    pub(crate) fn empty(&self, state: StateId) -> io::Result<()> {
        self.suspect()?;
        self.set_aside(state)?;
        DirBuilder::new().mode(0o700).create(self.path(state))?;
        self.sync()?;
        self.clear()?;
        retry(|| self.lost())?.iter().try_for_each(|path| remove_all(path))
    }

    /// The size of the state machines that were set aside. What cannot be read does not count: the probe of the disk
    /// calls this, and must not wait for a file descriptor.
    pub(crate) fn lost_bytes(&self) -> u64 {
        self.lost().into_iter().flatten().map(|path| bytes_in(&path)).sum()
    }

    /// The disk space of the whole data directory.
    pub(crate) fn total_bytes(&self) -> u64 {
        bytes_in(&self.data_dir)
    }

    fn lost(&self) -> io::Result<Vec<PathBuf>> {
        Ok(self
            .numbers(LOST)?
            .into_iter()
            .map(|number| self.data_dir.join(format!("{LOST}{number}")))
            .collect())
    }

    /// Marks the state machine as suspect: all of its files are verified before it is used again.
    ///
    /// # Errors
    /// Fails if the disk fails.
    pub(crate) fn suspect(&self) -> io::Result<()> {
        retry(|| File::create(self.data_dir.join(SUSPECT)))?;
        self.sync()
    }

    pub(crate) fn is_suspect(&self) -> io::Result<bool> {
        self.data_dir.join(SUSPECT).try_exists()
    }

    /// Removes the mark, after the files were verified or moved aside.
    ///
    /// # Errors
    /// Fails if the disk fails.
    pub(crate) fn clear(&self) -> io::Result<()> {
        match fs::remove_file(self.data_dir.join(SUSPECT)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => self.sync(),
        }
    }

    fn numbers(&self, prefix: &str) -> io::Result<Vec<u64>> {
        let mut numbers = Vec::new();
        for entry in fs::read_dir(&self.data_dir)? {
            let name = entry?.file_name();
            let number = name.to_str().and_then(|name| name.strip_prefix(prefix)?.parse::<u64>().ok());
            numbers.extend(number);
        }
        Ok(numbers)
    }

    fn sync(&self) -> io::Result<()> {
        retry(|| File::open(&self.data_dir))?.sync_all()
    }
}

fn remove_all(folder: &Path) -> io::Result<()> {
    retry(|| fs::remove_dir_all(folder))
}

/// The disk space of a folder, as `du` counts it.
fn bytes_in(folder: &Path) -> u64 {
    let own_bytes = |found: fs::Metadata| found.blocks() * 512;
    let bytes = |entry: fs::DirEntry| {
        let found = entry.metadata().ok()?;
        Some(if found.is_dir() { bytes_in(&entry.path()) } else { own_bytes(found) })
    };
    let inside = fs::read_dir(folder).into_iter().flatten().flatten().filter_map(bytes);
    fs::metadata(folder).map_or(0, own_bytes) + inside.sum::<u64>()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn emptying_a_state_also_frees_the_damaged_ones() {
        let folder = tempfile::tempdir().unwrap();
        let (dirs, state) = (StateDirs::new(folder.path()), StateId(0));
        let fill = || {
            fs::create_dir_all(dirs.path(state).join("tree")).unwrap();
            fs::write(dirs.path(state).join("tree/table"), vec![1; 1 << 20]).unwrap();
        };
        fill();
        dirs.set_aside(state).unwrap();
        fill();
        assert_eq!((dirs.lost_bytes() >> 20, dirs.total_bytes() >> 20), (1, 2));
        dirs.empty(state).unwrap();
        assert!(dirs.total_bytes() < 1 << 20 && dirs.exists(state).unwrap() && !dirs.is_suspect().unwrap());
    }

    #[test]
    fn only_the_current_state_and_two_damaged_ones_are_kept() {
        let folder = tempfile::tempdir().unwrap();
        let dirs = StateDirs::new(folder.path());
        assert_eq!(dirs.next().unwrap(), StateId(0));
        for state in [0, 1, 2, 10] {
            fs::create_dir(dirs.path(StateId(state))).unwrap();
        }
        fs::create_dir(folder.path().join("group-1")).unwrap();
        assert_eq!(dirs.next().unwrap(), StateId(11));
        dirs.keep_only(StateId(2)).unwrap();
        assert_eq!(dirs.numbers(PREFIX).unwrap(), [2]);
        assert!(folder.path().join("group-1").exists());
        for _ in 0..4 {
            dirs.set_aside(StateId(2)).unwrap();
            assert!(!dirs.exists(StateId(2)).unwrap());
            fs::create_dir(dirs.path(StateId(2))).unwrap();
        }
        let mut lost = dirs.numbers(LOST).unwrap();
        lost.sort_unstable();
        assert_eq!(lost, [3, 4]);
        dirs.remove(StateId(7)).unwrap();
    }

    #[test]
    fn the_suspect_mark_stays_until_it_is_cleared_and_is_not_taken_for_a_state() {
        let folder = tempfile::tempdir().unwrap();
        let dirs = StateDirs::new(folder.path());
        dirs.clear().unwrap();
        assert!(!dirs.is_suspect().unwrap());
        dirs.suspect().unwrap();
        dirs.suspect().unwrap();
        dirs.keep_only(StateId(0)).unwrap();
        assert!(dirs.is_suspect().unwrap());
        assert_eq!(dirs.next().unwrap(), StateId(0));
        dirs.clear().unwrap();
        assert!(!dirs.is_suspect().unwrap());
    }
}
