//! Gives readers access to the current state machine.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, PoisonError, RwLock};

use raftmap_replica::Serves;
use raftmap_state::{DiskEngine, DiskSpace, Reader, StateError, Usage};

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

    /// See [`DiskEngine::usage`].
    pub(crate) fn usage(&self) -> Usage {
        self.engine.usage()
    }

    /// Approximate size on disk, with the newest rows, which are only in the log so far.
    pub(crate) fn bytes(&self) -> u64 {
        self.engine.disk_bytes().max(self.engine.copy_bytes())
    }
}

/// Holds the current state machine, which a snapshot may replace. Clones share it.
#[derive(Clone)]
pub(crate) struct StateSlot(pub(super) Arc<RwLock<Arc<StateHandle>>>);

impl StateSlot {
    pub(crate) fn new(handle: Arc<StateHandle>) -> Self {
        Self(Arc::new(RwLock::new(handle)))
    }

    pub(crate) fn get(&self) -> Arc<StateHandle> {
        Arc::clone(&self.0.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Sets whether the current state may be read and copied.
    pub(crate) fn serve(&self, serves: Serves) {
        let state = self.get();
        state.readable.store(serves.reads, Ordering::Release);
        state.copyable.store(serves.snapshots, Ordering::Release);
    }

    /// Replaces the state machine, and returns the previous one.
    pub(super) fn replace(&self, handle: Arc<StateHandle>) -> Arc<StateHandle> {
        std::mem::replace(&mut self.0.write().unwrap_or_else(PoisonError::into_inner), handle)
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

    /// See [`DiskEngine::upkeep_bytes`].
    pub(crate) fn upkeep_bytes(&self) -> u64 {
        self.get().engine.upkeep_bytes()
    }
}
