//! The state that all requests of a port share.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use raftmap_etcd_proto::etcdserverpb::ResponseHeader;
use raftmap_node::api::{Call, Code, Consistency, ReadOptions};
use raftmap_node::front::ClientPortConfig;
use raftmap_node::node::{EtcdListen, NodeId};
use raftmap_node::{Node, ReadAndWrite};
use raftmap_raft::LogIndex;
use raftmap_state::Records;
use raftmap_state::versioned::{Answer, Request};
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;

use crate::counts::Counts;
use crate::error::Error;
use crate::metrics::CallMeters;
use crate::quota::{Quota, adds_data};
use crate::url::Url;
use crate::users::directory::ReplicatedUsers;

/// As long as other calls wait for a leader.
const LEADER_WAIT: Duration = Duration::from_secs(2);
/// A low limit of watches does not lower that of [streams](Shared::streams) below this.
const STREAMS_MIN: usize = 4096;

/// The version of etcd whose API this port serves. Clients choose paths and features by it, and kubeadm refuses old
/// ones.
pub(crate) const ETCD_VERSION: &str = "3.7.0";

/// The minimum limit of concurrent requests on one connection. A client of etcd has one connection for everything, and
/// may open a stream for each watch.
pub(crate) const STREAMS_MAX: u32 = 8192;

/// How a server was started.
pub(crate) enum Kind {
    /// With a port for etcd's clients beside its own.
    Port {
        listen: EtcdListen,
        /// The URLs of the servers that were ever connected. They are newer than the records.
        urls: Mutex<BTreeMap<NodeId, String>>,
    },
    /// In place of etcd.
    Program(Own),
}

/// The settings of a server that runs in place of etcd.
#[derive(Clone, Debug)]
pub(crate) struct Own {
    pub(crate) name: String,
    pub(crate) client_urls: Vec<Url>,
    pub(crate) peer_urls: Vec<Url>,
    pub(crate) has_peer_tls: bool,
    pub(crate) learners_max: usize,
    /// Whether members only change while enough of them are steadily connected.
    pub(crate) checks_changes: bool,
    /// The most comparisons of a transaction, and the most operations in each branch.
    pub(crate) txn_operations_max: usize,
    pub(crate) progress_interval: Duration,
    pub(crate) quota_bytes: Option<u64>,
    /// The least time between two pings of a client.
    pub(crate) ping_gap_min: Option<Duration>,
}

pub(crate) struct Shared {
    pub(crate) node: Node,
    pub(crate) kind: Kind,
    /// `None`: users come from a file, if there are any.
    pub(crate) users: Option<Arc<ReplicatedUsers>>,
    pub(crate) quota: Option<Quota>,
    pub(crate) meters: CallMeters,
    /// Whether the cluster has had this server's current records.
    pub(crate) has_published: watch::Sender<bool>,
    /// The members that are connected, in place of etcd.
    pub(crate) connected_since: watch::Sender<BTreeMap<NodeId, Instant>>,
    /// One snapshot is sent at a time, for at most `backup_time_max`.
    pub(crate) snapshots: Arc<Semaphore>,
    /// Has a receiver for each call that waits for that permit.
    pub(crate) snapshot_waiters: watch::Sender<()>,
    pub(crate) backup_time_max: Duration,
    /// Whether this server can serve requests.
    pub(crate) ready: watch::Receiver<bool>,
    /// Whether it could at any time since the port was opened.
    pub(crate) has_been_ready: AtomicBool,
    /// Cancelled when the port is closed.
    pub(crate) stop: CancellationToken,
    /// How long a client may read nothing before others can claim what its response holds, and how long a stream waits
    /// for memory.
    pub(crate) stall_timeout: Duration,
    pub(crate) watches: Arc<Semaphore>,
    /// For the streams of watches and the waits for locks, which take three times the memory of a watch.
    pub(crate) streams: Arc<Semaphore>,
    pub(crate) counts: Arc<Counts>,
    /// The log index of the latest write through this port. A follower responds to a write before it has applied it,
    /// but etcd's clients expect to find it with a serializable read.
    last_write: AtomicU64,
}

impl Shared {
    pub(crate) fn new(
        node: Node,
        kind: Kind,
        users: Option<Arc<ReplicatedUsers>>,
        config: &ClientPortConfig,
    ) -> Self {
        let quota = if let Kind::Program(own) = &kind { own.quota_bytes.map(Quota::new) } else { None };
        Self {
            quota,
            ready: node.readiness(),
            has_been_ready: AtomicBool::new(false),
            node,
            kind,
            users,
            meters: CallMeters::new(),
            has_published: watch::Sender::new(false),
            connected_since: watch::Sender::default(),
            snapshots: Arc::new(Semaphore::new(1)),
            snapshot_waiters: watch::Sender::default(),
            backup_time_max: config.backup_time_max,
            stop: CancellationToken::new(),
            stall_timeout: config.scan_stall_timeout,
            watches: Arc::new(Semaphore::new(config.map_watches_max.min(Semaphore::MAX_PERMITS))),
            streams: Arc::new(Semaphore::new(
                (config.map_watches_max / 4).clamp(STREAMS_MIN, Semaphore::MAX_PERMITS),
            )),
            counts: Arc::default(),
            last_write: AtomicU64::new(0),
        }
    }

    /// The settings that only exist in place of etcd.
    pub(crate) fn own(&self) -> Option<&Own> {
        if let Kind::Program(own) = &self.kind { Some(own) } else { None }
    }

    /// Runs `task` until the port is closed.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        tokio::spawn(self.stop.clone().run_until_cancelled_owned(task));
    }

    /// The quota, if the data has reached it.
    pub(crate) fn reached_quota(&self) -> Option<&Quota> {
        self.quota.as_ref().filter(|quota| quota.is_reached(&self.node))
    }

    pub(crate) fn is_ready(&self) -> bool {
        *self.ready.borrow()
    }

    /// Runs until this server is ready for the first time.
    pub(crate) async fn note_first_readiness(self: Arc<Self>) {
        if self.ready.clone().wait_for(|ready| *ready).await.is_ok() {
            self.has_been_ready.store(true, Ordering::Relaxed);
        }
    }

    /// Like [`Self::is_ready`], but waits briefly if this server has just started, and may still look for the leader.
    pub(crate) async fn becomes_ready(&self) -> bool {
        if !self.is_ready() && self.node.is_starting() {
            drop(tokio::time::timeout(LEADER_WAIT, self.ready.clone().wait_for(|ready| *ready)).await);
        }
        self.is_ready()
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

    /// The version of the replicated users, if there are such.
    pub(crate) fn users_version(&self) -> Option<LogIndex> {
        self.users.as_ref().map(|_| self.node.records().version(Records::USERS))
    }

    /// `guard` is the [`Self::users_version`] from before the rights were checked.
    pub(crate) async fn write(
        &self,
        request: Request,
        guard: Option<LogIndex>,
        call: Call,
    ) -> Result<Answer, Error> {
        if let Some(quota) = self.quota.as_ref().filter(|_| adds_data(&request)) {
            quota.check(&self.node)?;
        }
        let answer = self.node.write_guarded(request, guard, call).await.inspect_err(|failure| {
            let is_refusal = matches!(failure.code, Code::Invalid | Code::TooLarge) || failure.is_outdated();
            self.meters.failed_proposals.increment(u64::from(!is_refusal));
        })?;
        self.last_write.fetch_max(answer.index.0, Ordering::Relaxed);
        Ok(answer)
    }
}
