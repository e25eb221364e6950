//! Wakes the watchers of the versioned map whose keys have changed.
//!
//! One task reads each new change once, and [marks](Marks) it for the watchers that it concerns. They read nothing else.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use raftmap_state::versioned::{Changed, Compared, Keys, Marks, Span, View, Watcher};
use raftmap_state::{KeyRange, StateError, locked};
use raftmap_state_disk::DiskEngine;
use tokio::sync::Notify;

use crate::api::Failure;
use crate::node::interests::Interests;

/// About how many bytes of changes the task reads at once. It shares its thread with clients.
const READ_BYTES: usize = 2 << 20;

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
    interests: Interests<Mailbox>,
    /// All changes up to this revision are marked.
    matched: i64,
}

/// A registered watcher.
pub(super) struct Interest {
    range: KeyRange,
    number: u64,
    pub(super) mailbox: Arc<Mailbox>,
}

/// Where the task leaves the marks for one watcher, and wakes it.
#[derive(Default)]
pub(super) struct Mailbox {
    marks: Mutex<Marks>,
    pub(super) raised: Notify,
}

impl Mailbox {
    pub(super) fn marks(&self) -> MutexGuard<'_, Marks> {
        locked(&self.marks)
    }

    fn raise(&self, mark: impl FnOnce(&mut Marks)) {
        mark(&mut self.marks());
        self.raised.notify_one();
    }
}

impl Feed {
    pub(in crate::node) fn has_watchers(&self) -> bool {
        self.is_running.load(Ordering::Relaxed)
    }

    /// The number of watchers, and of those that have yet to read a change up to this revision.
    pub(super) fn count(&self, revision: i64) -> (usize, usize) {
        let state = locked(&self.state);
        let lags = |mailbox: &&Arc<Mailbox>| mailbox.marks().first().is_some_and(|first| first <= revision);
        (state.interests.all().count(), state.interests.all().filter(lags).count())
    }

    /// Wakes the task after entries were applied, or a snapshot has replaced the state.
    pub(in crate::node) fn applied(&self) {
        if self.is_running.load(Ordering::SeqCst) {
            self.wake.notify_one();
        }
    }

    /// Registers a watcher, when the map has at least this revision. Also returns whether the caller must start the task.
    pub(super) fn register(&self, keys: &Keys, revision: i64) -> (Interest, bool) {
        let mut state = locked(&self.state);
        if state.interests.is_empty() {
            state.matched = state.matched.max(revision);
        }
        let mailbox = Mailbox { marks: Marks::new(state.matched).into(), raised: Notify::new() };
        let (range, mailbox) = (keys.to_range(), Arc::new(mailbox));
        let number = state.interests.add(std::slice::from_ref(&range), &mailbox);
        (Interest { range, number, mailbox }, !self.is_running.swap(true, Ordering::SeqCst))
    }

    pub(super) fn unregister(&self, interest: &Interest) {
        let mut state = locked(&self.state);
        state.interests.remove(std::slice::from_ref(&interest.range), interest.number);
        if state.interests.is_empty() {
            self.wake.notify_one();
        }
    }

    /// Waits until entries were applied. `false`: there are no watchers, and the task must end.
    pub(super) async fn next_changes(&self) -> bool {
        {
            let state = locked(&self.state);
            if state.interests.is_empty() {
                self.is_running.store(false, Ordering::SeqCst);
                return false;
            }
        }
        self.wake.notified().await;
        true
    }

    /// Marks the next changes, and returns the revision up to which all are marked. `check` judges the read from the view.
    pub(super) fn catch_up(
        &self,
        view: &View<DiskEngine>,
        check: impl FnOnce(Result<Compared, StateError>) -> Result<Compared, Failure>,
    ) -> Result<i64, Failure> {
        let mut state = locked(&self.state);
        let State { interests, matched } = &mut *state;
        let unread =
            Compared { through: view.revision().max(*matched), left_out: *matched + 1..view.revision() + 1 };
        let compared = check(match interests.is_empty() {
            true => Ok(unread.clone()),
            false => view.compare(*matched, READ_BYTES, |position, changed| {
                let mark = |mailbox: &Arc<Mailbox>| mailbox.raise(|marks| marks.add(position));
                match changed {
                    Changed::Key(key) => interests.of_key(key).for_each(mark),
                    Changed::Within(range) => interests.within(range).for_each(mark),
                }
            }),
        });
        // After a failure, each watcher reads, and fails in the same way.
        let Compared { through, left_out } = compared.as_ref().unwrap_or(&unread);
        if !left_out.is_empty() {
            interests.all().for_each(|mailbox| mailbox.raise(|marks| marks.add_revisions(left_out.clone())));
        }
        *matched = *through;
        if *matched < view.revision() {
            self.wake.notify_one();
        }
        compared.map(|_| *matched)
    }

    /// Moves a watcher past the revisions that do not concern it. Returns what it reads next, at most up to `through`,
    /// and the revision up to which it could read.
    pub(super) fn skip(&self, interest: &Interest, watcher: &mut Watcher, through: i64) -> (Span, i64) {
        // Locked, so that a watcher that is woken finds the revision of its mark.
        let matched = locked(&self.state).matched;
        (interest.mailbox.marks().skip(watcher, through.min(matched)), matched)
    }
}
