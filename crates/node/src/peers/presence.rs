//! What the connections and their node share about this process.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};

use raftmap_raft::NodeId;
use raftmap_replica::copies::{ProcessId, Routes};
use raftmap_state::locked;
use tokio::sync::{SetOnce, watch};

use super::wire::hello::Rival;
use crate::random::random_u64;

/// How many servers are remembered as callers.
const CALLERS_MAX: usize = 64;

/// Which process this is, where it looks for the others, and whether it takes part.
pub struct Presence {
    pub(super) process: ProcessId,
    routes: Mutex<Routes>,
    /// Until this is set, the server only exchanges hellos and questions.
    pub(super) taking_part: SetOnce<()>,
    /// What it waits for meanwhile.
    obstacle: Mutex<String>,
    /// The peer addresses of the servers that have tried to connect meanwhile.
    callers: Mutex<BTreeMap<NodeId, String>>,
    /// The first server of a formed cluster that has dialed this one.
    pub(super) expected_by: SetOnce<NodeId>,
    /// Set to the reason when a server has found that the original of this one is running.
    twin: watch::Sender<Option<String>>,
}

impl Presence {
    /// The presence of a process that has just started.
    pub fn new(routes: Routes) -> Self {
        let process = ProcessId(random_u64().unwrap_or_else(|_| fastrand::u64(..)).max(1));
        let obstacle = Mutex::new("this server is starting".to_owned());
        Self {
            process,
            obstacle,
            callers: Mutex::default(),
            routes: Mutex::new(routes),
            taking_part: SetOnce::new(),
            expected_by: SetOnce::new(),
            twin: watch::Sender::new(None),
        }
    }

    pub(crate) fn routes(&self) -> MutexGuard<'_, Routes> {
        locked(&self.routes)
    }

    /// Lets the connections carry messages.
    pub fn take_part(&self) {
        let _already = self.taking_part.set(());
    }

    /// Waits until the server takes part.
    pub(crate) async fn admitted(&self) {
        self.taking_part.wait().await;
    }

    /// Takes note of a server that has authenticated itself, unless this one takes part.
    pub(super) fn called_by(&self, id: NodeId, address: &str) {
        let mut callers = locked(&self.callers);
        if !self.taking_part.initialized() && callers.len() < CALLERS_MAX {
            callers.insert(id, address.to_owned());
        }
    }

    pub(crate) fn callers(&self) -> BTreeMap<NodeId, String> {
        locked(&self.callers).clone()
    }

    /// Waits until a server of a formed cluster with this name has dialed this one, and returns its ID.
    pub(crate) async fn expected_by(&self) -> NodeId {
        *self.expected_by.wait().await
    }

    /// Why the server does not take part yet.
    pub(crate) fn obstacle(&self) -> Option<String> {
        (!self.taking_part.initialized()).then(|| locked(&self.obstacle).clone())
    }

    pub(crate) fn set_obstacle(&self, obstacle: &str) {
        obstacle.clone_into(&mut locked(&self.obstacle));
    }

    /// Waits until a server takes this process for a twin, and returns the reason.
    pub(crate) async fn found_twin(&self) -> String {
        drop(self.twin.subscribe().wait_for(Option::is_some).await);
        self.twin.send_replace(None).unwrap_or_default()
    }

    /// Takes note of an objection to this process.
    pub(super) fn refused(&self, rival: &Rival) {
        if rival.is_proven {
            self.twin.send_replace(Some(rival.reason.clone()));
        }
    }
}
