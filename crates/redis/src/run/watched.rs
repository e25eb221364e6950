//! The keys of a database that have waiters. Lanes serve those at once; a task for each key notices all other changes.

use std::sync::{Arc, Mutex, Weak};

use bytes::Bytes;
use foldhash::HashMap;
use futures::future::{AbortHandle, abortable};
use raftmap_state::locked;

use crate::host::spawn;

#[derive(Clone, Default)]
pub(super) struct WatchedKeys(Arc<Mutex<HashMap<Bytes, Weak<WatchedKey>>>>);

pub(super) struct WatchedKey {
    all: WatchedKeys,
    key: Bytes,
    task: AbortHandle,
}

impl WatchedKeys {
    /// Starts the task of a key, unless it has one. It ends with the last result of this method.
    pub(super) fn watch<F: Future<Output = ()> + Send + 'static>(
        &self,
        key: &Bytes,
        start: impl FnOnce(Bytes) -> F,
    ) -> Arc<WatchedKey> {
        let mut all = locked(&self.0);
        all.get(key).and_then(Weak::upgrade).unwrap_or_else(|| {
            // A copy, since a slice would keep the buffer of a connection.
            let key = Bytes::copy_from_slice(key);
            let (follow, task) = abortable(start(key.clone()));
            spawn(follow);
            let watched = Arc::new(WatchedKey { all: self.clone(), key: key.clone(), task });
            all.insert(key, Arc::downgrade(&watched));
            watched
        })
    }
}

impl Drop for WatchedKey {
    fn drop(&mut self) {
        self.task.abort();
        let mut all = locked(&self.all.0);
        if all.get(&self.key).is_some_and(|watched| watched.strong_count() == 0) {
            all.remove(&self.key);
        }
    }
}
