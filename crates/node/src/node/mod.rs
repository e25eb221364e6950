//! A node: one server of a cluster. `raftmap serve` runs one, and programs can embed one.

mod addresses;
mod backup;
mod backup_schedule;
mod changes;
mod check;
mod client;
mod config;
mod copies;
mod cursors;
mod describe;
mod etcd_urls;
mod interests;
mod large_keys;
mod large_writes;
mod life;
mod lone_start;
mod long_keys;
mod map_txns;
mod member_memory;
mod messages;
mod named_commits;
mod opened;
mod origin;
mod own_thread;
mod own_writes;
mod peer_report;
mod read_rows;
mod reads;
mod records;
mod redis_servers;
mod redis_settings;
mod rejoining;
mod repairs;
mod requests;
mod start;
mod state_view;
mod summary;
mod tallies;
mod turns;
mod txn_ranges;
mod versioned;
mod waits;
mod watches;
mod watching;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use raftmap_client::{Client, SessionSlot};
use raftmap_log::Identity;
use raftmap_replica::{Event, StopKind};
use raftmap_state::validate::RequestLimits;
use tokio::sync::{Semaphore, watch};

use crate::access::tls::config::TlsFiles;
use crate::api::Failure;
use crate::peers::Peers;
use crate::runtime::{AddressBook, Failstop, Inbox, Meters, Runtimes, StateSlot};

pub use self::changes::Change;
use self::life::Owner;
pub(crate) use self::life::{End, Life};
pub use self::named_commits::CommitName;
pub(crate) use self::own_thread::{Started, start_on_own_thread};
use self::reads::Reads;
use self::tallies::Backups;
pub use self::tallies::{Count, Tally};
pub use self::turns::HeldTurn;
use self::versioned::Versioned;
use self::watches::Watches;

pub use self::backup_schedule::{BackupSchedule, objection_to_forming};
pub use self::check::SettingsError;
pub use self::config::EtcdTrust;
pub use self::config::{NodeConfig, NodeOptions, StartFailure};
pub use self::etcd_urls::EtcdListen;
pub use self::messages::MessageFeed;
pub use self::origin::is_etcd_copy;
pub use self::peer_report::PeerReport;
pub use self::redis_servers::RedisServer;
pub use self::state_view::{KeyChanges, StateView};
pub use self::versioned::{VersionedView, VersionedWatch};
pub use crate::VERSION;
pub use crate::access::tls::identity::cluster_id;
pub use crate::data_dir::{InitFailure, Unfinished, discard_if_unused, init, init_joining};
pub use crate::runtime::{ClusterClock, LOST_MAJORITY, NodeError, NodeStop, StopCause};
pub use raftmap_log::{RestoredFrom, ServerAddresses};
use raftmap_raft::LogIndex;
pub use raftmap_raft::NodeId;
pub use raftmap_replica::CompactionConfig;

/// A running node. Clones are handles of the same node. It stops with [`Node::shut_down`], or by itself if its disk
/// fails or an invariant is violated: [`Node::failed`]. Dropping the last handle stops it, too.
///
/// It has threads of its own, so it can be used from any runtime.
#[derive(Clone)]
pub struct Node {
    shared: Arc<Shared>,
    /// Only in the handles of the program. Those of the node's own tasks do not keep it running.
    owner: Option<Arc<Owner>>,
}

struct Shared {
    identity: Identity,
    /// For people: see `SummaryResponse.cluster`.
    cluster_name: String,
    key_counter: Tally<tallies::Keys>,
    directory_size: tallies::DirectorySize,
    backups: watch::Sender<Backups>,
    addresses: Arc<AddressBook>,
    /// This server's peer address, if its operator has given it.
    given_peer_address: Option<String>,
    hides_client_address: bool,
    limits: RequestLimits,
    /// Larger writes are staged.
    entry_bytes_max: usize,
    part_permits: Semaphore,
    /// As of the last check, for the status.
    is_index_full: AtomicBool,
    /// For the writes that the node retries by itself.
    session: SessionSlot<Failure>,
    /// For the commits of turns. The writes that a turn holds back can fill the other session.
    turn_session: SessionSlot<Failure>,
    /// For the plain requests of the Redis port, so that they and its named commits do not wait for each other.
    request_session: SessionSlot<Failure>,
    /// One for each byte of these requests that may be in flight.
    request_permits: Semaphore,
    tls: Option<TlsFiles>,
    state: StateSlot,
    inbox: Inbox,
    ready: watch::Receiver<bool>,
    leader: watch::Receiver<Option<NodeId>>,
    /// The address of the Redis port; empty if other machines cannot connect to it.
    redis_address: String,
    /// The same for the URL of the etcd port.
    etcd_url: String,
    term: Arc<AtomicU64>,
    versioned: Versioned,
    failstop: Failstop,
    started_at: Instant,
    /// The end of the log at that time.
    last_at_start: LogIndex,
    /// How far the data reached at that time, if the directory was a copy.
    as_copy: Option<raftmap_replica::copies::Standing>,
    rejoining: rejoining::Rejoining,
    stall: watch::Sender<Option<raftmap_replica::Stall>>,
    refusal: watch::Sender<Option<raftmap_replica::Unready>>,
    meters: Arc<Meters>,
    cluster_clock: ClusterClock,
    watches: Arc<Watches>,
    reads: Arc<Reads>,
    blocking_permits: Arc<Semaphore>,
    /// Limits the number of waiting transactions.
    wait_permits: Semaphore,
    peers: Arc<Peers>,
    /// Must be dropped after [`Self::peers`].
    runtimes: Runtimes,
    life: Arc<Life>,
    /// Set at shutdown.
    shut_down: AtomicBool,
    client: OnceLock<Client>,
}

impl Drop for Shared {
    /// For a start that has failed halfway. The threads end after the replica.
    fn drop(&mut self) {
        self.watches.end();
        self.inbox.stop();
    }
}

impl Node {
    fn of(shared: Arc<Shared>) -> Self {
        Self { shared, owner: None }
    }

    /// Stops the node, because its cluster would refuse it.
    pub(crate) fn expel(&self, reason: String) {
        self.shared.failstop.stop(NodeStop::of_replica(
            StopKind::Refused,
            reason,
            self.identity().node(),
            "",
        ));
    }

    /// The identity of this server.
    pub fn identity(&self) -> &Identity {
        &self.shared.identity
    }

    /// The cluster time, by which keys expire.
    pub fn cluster_clock(&self) -> ClusterClock {
        self.shared.cluster_clock.clone()
    }

    /// The latest Raft term that this server has seen.
    pub fn term(&self) -> u64 {
        self.shared.term.load(Ordering::Relaxed)
    }

    /// The approximate size of all maps on this server's disk, without the log.
    pub fn state_bytes(&self) -> u64 {
        self.state().map_or(0, |state| state.bytes())
    }

    /// Waits until the node stops because of an error, and returns it. After a shutdown, it waits for ever: see
    /// [`Self::closed`].
    pub async fn failed(&self) -> NodeError {
        self.stopped().await.error
    }

    /// Like [`Self::failed`], and also tells a removal from the cluster from a failure.
    pub async fn stopped(&self) -> NodeStop {
        let stop = self.shared.failstop.stopped().await;
        // A failed disk may never let it close.
        if self.owner.is_some() && stop.cause != StopCause::Failed {
            self.closed().await;
        }
        stop
    }

    /// Waits until the node has stopped for any reason, and has closed its files and ports.
    pub async fn closed(&self) {
        self.shared.life.closed.cancelled().await;
    }

    /// Transfers leadership, if this server is the leader: to `to`, or else to the connected server with the most
    /// complete log. New requests wait for the next leader. Returns when the transfer is done or has failed;
    /// [`crate::api::ReadAndWrite::status`] shows which.
    pub async fn hand_over(&self, to: Option<NodeId>) {
        self.transfer_leadership(to, |_| true).await;
    }

    /// Like [`Self::hand_over`], but returns early if the successor is not worth waiting for.
    async fn transfer_leadership(&self, to: Option<NodeId>, waits_for: impl Fn(NodeId) -> bool) {
        self.shared.inbox.event(Event::TransferLeadership { to });
        let in_progress = async || {
            let status = self.replica_status().await;
            status.is_ok_and(|status| status.raft.transfer_target.is_some_and(&waits_for))
        };
        while in_progress().await {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Whether a graceful shutdown has begun to refuse requests. That is so before the node stops being ready.
    #[doc(hidden)]
    pub fn is_shut_down(&self) -> bool {
        self.shared.shut_down.load(Ordering::Relaxed)
    }

    /// Makes this server lag, for tests: it still logs and acknowledges new entries, but applies none of them until the
    /// result is dropped. A shutdown waits for that, too.
    #[doc(hidden)]
    #[must_use]
    pub fn hold_applying(&self) -> impl Send + use<> {
        self.shared.inbox.hold_applying()
    }

    /// Shuts the node down gracefully: it transfers leadership if possible, refuses new requests, and gives running
    /// ones `timeout` to finish. When this returns, its files and ports are closed, even if handles, clients or scans
    /// still exist. A read that was started and is no longer polled delays it by up to 5 s, and then keeps the files open
    /// until it is dropped. The shutdown continues if this future is dropped.
    pub async fn shut_down(&self, timeout: Duration) {
        self.shared.life.end_with(End::Gracefully(timeout));
        self.closed().await;
    }
}

/// Interval of checks whether an operation has finished.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
