//! The engine's directory: locks it, and opens, creates, converts or copies the tree in it.

use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use lsm_tree::config::PinningPolicy;
use lsm_tree::{AbstractTree, AnyTree, Cache, Config, SequenceNumberCounter};

use super::error::EngineError;
use super::write_behind::MergeWriteBehind;

/// The directory of the tree, and the one in which it is created.
const TREE: &str = "tree";
const NEW_TREE: &str = "new";
/// This file is locked while the directory is open.
const LOCK: &str = "lock";
/// Every complete tree of lsm-tree has this file.
const CURRENT: &str = "current";
/// Files of an earlier version of this program, which used fjall: the tree, and other files beside it. fjall's journal
/// has nothing that is not in the Raft log.
const EARLIER_TREE: &str = "keyspaces/1";
const EARLIER_OTHER_FILES: [&str; 2] = ["keyspaces", "version"];
const EARLIER_JOURNAL: &str = "jnl";

/// The tree of a locked directory.
pub(super) struct OpenTree {
    pub(super) tree: AnyTree,
    /// The first sequence number that readers cannot see yet.
    pub(super) visible: SequenceNumberCounter,
    /// The directory of the tree.
    pub(super) path: PathBuf,
    pub(super) lock: DirectoryLock,
}

/// Unlocks the file explicitly: a child process that another thread is just starting may have inherited the handle, and
/// would keep the lock a moment longer.
pub(super) struct DirectoryLock(File);

impl Drop for DirectoryLock {
    fn drop(&mut self) {
        let _unlocked = self.0.unlock();
    }
}

/// Locks `directory`, and opens or creates the tree in it.
pub(super) fn open(directory: &Path, cache_bytes: u64) -> Result<OpenTree, EngineError> {
    let failed = |doing| move |error: io::Error| EngineError::new(doing, error);
    fs::create_dir_all(directory).map_err(failed("create its directory"))?;
    let lock = File::create(directory.join(LOCK)).map_err(failed("lock its directory"))?;
    lock.try_lock().map_err(|error| match error {
        TryLockError::WouldBlock => EngineError::new("lock its directory", "it is already open"),
        TryLockError::Error(error) => EngineError::new("lock its directory", error),
    })?;
    let path = directory.join(TREE);
    if !path.try_exists().map_err(failed("open tables"))?
        && !convert_earlier(directory).map_err(failed("convert older tables"))?
    {
        create_tree(directory)?;
    }
    if !path.join(CURRENT).try_exists().map_err(failed("open tables"))? {
        return Err(EngineError::new("open tables", lsm_tree::Error::Unrecoverable));
    }
    let (tree, visible) = open_tree(&path, cache_bytes)?;
    Ok(OpenTree { tree, visible, path, lock: DirectoryLock(lock) })
}

fn open_tree(path: &Path, cache_bytes: u64) -> Result<(AnyTree, SequenceNumberCounter), EngineError> {
    let (next, visible) = (SequenceNumberCounter::default(), SequenceNumberCounter::default());
    let config = Config::new(path, next.clone(), visible.clone());
    let config = config.use_cache(Arc::new(Cache::with_capacity_bytes(cache_bytes)));
    // The whole filter or index of a table has hundreds of KiB. A read would load all of it whenever the cache has
    // dropped it.
    let config = config.filter_block_partitioning_policy(PinningPolicy::all(true));
    // Dividers are written to the first levels, where a partitioned index would store one more copy of each.
    let config = config.index_block_partitioning_policy(PinningPolicy::new([false, false, true]));
    let config = config.with_compaction_filter_factory(Some(Arc::new(MergeWriteBehind(path.to_owned()))));
    let tree = config.open().map_err(|error| EngineError::new("open tables", error))?;
    let first_unused = tree.get_highest_seqno().map_or(0, |highest| highest + 1);
    next.fetch_max(first_unused);
    visible.fetch_max(first_unused);
    Ok((tree, visible))
}

/// Creates a tree under a temporary name, so that a crash leaves no incomplete tree.
fn create_tree(directory: &Path) -> Result<(), EngineError> {
    let (new, path) = (directory.join(NEW_TREE), directory.join(TREE));
    let failed = |error: io::Error| EngineError::new("create tables", error);
    if new.try_exists().map_err(failed)? {
        fs::remove_dir_all(&new).map_err(failed)?;
    }
    drop(open_tree(&new, 0)?);
    rename(&new, &path).map_err(failed)?;
    match directory.parent() {
        Some(parent) if parent.as_os_str().is_empty() => sync(Path::new(".")),
        Some(parent) => sync(parent),
        None => Ok(()),
    }
    .map_err(failed)
}

/// Converts the tree of an earlier version, if there is one, and removes that version's other files.
fn convert_earlier(directory: &Path) -> io::Result<bool> {
    let earlier = directory.join(EARLIER_TREE);
    if !earlier.join(CURRENT).try_exists()? {
        return Ok(false);
    }
    rename(&earlier, &directory.join(TREE))?;
    for file in fs::read_dir(directory)? {
        let path = file?.path();
        let is_journal = path.extension().is_some_and(|extension| extension == EARLIER_JOURNAL);
        if is_journal || EARLIER_OTHER_FILES.iter().any(|rest| path.ends_with(rest)) {
            if path.is_dir() { fs::remove_dir_all(path)? } else { fs::remove_file(path)? }
        }
    }
    Ok(true)
}

/// Renames a directory durably.
fn rename(from: &Path, to: &Path) -> io::Result<()> {
    sync(from)?;
    fs::rename(from, to)?;
    to.parent().map_or(Ok(()), sync)
}

fn sync(folder: &Path) -> io::Result<()> {
    File::open(folder)?.sync_all()
}

/// Directories whose files are written once and later only removed.
const WRITTEN_ONCE: [&str; 2] = ["tables", "blobs"];

/// Creates in `target` a database with the same content as the one in `original`, which can be changed independently.
/// `target` must not exist. Files that are written once are linked, others are copied. `original` must not be open, and
/// must not change while the copy is in use. The copy never changes it.
///
/// # Errors
/// If the disk fails.
pub fn shadow(original: &Path, target: &Path) -> Result<(), EngineError> {
    let original = original.canonicalize();
    let shadowed = original.and_then(|original| shadow_folder(&original, target, false));
    shadowed.map_err(|error| EngineError::new("create a copy to read", error))
}

fn shadow_folder(original: &Path, target: &Path, written_once: bool) -> io::Result<()> {
    fs::create_dir(target)?;
    for entry in fs::read_dir(original)? {
        let (entry, name) = entry.map(|entry| (entry.path(), entry.file_name()))?;
        let shadow = target.join(&name);
        if entry.is_dir() {
            shadow_folder(&entry, &shadow, WRITTEN_ONCE.iter().any(|once| name == *once))?;
        } else if written_once {
            std::os::unix::fs::symlink(&entry, &shadow)?;
        } else {
            fs::copy(&entry, &shadow)?;
        }
    }
    Ok(())
}
