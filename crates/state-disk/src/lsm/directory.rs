//! The engine's directory: locks it, and opens, creates, converts or copies the trees in it.

use std::fs::{self, DirBuilder, File, TryLockError};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use lsm_tree::config::{FilterPolicy, HashRatioPolicy, PinningPolicy};
use lsm_tree::{AbstractTree, AnyTree, Cache, Config, DescriptorTable, SequenceNumberCounter};

use super::history_tables::HistoryTables;
use super::table_changes::{MergeHooks, TableChanges};
use super::table_list::{self, CURRENT};
use crate::error::engine_error;
use crate::real_folder::RealFolder;
use raftmap_state::engine::values::Folder;
use raftmap_state::error::EngineError;

/// The directories of the trees, and the one in which a tree is created.
const TREE: &str = "tree";
const HISTORY: &str = "history";
const NEW_TREE: &str = "new";
/// The directories of the value files, by owner.
const VALUES: [&str; 2] = ["map-values", "etcd-values"];
/// This file is locked while the directory is open.
const LOCK: &str = "lock";
/// Files of an earlier version of this program, which used fjall: the tree, and other files beside it. fjall's journal
/// has nothing that is not in the Raft log.
const EARLIER_TREE: &str = "keyspaces/1";
const EARLIER_OTHER_FILES: [&str; 2] = ["keyspaces", "version"];
const EARLIER_JOURNAL: &str = "jnl";

/// The content of a locked directory.
pub(super) struct Opened {
    pub(super) tree: AnyTree,
    pub(super) changes: Arc<TableChanges>,
    pub(super) history: HistoryTables,
    /// Whether the tree of history did not exist.
    pub(super) is_history_new: bool,
    pub(super) value_folders: [Arc<dyn Folder>; 2],
    /// The first sequence number that no table of either tree has.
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

/// Locks `directory`, and opens or creates what is in it.
pub(super) fn open(directory: &Path, cache_bytes: u64) -> Result<Opened, EngineError> {
    let failed = |doing| move |error: io::Error| engine_error(doing, error);
    // Only the server's user may read the data.
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(directory)
        .map_err(failed("create its directory"))?;
    let lock = File::create(directory.join(LOCK)).map_err(failed("lock its directory"))?;
    lock.try_lock().map_err(|error| match error {
        TryLockError::WouldBlock => engine_error("lock its directory", "it is already open"),
        TryLockError::Error(error) => engine_error("lock its directory", error),
    })?;
    let path = directory.join(TREE);
    if !path.try_exists().map_err(failed("open tables"))?
        && !convert_earlier(directory).map_err(failed("convert older tables"))?
    {
        create_tree(directory, &path)?;
    }
    let history_path = directory.join(HISTORY);
    let is_history_new = !history_path.try_exists().map_err(failed("open tables"))?;
    if is_history_new {
        create_tree(directory, &history_path)?;
    }
    let value_folders = value_folders(directory).map_err(failed("create its directory"))?;
    let shared = Shared::new(cache_bytes);
    let changes = TableChanges::new(&path);
    let tree = shared.open(&path, |config| for_rows(config, &changes))?;
    let history = HistoryTables {
        tree: shared.open(&history_path, for_history)?,
        changes: TableChanges::new(&history_path),
        path: history_path,
    };
    let (visible, lock) = (shared.visible, DirectoryLock(lock));
    Ok(Opened { tree, changes, history, is_history_new, value_folders, visible, path, lock })
}

fn value_folders(directory: &Path) -> io::Result<[Arc<dyn Folder>; 2]> {
    for name in VALUES {
        fs::create_dir_all(directory.join(name))?;
    }
    sync(directory)?;
    Ok(VALUES.map(|name| -> Arc<dyn Folder> { Arc::new(RealFolder::new(directory.join(name))) }))
}

/// What the trees of an engine share.
struct Shared {
    cache: Arc<Cache>,
    next: SequenceNumberCounter,
    visible: SequenceNumberCounter,
}

impl Shared {
    fn new(cache_bytes: u64) -> Self {
        let (next, visible) = Default::default();
        Self { cache: Arc::new(Cache::with_capacity_bytes(cache_bytes)), next, visible }
    }

    fn config(&self, path: &Path) -> Config {
        Config::new(path, self.next.clone(), self.visible.clone()).use_cache(Arc::clone(&self.cache))
    }

    /// Opens a tree that must exist.
    fn open(&self, path: &Path, configure: impl FnOnce(Config) -> Config) -> Result<AnyTree, EngineError> {
        table_list::verify(path)?;
        let tree = configure(self.config(path)).open().map_err(|error| engine_error("open tables", error))?;
        let first_unused = tree.get_highest_seqno().map_or(0, |highest| highest + 1);
        self.next.fetch_max(first_unused);
        self.visible.fetch_max(first_unused);
        Ok(tree)
    }
}

fn for_rows(config: Config, changes: &Arc<TableChanges>) -> Config {
    // The whole filter or index of a table can have megabytes. A read would load all of it whenever the cache has dropped
    // it, and the cache never keeps a block that is larger than one of its shards.
    let config = config.filter_block_partitioning_policy(PinningPolicy::all(true));
    let config = config.index_block_partitioning_policy(PinningPolicy::all(true));
    // A hash table in each block spares a get the binary search, for about a byte per row.
    let config = config.data_block_hash_ratio_policy(HashRatioPolicy::all(1.33));
    config.with_compaction_filter_factory(Some(Arc::new(MergeHooks(Arc::clone(changes)))))
}

fn for_history(config: Config) -> Config {
    /// How many tables stay open.
    const OPEN_FILES_MAX: usize = 32;
    // A read knows the table from its key, and finds its row there, so filters would save nothing.
    let config = config.filter_policy(FilterPolicy::disabled());
    let config = config.index_block_partitioning_policy(PinningPolicy::all(true));
    config.use_descriptor_table(Some(Arc::new(DescriptorTable::new(OPEN_FILES_MAX))))
}

/// Creates a tree under a temporary name, so that a crash leaves no incomplete tree.
fn create_tree(directory: &Path, path: &Path) -> Result<(), EngineError> {
    let new = directory.join(NEW_TREE);
    let failed = |error: io::Error| engine_error("create tables", error);
    if new.try_exists().map_err(failed)? {
        fs::remove_dir_all(&new).map_err(failed)?;
    }
    drop(Shared::new(0).config(&new).open().map_err(|error| engine_error("create tables", error))?);
    rename(&new, path).map_err(failed)?;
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
const WRITTEN_ONCE: [&str; 4] = ["tables", "blobs", VALUES[0], VALUES[1]];

/// Creates in `target` a database with the same content as the one in `original`, which can be changed independently.
/// `target` must not exist. Files that are written once are linked, others are copied. `original` must not be open, and
/// must not change while the copy is in use. The copy never changes it.
///
/// # Errors
/// If the disk fails.
pub fn shadow(original: &Path, target: &Path) -> Result<(), EngineError> {
    let original = original.canonicalize();
    let shadowed = original.and_then(|original| shadow_folder(&original, target, false));
    shadowed.map_err(|error| engine_error("create a copy to read", error))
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
