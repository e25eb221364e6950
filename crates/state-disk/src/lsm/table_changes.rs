//! Makes a change of a tree safe to repeat after it has lacked a file descriptor.
//!
//! An ingestion or a merge writes tables, and then *commits* them: lsm-tree writes the next list of tables, renames
//! `current` to name it, and only then uses that list. It opens files at each step, and cleans up after no failure:
//!
//! - If `v8` fails after the rename, the tree stays at `v7`, and the next commit overwrites `v8` in place. A crash at
//!   that moment would leave `current` naming a torn list. So commits take a lock, and after a failed one, the next
//!   first makes `current` name `v7` again. Until then, the disk is as after a crash right behind the commit.
//! - The tables of a failed change would stay until the next start, and many attempts would fill the disk. So they are
//!   deleted once no other change is writing.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::{self, ThreadId};
use std::{fs, io};

use lsm_tree::compaction::filter::Context;
use lsm_tree::compaction::{CompactionFilter, Factory, ItemAccessor, Verdict};
use lsm_tree::{AbstractTree, AnyTree, TableId};
use raftmap_os::descriptors::{self, RetryScope};
use raftmap_state::locked;

use super::table_list;
use super::write_behind::{TABLES, WriteBehind};
use crate::error::engine_error;
use raftmap_state::error::EngineError;

/// Enough for a flush. With fewer, each attempt would write much, and fail at its end.
const FREE_DESCRIPTORS_MIN: usize = 8;

/// Repeats `work` while it lacks descriptors; see [`descriptors::retry`].
pub(super) fn repeat<T>(mut work: impl FnMut() -> Result<T, EngineError>) -> Result<T, EngineError> {
    let mut is_first = true;
    descriptors::retry_if(EngineError::lacks_descriptors, || {
        if !std::mem::take(&mut is_first) {
            let free = descriptors::check_free(FREE_DESCRIPTORS_MIN);
            free.map_err(|error| engine_error("write tables", error))?;
        }
        work()
    })
}

/// The changes of one tree.
pub(super) struct TableChanges {
    /// The directory of the tree.
    path: PathBuf,
    /// The thread that may commit. This is no plain mutex, since a merge releases it within a call of lsm-tree.
    committer: Mutex<Option<ThreadId>>,
    released: Condvar,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// After a failed commit: the number of the list that `current` must name again.
    list_to_restore: Option<u64>,
    /// The number of changes that have begun and not ended.
    running: usize,
    /// Whether a change has ended without a commit.
    has_leftovers: bool,
    /// No table with a lower number is a leftover.
    first_new: TableId,
    /// The tables from `first_new` on that the tree has ever had. Readers may still need those that are replaced.
    listed: BTreeSet<TableId>,
}

impl State {
    fn note_tables(&mut self, tree: &AnyTree) {
        let (version, first_new) = (tree.current_version(), self.first_new);
        self.listed.extend(version.iter_tables().map(|table| table.id()).filter(|id| *id >= first_new));
    }
}

/// A change that may write tables.
pub(super) struct Change<'a> {
    changes: &'a TableChanges,
    tree: &'a AnyTree,
    is_committed: bool,
}

/// Releases the lock for commits on drop.
struct Committing<'a>(&'a TableChanges);

impl TableChanges {
    pub(super) fn new(path: &Path) -> Arc<Self> {
        let (committer, released, state) = Default::default();
        Arc::new(Self { path: path.to_owned(), committer, released, state })
    }

    /// Call this before lsm-tree creates a table.
    pub(super) fn begin<'a>(&'a self, tree: &'a AnyTree) -> io::Result<Change<'a>> {
        let _committing = self.committing();
        let mut state = self.restore_list()?;
        state.note_tables(tree);
        if state.running == 0 {
            if state.has_leftovers {
                self.remove_leftovers(&state)?;
            }
            let first_new = state.listed.last().map_or(state.first_new, |last| last + 1);
            *state = State { first_new, ..State::default() };
        }
        state.running += 1;
        Ok(Change { changes: self, tree, is_committed: false })
    }

    /// Runs a merge or a drop of tables, and [repeats](repeat) it if necessary.
    pub(super) fn run(
        &self,
        tree: &AnyTree,
        doing: &'static str,
        change: impl Fn() -> lsm_tree::Result<()>,
    ) -> Result<(), EngineError> {
        let attempt = || self.begin(tree)?.commit(&change);
        repeat(|| attempt().map_err(|error| engine_error(doing, error)))
    }

    fn committing(&self) -> Committing<'_> {
        self.acquire();
        Committing(self)
    }

    /// Does nothing if this thread has the lock.
    fn acquire(&self) {
        let own = thread::current().id();
        let is_taken = |committer: &mut Option<ThreadId>| committer.is_some_and(|other| other != own);
        let committer = self.released.wait_while(locked(&self.committer), is_taken);
        *committer.unwrap_or_else(PoisonError::into_inner) = Some(own);
    }

    /// Does nothing unless this thread has the lock.
    fn release(&self) {
        locked(&self.committer).take_if(|committer| *committer == thread::current().id());
        self.released.notify_all();
    }

    /// The caller must have the lock for commits.
    fn restore_list(&self) -> io::Result<MutexGuard<'_, State>> {
        let mut state = locked(&self.state);
        if let Some(number) = state.list_to_restore {
            table_list::set_current(&self.path, number)?;
            state.list_to_restore = None;
        }
        Ok(state)
    }

    fn remove_leftovers(&self, state: &State) -> io::Result<()> {
        for file in fs::read_dir(self.path.join(TABLES))? {
            let file = file?;
            let id = file.file_name().to_str().and_then(|name| name.parse::<TableId>().ok());
            if id.is_some_and(|id| id >= state.first_new && !state.listed.contains(&id)) {
                fs::remove_file(file.path())?;
            }
        }
        Ok(())
    }
}

impl Change<'_> {
    /// Runs the call of lsm-tree that commits.
    pub(super) fn commit(mut self, commit: impl FnOnce() -> lsm_tree::Result<()>) -> lsm_tree::Result<()> {
        let _committing = self.changes.committing();
        drop(self.changes.restore_list()?);
        let result = commit();
        // A merge may have failed without the lock.
        self.changes.acquire();
        let mut state = locked(&self.changes.state);
        state.note_tables(self.tree);
        state.list_to_restore = result.is_err().then(|| self.tree.current_version().id());
        self.is_committed = result.is_ok();
        result
    }
}

impl Drop for Change<'_> {
    fn drop(&mut self) {
        let mut state = locked(&self.changes.state);
        state.running -= 1;
        state.has_leftovers |= !self.is_committed;
    }
}

impl Drop for Committing<'_> {
    fn drop(&mut self) {
        self.0.release();
    }
}

/// Lets flushes commit while a merge writes its tables, and applies [`WriteBehind`] to these. A compaction filter is the
/// only hook through which lsm-tree reports the progress of a merge.
pub(super) struct MergeHooks(pub(super) Arc<TableChanges>);

struct RunningMerge {
    changes: Arc<TableChanges>,
    write_behind: WriteBehind,
}

impl Factory for MergeHooks {
    fn name(&self) -> &'static str {
        "merge-hooks"
    }

    fn make_filter(&self, _: &Context) -> Box<dyn CompactionFilter> {
        self.0.release();
        Box::new(RunningMerge { changes: Arc::clone(&self.0), write_behind: WriteBehind::new(&self.0.path) })
    }
}

impl CompactionFilter for RunningMerge {
    fn filter_item(&mut self, row: ItemAccessor<'_>, _: &Context) -> lsm_tree::Result<Verdict> {
        self.write_behind.add(row.key().len() + row.value()?.len())?;
        Ok(Verdict::Keep)
    }

    fn finish(self: Box<Self>) {
        self.changes.acquire();
        // Nothing can stop the commit that follows, so not even a shutdown ends this wait. It takes one descriptor, and
        // the merge has just closed its inputs. If the disk fails here, it fails the commit, too.
        let restore = || self.changes.restore_list().map(drop);
        let _failed = RetryScope::default().during(|| descriptors::retry(restore));
    }
}

#[cfg(test)]
mod tests {
    use lsm_tree::{Config, SeqNo};
    use rustix::io::Errno;

    use super::*;

    fn open(path: &Path) -> AnyTree {
        Config::new(path, Default::default(), Default::default()).open().unwrap()
    }

    fn ingest(tree: &AnyTree, key: &str) -> lsm_tree::Result<()> {
        let mut rows = tree.ingestion()?;
        rows.write(key, "value")?;
        rows.finish()
    }

    #[test]
    fn a_commit_that_fails_after_its_rename_is_undone_before_the_next() {
        let folder = tempfile::tempdir().unwrap();
        let (tree, changes) = (open(folder.path()), TableChanges::new(folder.path()));
        let current = || fs::read(folder.path().join(table_list::CURRENT)).unwrap();
        let tables = || fs::read_dir(folder.path().join(TABLES)).unwrap().count();
        changes.run(&tree, "add rows", || ingest(&tree, "kept")).unwrap();
        let (before, other) = (current(), changes.begin(&tree).unwrap());
        // A second handle changes the disk, and leaves the first as it was.
        let failed = changes.run(&tree, "add rows", || {
            ingest(&open(folder.path()), "failed")?;
            Err(io::Error::from(Errno::MFILE).into())
        });
        assert!(failed.unwrap_err().lacks_descriptors() && current() != before);

        changes.run(&tree, "do nothing", || Ok(())).unwrap();
        assert_eq!((current(), tables()), (before, 2), "the new table may belong to the other change");
        other.commit(|| Ok(())).unwrap();
        changes.run(&tree, "do nothing", || Ok(())).unwrap();
        assert_eq!(tables(), 1);
        assert!(open(folder.path()).contains_key("kept", SeqNo::MAX).unwrap());
    }
}
