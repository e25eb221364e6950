//! What running units know about their server. It is always ready, and has no subscribers and no `maxmemory`.

use std::sync::Arc;
use std::time::Instant;

use raftmap_node::front::AcceptedConnection;
use raftmap_redis_data::limits::Limits;
use raftmap_redis_data::refusal::Refusal;

use super::memory::{HeldMemory, Pool};
use super::node::Node;
use super::time::now;
use crate::memory::Claim;
use crate::pubsub::Broker;
use crate::server::stats::Stats;

pub(crate) struct Server {
    pub(crate) acceptor: Acceptor,
    pub(crate) broker: Broker,
    pub(crate) cluster: Readiness,
    pub(crate) stats: Stats,
    pub(crate) began: Instant,
    pub(super) work_memory: Arc<Pool>,
    node: Node,
}

#[derive(Default)]
pub(crate) struct Acceptor(Arc<Pool>);

pub(crate) struct Readiness;

impl Server {
    pub(super) fn new(node: &Node) -> Self {
        Self {
            acceptor: Acceptor::default(),
            broker: Broker::new(None, Limits::default().write_bytes_max),
            cluster: Readiness,
            stats: Stats::default(),
            began: now(),
            work_memory: Arc::default(),
            node: node.clone(),
        }
    }

    pub(crate) fn claim(&self, _: Option<&AcceptedConnection>) -> Arc<Claim> {
        Claim::new(self.work_memory.share(), &self.node)
    }

    pub(crate) fn check_memory(&self) -> Result<(), Refusal> {
        Ok(())
    }
}

impl Acceptor {
    pub(crate) fn request_memory(&self) -> HeldMemory {
        self.0.share()
    }
}

impl Readiness {
    pub(crate) fn is_ready(&self) -> bool {
        true
    }
}
