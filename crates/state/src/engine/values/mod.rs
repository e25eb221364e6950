//! Append-only files for large values, so that merges of tables do not copy them.
//!
//! The records of all values form one endless sequence of bytes, and an [`Address`] is a place in it. Each file covers
//! a range of addresses. The [cleaner](super::cleaner) replaces files by a *packed* one with only the records that are
//! still in use. These keep their addresses, so cleaning changes no row and needs no lock against writes.
//!
//! ```text
//! addresses   0 ─────────────────────────────────────────────────────────────────────► end
//! files       [ packed: ▪  ▪▪   ▪ , index ]   (deleted)   [ plain ▪▪▪▪▪▪▪ ][ plain ▪▪▪│▪▪ in memory
//! ```

mod damaged;
mod file;
mod file_set;
pub mod folder;
mod index;
mod memory_folder;
pub mod name;
mod pack;
pub(super) mod read_ahead;
pub(super) mod read_memory;
mod record;
mod recovery;
pub mod store;

use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

pub use self::damaged::awaiting_repairs;
use self::file::ValueFile;
pub use self::file_set::FileSet;
pub use self::folder::Folder;
pub(super) use self::memory_folder::{MemoryFolder, Power};
pub(super) use self::record::record_bytes;
use super::UNSYNCED_BYTES_MAX;
use crate::error::engine::{Cause, EngineError};
use crate::model::address::Address;
use crate::mutex::locked;

/// New records are written when they take this much memory, in bytes.
const UNWRITTEN_BYTES_MAX: u64 = 512 << 10;

/// Files, each with whether it is complete.
type Unsynced = Vec<(Arc<ValueFile>, bool)>;

/// One sequence of values. One thread appends, and any thread reads.
#[derive(Debug)]
pub struct Values {
    folder: Arc<dyn Folder>,
    /// A file is complete when it has this size.
    pub(super) file_bytes: u64,
    /// Never locked during a disk access.
    state: Mutex<State>,
    /// Locked while records are written.
    writing: Mutex<()>,
    /// Views that are opened from now on have the row of each record before this address, or no longer need it.
    settled_end: AtomicU64,
}

#[derive(Debug)]
struct State {
    files: Arc<FileSet>,
    /// The file that takes the next record; `None`: that starts a new one.
    growing: Option<Arc<ValueFile>>,
    /// The files that have changed, or were still growing, since the last sync began.
    unsynced: Vec<Arc<ValueFile>>,
    /// Files that were replaced, and that earlier views may still read.
    retired: Vec<Arc<ValueFile>>,
    /// The address of the next record.
    end: u64,
    written_end: u64,
    synced_end: u64,
    /// The highest generation of a file.
    generation: u64,
}

impl State {
    fn is_complete(&self, file: &Arc<ValueFile>) -> bool {
        !self.growing.as_ref().is_some_and(|growing| Arc::ptr_eq(growing, file))
    }

    fn change_files(&mut self, change: impl FnOnce(&mut Vec<Arc<ValueFile>>)) {
        let mut files = self.files.to_vec();
        change(&mut files);
        let (folder, damaged) = (Arc::clone(&self.files.folder), Arc::clone(&self.files.damaged));
        self.files = Arc::new(FileSet { folder, files, damaged });
    }
}

impl Values {
    /// Opens the values in a folder. `end` is the result of the last [`Self::sync`] that rows may rely on.
    pub fn open(folder: Arc<dyn Folder>, end: u64, file_bytes: u64) -> Result<Self, EngineError> {
        let files = recovery::recover(&folder, end)?;
        let state = State {
            generation: files.iter().map(|file| file.name.generation()).max().unwrap_or(0),
            files: Arc::new(FileSet { folder: Arc::clone(&folder), files, damaged: Arc::default() }),
            growing: None,
            unsynced: Vec::new(),
            retired: Vec::new(),
            end,
            written_end: end,
            synced_end: end,
        };
        Ok(Self {
            folder,
            file_bytes,
            state: Mutex::new(state),
            writing: Mutex::default(),
            settled_end: end.into(),
        })
    }

    /// Independent values in a copy of the folder, for a simulated crash.
    pub(super) fn copy(&self, folder: Arc<dyn Folder>) -> Self {
        let state = self.state();
        let copy = |file: &Arc<ValueFile>| Arc::new(file.copy(&folder));
        let files: Vec<_> = state.files.iter().map(copy).collect();
        let same = |file: &Arc<ValueFile>| files.iter().find(|copy| copy.name == file.name).cloned();
        let state = State {
            growing: state.growing.as_ref().and_then(same),
            unsynced: state.unsynced.iter().filter_map(same).collect(),
            retired: state.retired.iter().map(copy).collect(),
            files: Arc::new(FileSet { folder: Arc::clone(&folder), files, damaged: Arc::default() }),
            ..*state
        };
        let (state, settled_end) = (Mutex::new(state), self.settled_end().into());
        Self { folder, file_bytes: self.file_bytes, state, writing: Mutex::default(), settled_end }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        locked(&self.state)
    }

    /// The current files. They have all values so far that are in use.
    pub fn files(&self) -> Arc<FileSet> {
        Arc::clone(&self.state().files)
    }

    /// The size of all files, including those that only earlier views need.
    pub(super) fn bytes(&self) -> u64 {
        let state = self.state();
        state.files.iter().chain(&state.retired).map(|file| file.bytes()).sum()
    }

    /// The size of the replaced files that earlier views may still read.
    pub(super) fn retired_bytes(&self) -> u64 {
        self.state().retired.iter().map(|file| file.bytes()).sum()
    }

    /// Adds a value, in memory. Call [`Self::write_if_full`] from time to time.
    pub fn append(&self, value: &[u8]) -> Address {
        let mut state = self.state();
        let bytes = u32::try_from(value.len()).expect("values are limited to far less than 4 GiB");
        let address = Address { start: state.end, bytes };
        let file = state.growing.take().unwrap_or_else(|| {
            let file = Arc::new(ValueFile::plain(&self.folder, address.start, 0));
            state.change_files(|files| files.push(Arc::clone(&file)));
            state.unsynced.push(Arc::clone(&file));
            file
        });
        file.append(address, value);
        state.end += record_bytes(address);
        state.growing = (state.end - file.first < self.file_bytes).then_some(file);
        address
    }

    /// Reports that the rows of all values so far are visible.
    pub fn settle(&self) {
        self.settled_end.store(self.state().end, Ordering::Release);
    }

    /// The end of the values that were [settled](Self::settle). Of later ones, a view cannot tell if they are in use.
    pub(super) fn settled_end(&self) -> u64 {
        self.settled_end.load(Ordering::Acquire)
    }

    /// Whether few enough records wait in memory.
    pub fn has_room(&self) -> bool {
        let state = self.state();
        state.end - state.written_end < UNWRITTEN_BYTES_MAX
    }

    pub fn write_if_full(&self) -> Result<(), EngineError> {
        if self.has_room() { Ok(()) } else { self.write().map(drop) }
    }

    /// Like [`Self::write_if_full`], for the thread that [syncs](Self::sync).
    pub(super) fn sync_if_full(&self) -> Result<(), EngineError> {
        let state = self.state();
        let is_due = state.end - state.synced_end >= UNSYNCED_BYTES_MAX;
        drop(state);
        if is_due { self.sync().map(drop) } else { self.write_if_full() }
    }

    /// Writes all records so far. Returns their end, and the files to sync.
    fn write(&self) -> Result<(u64, Unsynced), EngineError> {
        let _writing = locked(&self.writing);
        let state = self.state();
        let files: Vec<_> =
            state.unsynced.iter().map(|file| (Arc::clone(file), state.is_complete(file))).collect();
        let end = state.end;
        drop(state);
        files.iter().try_for_each(|(file, is_complete)| file.write(*is_complete))?;
        self.state().written_end = end;
        Ok((end, files))
    }

    /// Makes all records so far durable, and returns their end. Only one thread at a time may call this.
    pub fn sync(&self) -> Result<u64, EngineError> {
        let (end, files) = self.write()?;
        let synced_end = self.state().synced_end;
        for (file, is_complete) in files.iter().filter(|(_, is_complete)| *is_complete || end > synced_end) {
            let synced = self.folder.sync(file.name, *is_complete);
            synced.map_err(|error| file.failed("sync values", Cause::Disk(error)))?;
        }
        if files.iter().any(|(file, _)| file.first >= synced_end) {
            self.folder.sync_names().map_err(|error| EngineError::new("sync values", error))?;
        }
        let mut state = self.state();
        state.synced_end = end;
        state.unsynced.retain(|file| {
            !files.iter().any(|(synced, is_complete)| *is_complete && Arc::ptr_eq(synced, file))
        });
        Ok(end)
    }

    /// Completes the growing file if it ends at this address or before, so that it can be replaced. Returns the address
    /// up to which all files are complete.
    pub(super) fn complete_up_to(&self, end: u64) -> u64 {
        let mut state = self.state();
        state.growing.take_if(|file| file.addresses().end <= end);
        state.growing.as_ref().map_or(state.end, |file| file.first)
    }

    /// Replaces complete and synced files, which cover these addresses, by one with only `records`, if there are any.
    /// No durable row may refer to the others. Only one thread at a time may call this. Returns `false` if the new file
    /// did not fit on the disk. After the error of a damaged value, nothing has changed either.
    pub(super) fn replace(&self, addresses: Range<u64>, records: &[Address]) -> Result<bool, EngineError> {
        let generation = self.state().generation + 1;
        let mut packed = None;
        if !records.is_empty() {
            let Some(file) = pack::pack(&self.files(), addresses.clone(), generation, records)? else {
                return Ok(false);
            };
            packed = Some(Arc::new(file));
        }
        let mut state = self.state();
        let [from, to] =
            [addresses.start, addresses.end].map(|at| state.files.partition_point(|file| file.first < at));
        let mut replaced = Vec::new();
        state.change_files(|files| replaced.extend(files.splice(from..to, packed)));
        state.unsynced.retain(|file| !addresses.contains(&file.first));
        state.retired.extend(replaced);
        state.generation = generation;
        Ok(true)
    }

    /// Deletes the replaced files that no view can read.
    pub fn remove_retired(&self) -> Result<(), EngineError> {
        let unused: Vec<_> =
            self.state().retired.extract_if(.., |file| Arc::strong_count(file) == 1).collect();
        unused.iter().try_for_each(|file| {
            self.folder
                .remove(file.name)
                .map_err(|error| file.failed("remove a value file", Cause::Disk(error)))
        })
    }
}

#[cfg(test)]
mod tests {
    use raftmap_os::descriptors::RetryScope;

    use super::*;

    #[test]
    fn a_lack_of_descriptors_loses_and_damages_no_value() {
        let folder = Arc::new(MemoryFolder::new(Power::lasting(u64::MAX)));
        let values = Values::open(Arc::clone(&folder) as _, 0, 1 << 30).unwrap();
        let first = values.append(b"first");
        folder.refuse_opens(3);
        assert!(values.sync().unwrap_err().lacks_descriptors());
        let second = values.append(b"second");
        RetryScope::default().during(|| values.sync()).unwrap();
        folder.refuse_opens(1);
        assert!(values.files().read(first).unwrap_err().lacks_descriptors());
        assert_eq!(values.files().damaged.count(), 0);
        assert_eq!(values.files().read_all(&[first, second]).unwrap(), ["first", "second"]);
    }

    #[test]
    fn a_copy_that_does_not_fit_changes_nothing_and_can_be_repeated() {
        let folder = Arc::new(MemoryFolder::new(Power::lasting(u64::MAX)));
        let values = Values::open(Arc::clone(&folder) as _, 0, 1 << 30).unwrap();
        let [_, kept] = [b"garbage", b"current"].map(|value| values.append(value));
        let end = values.complete_up_to(u64::MAX);
        values.sync().unwrap();
        let before = folder.list().unwrap();
        folder.set_full(true);
        assert!(!values.replace(0..end, &[kept]).unwrap());
        assert_eq!(folder.list().unwrap(), before);
        folder.set_full(false);
        assert!(values.replace(0..end, &[kept]).unwrap());
        assert_eq!(values.files().read(kept).unwrap(), "current");
    }

    #[test]
    fn a_long_flush_leaves_little_unsynced() {
        let values = Values::open(Arc::new(MemoryFolder::new(Power::lasting(u64::MAX))), 0, 1 << 20).unwrap();
        for _ in 0..100 {
            values.append(&vec![0; 100 << 10]);
            values.sync_if_full().unwrap();
            let state = values.state();
            assert!(state.end - state.synced_end < UNSYNCED_BYTES_MAX && state.unsynced.len() <= 3);
        }
    }
}
