//! The further connections that this server has asked its peers to open.

use std::sync::{Mutex, MutexGuard};

use raftmap_raft::NodeId;
use raftmap_state::locked;
use tokio::sync::oneshot;

use super::wire::Purpose;

type Waiting<C> = Vec<(NodeId, Purpose, oneshot::Sender<C>)>;

#[derive(Debug)]
pub(super) struct ExpectedCalls<C>(Mutex<Waiting<C>>);

impl<C> ExpectedCalls<C> {
    pub(super) fn new() -> Self {
        Self(Mutex::default())
    }

    pub(super) fn add(&self, from: NodeId, purpose: Purpose) -> oneshot::Receiver<C> {
        let (sender, receiver) = oneshot::channel();
        self.waiting().push((from, purpose, sender));
        receiver
    }

    /// Passes a connection to the task that has waited longest for it. Without one, it is closed.
    pub(super) fn arrived(&self, from: NodeId, purpose: Purpose, connection: C) {
        let mut waiting = self.waiting();
        if let Some(nth) = waiting.iter().position(|it| (it.0, it.1) == (from, purpose)) {
            let _given_up = waiting.remove(nth).2.send(connection);
        }
    }

    fn waiting(&self) -> MutexGuard<'_, Waiting<C>> {
        let mut waiting = locked(&self.0);
        waiting.retain(|(_, _, sender)| !sender.is_closed());
        waiting
    }
}
