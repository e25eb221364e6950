//! What the connections and their node share about this process.

use std::sync::{Mutex, MutexGuard, PoisonError};

use raftmap_replica::copies::{ProcessId, Routes};
use tokio::sync::SetOnce;

use crate::random::random_u64;

/// Which process this is, where it looks for the others, and whether it takes part.
pub(crate) struct Presence {
    pub(super) process: ProcessId,
    routes: Mutex<Routes>,
    /// Until this is set, the server only exchanges hellos and questions.
    pub(super) taking_part: SetOnce<()>,
    /// What it waits for meanwhile.
    obstacle: Mutex<String>,
    /// Set to the reason when a server has found that the original of this one is running.
    pub(super) twin: SetOnce<String>,
}

impl Presence {
    pub(crate) fn new(routes: Routes) -> Self {
        let process = ProcessId(random_u64().unwrap_or_else(|_| fastrand::u64(..)).max(1));
        let obstacle = Mutex::new("this server is starting".to_owned());
        Self {
            process,
            obstacle,
            routes: Mutex::new(routes),
            taking_part: SetOnce::new(),
            twin: SetOnce::new(),
        }
    }

    pub(crate) fn routes(&self) -> MutexGuard<'_, Routes> {
        self.routes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Lets the connections carry messages.
    pub(crate) fn take_part(&self) {
        let _already = self.taking_part.set(());
    }

    /// Waits until the server takes part.
    pub(crate) async fn admitted(&self) {
        self.taking_part.wait().await;
    }

    /// Why the server does not take part yet.
    pub(crate) fn obstacle(&self) -> Option<String> {
        (!self.taking_part.initialized())
            .then(|| self.obstacle.lock().unwrap_or_else(PoisonError::into_inner).clone())
    }

    pub(crate) fn set_obstacle(&self, obstacle: &str) {
        obstacle.clone_into(&mut self.obstacle.lock().unwrap_or_else(PoisonError::into_inner));
    }

    /// Waits until this process turns out to be a twin, and returns the reason.
    pub(crate) async fn found_twin(&self) -> &str {
        self.twin.wait().await
    }
}
