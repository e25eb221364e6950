//! Wakes the watchers of the versioned map whose keys have changed.
//!
//! One task reads each new change once, and raises the signals of the watchers that it concerns. The others skip these
//! revisions without reading them. Signals carry revisions of the versioned map, in the place of log indexes.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use raftmap_raft::LogIndex;
use raftmap_state::versioned::{Keys, Page, View, Watcher};
use raftmap_state::{DiskEngine, KeyRange, StateError};
use tokio::sync::Notify;

use crate::api::Failure;
use crate::node::interests::{Interests, Signal};

/// If more than this many bytes of changes are new at once, all watchers are woken and read for themselves. They do so
/// on other threads, whereas the task shares its thread with clients.
const READ_BYTES_MAX: usize = 4 << 20;

/// The watchers of a node's versioned map.
#[derive(Default)]
pub(in crate::node) struct Feed {
    state: Mutex<State>,
    /// Whether the task runs. It does while there are watchers.
    is_running: AtomicBool,
    wake: Notify,
}

#[derive(Default)]
struct State {
    interests: Interests,
    /// Watchers were woken for all changes up to this revision.
    matched: i64,
}

/// A registered watcher.
pub(super) struct Interest {
    range: KeyRange,
    number: u64,
    pub(super) signal: Arc<Signal>,
    /// The signal is raised for all changes after this revision.
    since: i64,
}

fn as_index(revision: i64) -> LogIndex {
    LogIndex(revision.cast_unsigned())
}

impl Feed {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Wakes the task after entries were applied, or a snapshot has replaced the state.
    pub(in crate::node) fn applied(&self) {
        if self.is_running.load(Ordering::SeqCst) {
            self.wake.notify_one();
        }
    }

    /// Registers a watcher, when the map has at least this revision. Also returns whether the caller must start the task.
    pub(super) fn register(&self, keys: &Keys, revision: i64) -> (Interest, bool) {
        let mut state = self.state();
        if state.interests.is_empty() {
            state.matched = state.matched.max(revision);
        }
        let (range, signal) = (keys.to_range(), Arc::default());
        let number = state.interests.add(std::slice::from_ref(&range), &signal);
        (
            Interest { range, number, signal, since: state.matched },
            !self.is_running.swap(true, Ordering::SeqCst),
        )
    }

    pub(super) fn unregister(&self, interest: &Interest) {
        let mut state = self.state();
        state.interests.remove(std::slice::from_ref(&interest.range), interest.number);
        if state.interests.is_empty() {
            self.wake.notify_one();
        }
    }

    /// Waits until entries were applied. `false`: there are no watchers, and the task must end.
    pub(super) async fn next_changes(&self) -> bool {
        {
            let state = self.state();
            if state.interests.is_empty() {
                self.is_running.store(false, Ordering::SeqCst);
                return false;
            }
        }
        self.wake.notified().await;
        true
    }

    /// Wakes all watchers whose keys have changed, and returns the revision up to which it has compared changes. `check`
    /// judges the read from the view.
    pub(super) fn catch_up(
        &self,
        view: &View<DiskEngine>,
        check: impl FnOnce(Result<Option<Page>, StateError>) -> Result<Option<Page>, Failure>,
    ) -> Result<i64, Failure> {
        let mut state = self.state();
        let State { interests, matched } = &mut *state;
        let mut all = Watcher::new(Keys::Range(KeyRange::default()), *matched + 1);
        let is_needed = view.revision() > *matched && !interests.is_empty();
        let page = check(if is_needed {
            all.read_if_small(view, view.revision(), READ_BYTES_MAX)
        } else {
            Ok(None)
        });
        // After a failure, each watcher reads, and fails in the same way.
        let page = page.inspect_err(|_| interests.all_changed(as_index(*matched + 1)));
        *matched = view.revision().max(*matched);
        if let Some(Page::Events(events)) = page? {
            for event in events {
                interests.changed(as_index(event.current.mod_revision), &event.current.key);
            }
        }
        if all.next <= view.revision() {
            interests.all_changed(as_index(all.next));
        }
        Ok(*matched)
    }

    /// Moves a watcher past the revisions that do not concern it. Returns the revision up to which it may read.
    pub(super) fn skip(&self, interest: &mut Interest, watcher: &mut Watcher) -> i64 {
        // Locked, so that the signal is not raised for a revision above `matched`.
        let state = self.state();
        let first_changed = interest.signal.take().map_or(state.matched + 1, |first| first.0.cast_signed());
        if watcher.next > std::mem::replace(&mut interest.since, state.matched) {
            watcher.next = watcher.next.max(first_changed);
        }
        state.matched
    }
}
