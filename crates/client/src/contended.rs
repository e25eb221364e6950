//! Remembers contended locks, so that the next attempt to take one waits at the server at once.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;

/// How many contended locks are remembered.
const CONTENDED_MAX: usize = 64;

/// The map of a lock, and its key.
type LockName = (Arc<str>, Bytes);

/// The locks that another program held when this client last tried to take them.
#[derive(Default)]
pub(crate) struct Contended(Mutex<VecDeque<LockName>>);

impl Contended {
    fn names(&self) -> MutexGuard<'_, VecDeque<LockName>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn has(&self, lock: &LockName) -> bool {
        self.names().contains(lock)
    }

    pub(crate) fn add(&self, lock: &LockName) {
        self.remove(lock);
        let mut names = self.names();
        names.push_back(lock.clone());
        if names.len() > CONTENDED_MAX {
            names.pop_front();
        }
    }

    pub(crate) fn remove(&self, lock: &LockName) {
        self.names().retain(|contended| contended != lock);
    }
}
