//! Tracks the nodes of this process. A node stops when it is shut down, when it fails, or when the program drops its
//! last handle. It then closes its files and ports in the background.
//!
//! **Invariant:** at most one node of a process uses a data directory. If a program drops a node and opens the same
//! directory at once, the new node waits until the old one has closed. If the old one still runs, the new one fails.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::time::Duration;

use raftmap_state::locked;
use tokio::sync::SetOnce;
use tokio_util::sync::CancellationToken;

use crate::runtime::Failstop;

/// The nodes of this process that have claimed a data directory.
static LIVES: Mutex<Vec<Weak<Life>>> = Mutex::new(Vec::new());

/// How a node ends.
#[derive(Clone, Copy, Debug)]
pub(crate) enum End {
    /// Running requests get this long.
    Gracefully(Duration),
    Dropped,
    Failed,
}

#[derive(Default)]
pub(crate) struct Life {
    directory: OnceLock<PathBuf>,
    ports: OnceLock<Vec<u16>>,
    pub(super) failstop: OnceLock<Failstop>,
    pub(super) end: SetOnce<End>,
    pub(super) closed: CancellationToken,
}

/// The program's handles of a node share this. Dropping it stops the node.
pub(super) struct Owner(pub(super) Arc<Life>);

impl Drop for Owner {
    fn drop(&mut self) {
        self.0.end_with(End::Dropped);
    }
}

impl Life {
    /// Stops the node. Only the first call has an effect.
    pub(super) fn end_with(&self, end: End) {
        let _is_later = self.end.set(end);
    }

    /// Waits until the node begins to close.
    pub(crate) async fn ending(&self) -> End {
        *self.end.wait().await
    }

    pub(super) fn was_dropped(&self) -> bool {
        matches!(self.end.get(), Some(End::Dropped))
    }

    fn is_ending(&self) -> bool {
        self.end.initialized() || self.failstop.get().is_some_and(Failstop::has_failed)
    }

    /// Waits for a node that is closing `directory`. Returns `false` if one is running there.
    pub(crate) async fn claim_directory(self: &Arc<Self>, directory: &Path) -> bool {
        let directory = canonical(directory);
        loop {
            let other = {
                let mut lives = locked(&LIVES);
                lives.retain(|life| life.upgrade().is_some_and(|life| !life.closed.is_cancelled()));
                let mut all = lives.iter().filter_map(Weak::upgrade);
                let Some(other) = all.find(|life| life.directory.get() == Some(&directory)) else {
                    self.directory.get_or_init(|| directory);
                    lives.push(Arc::downgrade(self));
                    return true;
                };
                other
            };
            if !other.is_ending() {
                return false;
            }
            other.closed.cancelled().await;
        }
    }

    /// Waits for the nodes that are closing one of these ports.
    pub(crate) async fn claim_ports(&self, ports: Vec<u16>) {
        let has_one =
            |life: &Life| life.ports.get().is_some_and(|own| own.iter().any(|it| ports.contains(it)));
        let all: Vec<_> = locked(&LIVES).iter().filter_map(Weak::upgrade).collect();
        for other in all.iter().filter(|life| life.is_ending() && has_one(life)) {
            other.closed.cancelled().await;
        }
        self.ports.get_or_init(|| ports);
    }
}

/// Returns the same path for all spellings of a directory, whether or not it exists yet.
fn canonical(path: &Path) -> PathBuf {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let existing = path.ancestors().find_map(|above| Some((above, above.canonicalize().ok()?)));
    match existing {
        Some((above, real)) => real.join(path.strip_prefix(above).unwrap_or(&path)),
        None => path,
    }
}
