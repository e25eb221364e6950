//! Lets the reads of one iteration of the event loop share their confirmation and their view of the state. That gives
//! 64 connections 1.4 times the rate of `GET`.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use raftmap_node::api::{Call, Failure, ReadOptions};
use raftmap_redis_data::refusal::Refusal;
use raftmap_state::locked;
use tokio::sync::oneshot;

use super::MapError;
use crate::host::{Node, StateView, now, spawn};

type Reader = oneshot::Sender<Result<StateView, Failure>>;

pub(super) fn call(timeout: Duration) -> Call {
    Call { request_id: String::new(), deadline: now() + timeout, trace: None }
}

pub(crate) struct FreshViews {
    node: Node,
    timeout: Duration,
    /// Those whose confirmation has not begun. A read must not join one that has: it could miss a write.
    waiting: Mutex<Vec<Reader>>,
}

impl FreshViews {
    pub(crate) fn new(node: &Node, timeout: Duration) -> Self {
        Self { node: node.clone(), timeout, waiting: Mutex::default() }
    }

    /// A view with all writes that were acknowledged before this call.
    pub(super) async fn open(self: &Arc<Self>) -> Result<StateView, MapError> {
        let (reader, view) = oneshot::channel();
        let is_first = {
            let mut waiting = locked(&self.waiting);
            waiting.push(reader);
            waiting.len() == 1
        };
        if is_first {
            // A task, so that the others get their view even if this client leaves.
            spawn(Arc::clone(self).open_for_all());
        }
        Ok(view.await.map_err(|_| MapError::Refused(Refusal::new("LOADING this server has stopped")))??)
    }

    async fn open_for_all(self: Arc<Self>) {
        tokio::task::yield_now().await;
        let mut readers = std::mem::take(&mut *locked(&self.waiting));
        let view = self.node.open_state(ReadOptions::default(), call(self.timeout)).await;
        // The clients may have disconnected.
        let last = readers.pop();
        for reader in readers {
            drop(reader.send(view.as_ref().map(StateView::share).map_err(Clone::clone)));
        }
        drop(last.map(|reader| reader.send(view)));
    }
}
