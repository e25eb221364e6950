//! Gives readers access to the current state machine.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard, Weak};

use raftmap_replica::Serves;
use raftmap_state::{ChangedKeys, DiskSpace, Reader, Records, StateError, locked};
use raftmap_state_disk::DiskEngine;

/// The state machine for readers. Its files stay on disk as long as a reader holds this.
pub(crate) struct StateHandle {
    pub(crate) reader: Reader<DiskEngine>,
    pub(crate) engine: DiskEngine,
    readable: AtomicBool,
    copyable: Arc<AtomicBool>,
    /// Whether it was right until an entry needed a damaged value. Its other values can then still repair others'.
    pub(super) is_halted: AtomicBool,
}

impl StateHandle {
    pub(crate) fn new(reader: Reader<DiskEngine>, engine: DiskEngine) -> Arc<Self> {
        let (readable, copyable) = (AtomicBool::new(true), Arc::new(AtomicBool::new(true)));
        Arc::new(Self { reader, engine, readable, copyable, is_halted: AtomicBool::default() })
    }

    /// A state that stands in for a deleted one.
    pub(super) fn unusable(reader: Reader<DiskEngine>, engine: DiskEngine) -> Arc<Self> {
        Arc::new(Self {
            reader,
            engine,
            readable: AtomicBool::default(),
            copyable: Arc::default(),
            is_halted: AtomicBool::default(),
        })
    }

    /// Whether running reads may continue. The replica starts no new reads while they may not.
    pub(crate) fn is_readable(&self) -> bool {
        self.readable.load(Ordering::Acquire)
    }

    /// Whether other servers may copy the state. Clones of the result share its value.
    pub(crate) fn copyable(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.copyable)
    }

    /// Approximate size on disk, with the newest rows, which are only in the log so far.
    pub(crate) fn bytes(&self) -> u64 {
        self.engine.disk_bytes().max(self.engine.copy_bytes())
    }
}

/// Holds the current state machine, which a snapshot may replace. Clones share it.
#[derive(Clone)]
pub(crate) struct StateSlot {
    content: Arc<RwLock<Content>>,
    lent: Arc<Mutex<Vec<Weak<dyn Recall>>>>,
}

enum Content {
    Open(Arc<StateHandle>),
    /// What handles of the node can still ask for. It needs no files.
    Closed(Arc<Records>, ChangedKeys),
}

/// Something that keeps the state open between two calls, such as the cursor of a scan. A node that closes takes it
/// back, since its owner may never call again.
pub(crate) struct Lent<T>(Arc<Mutex<Option<T>>>);

impl<T> Lent<T> {
    /// `None` if the node has closed.
    pub(crate) fn take(self) -> Option<T> {
        locked(&self.0).take()
    }
}

trait Recall: Send + Sync {
    fn recall(&self);
}

impl<T: Send> Recall for Mutex<Option<T>> {
    fn recall(&self) {
        *locked(self) = None;
    }
}

impl StateSlot {
    pub(crate) fn new(handle: Arc<StateHandle>) -> Self {
        Self { content: Arc::new(RwLock::new(Content::Open(handle))), lent: Arc::default() }
    }

    fn read(&self) -> RwLockReadGuard<'_, Content> {
        self.content.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, Content> {
        self.content.write().unwrap_or_else(PoisonError::into_inner)
    }

    /// `None` once the node has closed.
    pub(crate) fn opened(&self) -> Option<Arc<StateHandle>> {
        match &*self.read() {
            Content::Open(handle) => Some(Arc::clone(handle)),
            Content::Closed(..) => None,
        }
    }

    /// For the threads of the node.
    pub(super) fn get(&self) -> Arc<StateHandle> {
        self.opened().expect("a node closes its state after its threads have ended")
    }

    pub(crate) fn records(&self) -> Arc<Records> {
        match &*self.read() {
            Content::Open(handle) => handle.reader.records(),
            Content::Closed(records, _) => Arc::clone(records),
        }
    }

    pub(crate) fn changed_keys(&self) -> ChangedKeys {
        match &*self.read() {
            Content::Open(handle) => handle.reader.changed_keys(),
            Content::Closed(_, changed) => changed.clone(),
        }
    }

    pub(crate) fn lend<T: Send + 'static>(&self, held: T) -> Lent<T> {
        let mut lent = locked(&self.lent);
        let held = Arc::new(Mutex::new(matches!(*self.read(), Content::Open(_)).then_some(held)));
        if lent.len() == lent.capacity() {
            lent.retain(|earlier| earlier.strong_count() > 0);
            let live = lent.len();
            lent.reserve(live);
        }
        lent.push(Arc::downgrade(&held) as Weak<dyn Recall>);
        Lent(held)
    }

    /// Takes back all that is lent, and returns the state machine. Running reads may still hold it.
    pub(crate) fn close(&self) -> Arc<StateHandle> {
        let handle = self.get();
        *self.write() = Content::Closed(handle.reader.records(), handle.reader.changed_keys());
        let lent = std::mem::take(&mut *locked(&self.lent));
        lent.iter().filter_map(Weak::upgrade).for_each(|held| held.recall());
        handle
    }

    /// Sets whether the current state may be read and copied.
    pub(crate) fn serve(&self, serves: Serves) {
        let state = self.get();
        state.readable.store(serves.reads, Ordering::Release);
        state.copyable.store(serves.snapshots, Ordering::Release);
    }

    /// Replaces the state machine, and returns the previous one.
    pub(super) fn replace(&self, handle: Arc<StateHandle>) -> Arc<StateHandle> {
        let before = self.get();
        *self.write() = Content::Open(handle);
        before
    }

    /// Checks that the engine still works; see [`DiskEngine::check`]. Passes the free disk space to the engine, if
    /// known.
    ///
    /// # Errors
    /// Fails if the engine has failed. The node then stops.
    pub(crate) fn check(&self, space: Option<DiskSpace>) -> Result<(), StateError> {
        let state = self.get();
        if let Some(space) = space {
            state.engine.set_space(space);
        }
        Ok(state.engine.check()?)
    }
}
