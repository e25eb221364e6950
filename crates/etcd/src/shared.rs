//! The state that all requests of a port share.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use raftmap::api::{Call, Consistency, ReadOptions};
use raftmap::front::ClientPortConfig;
use raftmap::node::{EtcdListen, NodeId};
use raftmap::state::versioned::{Answer, Request};
use raftmap::{Node, ReadAndWrite};
use raftmap_etcd_proto::etcdserverpb::ResponseHeader;
use raftmap_raft::LogIndex;
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;

use crate::counts::Counts;
use crate::error::Error;

pub(crate) struct Shared {
    pub(crate) node: Node,
    pub(crate) listen: EtcdListen,
    /// Whether this server can serve requests.
    pub(crate) ready: watch::Receiver<bool>,
    /// Cancelled when the port is closed.
    pub(crate) stop: CancellationToken,
    /// How long a client may read nothing of a long response, and how long a stream waits for memory.
    pub(crate) stall_timeout: Duration,
    pub(crate) watches: Arc<Semaphore>,
    pub(crate) counts: Arc<Counts>,
    /// The URLs of the servers that were ever connected. Clients should not forget a server that restarts.
    pub(crate) urls: Mutex<BTreeMap<NodeId, String>>,
    /// The log index of the latest write through this port. A follower responds to a write before it has applied it,
    /// but etcd's clients expect to find it with a serializable read.
    last_write: AtomicU64,
}

impl Shared {
    pub(crate) fn new(node: Node, listen: EtcdListen, config: &ClientPortConfig) -> Self {
        Self {
            ready: node.readiness(),
            node,
            listen,
            stop: CancellationToken::new(),
            stall_timeout: config.scan_stall_timeout,
            watches: Arc::new(Semaphore::new(config.map_watches_max.min(Semaphore::MAX_PERMITS))),
            counts: Arc::default(),
            urls: Mutex::default(),
            last_write: AtomicU64::new(0),
        }
    }

    pub(crate) fn is_ready(&self) -> bool {
        *self.ready.borrow()
    }

    /// The header of a response at this revision.
    pub(crate) fn header(&self, revision: i64) -> ResponseHeader {
        let identity = self.node.identity();
        ResponseHeader {
            cluster_id: u64::try_from(identity.cluster() >> 64).expect("64 bits are left"),
            member_id: identity.node().0,
            revision,
            raft_term: self.node.term(),
        }
    }

    /// The header of a response that says nothing about keys.
    pub(crate) fn current_header(&self) -> Result<ResponseHeader, Error> {
        Ok(self.header(self.node.versioned_revision()?))
    }

    /// The options of a read. A serializable one needs no leader.
    pub(crate) fn read_options(&self, is_serializable: bool) -> ReadOptions {
        if !is_serializable {
            return ReadOptions::default();
        }
        let min_revision = LogIndex(self.last_write.load(Ordering::Relaxed));
        ReadOptions { consistency: Consistency::Stale, min_revision }
    }

    pub(crate) async fn write(&self, request: Request, call: Call) -> Result<Answer, Error> {
        let answer = self.node.write_versioned(request, call).await?;
        self.last_write.fetch_max(answer.index.0, Ordering::Relaxed);
        Ok(answer)
    }
}
