//! Starts a node: opens its data, connects to the other servers, and starts its threads.

use std::net::{SocketAddr, TcpListener as StdListener};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, OnceLock, mpsc};
use std::time::Instant;

use futures::future::BoxFuture;
use raftmap_log::{Identity, Log, RealDisk};
use raftmap_raft::{Membership, NodeId, StateId};
use raftmap_replica::{StateWorker, member_of};
use raftmap_state_disk::DiskEngine;
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, watch};
use tokio::task;

use super::copies::CopyGuard;
use super::large_writes::{COMMAND_HEAD_BYTES, PARTS_IN_FLIGHT_MAX};
use super::opened::{Opened, cluster_name};
use super::reads::Reads;
use super::requests::BLOCKING_MAX;
use super::versioned::{Feed, Versioned};
use super::waits::WAITING_MAX;
use super::watches::Watches;
use super::{
    Life, Node, NodeConfig, NodeOptions, Shared, StartFailure, Started, redis_servers, start_on_own_thread,
};
use crate::access::tls::config::Credentials;
use crate::access::tls::identity::cluster_id;
use crate::peers::{DescribeCluster, PeerLimits, Peers, PeersConfig, Security};
use crate::runtime::{
    AddressBook, ClusterClock, Driver, DriverHandles, DropProgress, Failstop, FetchWorker, FormationKeeper,
    Inbox, InboxReceiver, IntegrityScanner, LogQueues, LogThread, Meters, NodeError, Published, Runtimes,
    ScrubThread, SnapshotFetcher, StateDirs, StateKeeper, StateObserver, StateQueue, StateSource, Threading,
};

impl Node {
    /// Starts a node from its data directory: recovers its log and state machine, listens for other servers, and joins
    /// the cluster.
    ///
    /// # Errors
    /// Fails if the node cannot start. The data is unchanged then.
    pub async fn start(config: NodeConfig) -> Result<Self, StartFailure> {
        Self::start_with(config, NodeOptions::default()).await
    }

    /// Like [`Self::start`], with further options.
    ///
    /// # Errors
    /// Fails if the node cannot start. The data is unchanged then.
    pub async fn start_with(config: NodeConfig, options: NodeOptions) -> Result<Self, StartFailure> {
        Self::start_boxed(config, options).await
    }

    /// A future is compiled in each crate that awaits it, with all tasks that it starts. The box keeps them in this one.
    fn start_boxed(
        config: NodeConfig,
        options: NodeOptions,
    ) -> BoxFuture<'static, Result<Self, StartFailure>> {
        Box::pin(start_on_own_thread(None, |life| {
            Box::pin(async move {
                // If a node is running there, the lock of the log refuses this one.
                life.claim_directory(&config.data_dir).await;
                life.claim_ports(vec![config.peer_listen.port()]).await;
                Self::start_parts(config, options, life).await.map(Started::alone)
            })
        }))
    }

    /// Must run on the node's own thread.
    pub(crate) async fn start_parts(
        config: NodeConfig,
        options: NodeOptions,
        life: Arc<Life>,
    ) -> Result<Self, StartFailure> {
        let warnings = config.check().map_err(|error| StartFailure::Setting(error.to_string()))?;
        warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
        crate::memory::log_limit();
        crate::observe::metrics::describe();
        let opened = open(config.clone(), options.clone()).await?;
        let (inbox, events) = Inbox::new(config.requests_max);
        let (ready, is_ready) = watch::channel(false);
        let (leader_sender, leader) = watch::channel(None);
        let own = options.members.iter().find(|member| member.node == opened.identity.node()).cloned();
        let listed = options.etcd_trust.as_ref().map(|trust| trust.listed.clone()).unwrap_or_default();
        let watch_runtime = options.watch_runtime.clone().unwrap_or_else(Handle::current);
        let shared = connect(&config, options, &opened, inbox, is_ready, leader, life)?;
        if opened.founds_alone {
            super::lone_start::listen_for_peers(&config, &shared).await?;
        }
        let guard = CopyGuard::new(&shared, config.data_dir.clone(), opened.origin.clone(), listed);
        start_threads(&config, &shared, opened, events, Published(ready), Published(leader_sender))?;
        watch_runtime.spawn(Arc::clone(&shared.watches).run(shared.state.clone()));
        let shared = Arc::new(shared);
        task::spawn(super::versioned::run_upkeep(Arc::downgrade(&shared)));
        task::spawn(super::member_memory::publish(Arc::downgrade(&shared)));
        task::spawn(super::repairs::run(Arc::downgrade(&shared)));
        if let Some(own) = own {
            task::spawn(super::addresses::publish(Arc::downgrade(&shared), own));
        }
        shared.runtimes.peers().spawn(guard.run());
        let node = Self::of(shared);
        // In place of etcd, the port adds the members to the report.
        if !node.identity().has_etcd_trust() {
            node.describe_cluster_with(node.reporter());
        }
        Ok(node)
    }

    /// From now on, servers that want to join get the result of `describe`, which must not hold this node.
    #[doc(hidden)]
    pub fn describe_cluster_with(&self, describe: DescribeCluster) {
        self.shared.peers.describe_cluster_with(describe);
    }
}

/// Opens the log and the state machine.
async fn open(config: NodeConfig, options: NodeOptions) -> Result<Opened, StartFailure> {
    let opened = task::spawn_blocking(move || Opened::open(&config, &options)).await;
    opened.map_err(|panic| StartFailure::Setting(format!("cannot open the data: {panic}")))?
}

/// Listens for other servers and connects to them. Their messages wait in the inbox until the replica runs.
fn connect(
    config: &NodeConfig,
    options: NodeOptions,
    opened: &Opened,
    inbox: Inbox,
    ready: watch::Receiver<bool>,
    leader: watch::Receiver<Option<NodeId>>,
    life: Arc<Life>,
) -> Result<Shared, StartFailure> {
    let Opened { identity, state, worker, replica, .. } = opened;
    let (failstop, meters) = (Failstop::new(StateDirs::new(&config.data_dir)), Arc::new(Meters::new()));
    life.failstop.get_or_init(|| failstop.clone());
    let source = StateSource { slot: state.clone(), failstop: failstop.clone(), meters: Arc::clone(&meters) };
    let given_peer_address = opened.origin.address.clone();
    let (security, more_addresses) = match options.etcd_trust {
        Some(trust) => (trust.security, trust.more_peer_listen),
        None => (security(config, identity)?, Vec::new()),
    };
    let addresses = Arc::new(AddressBook::new(identity, options.members, opened.is_copy));
    let mut peers_config =
        peers_config(config, security, identity, &addresses, replica.status().raft.damaged);
    if let Some(address) = options.redis_advertise {
        peers_config.redis_address = address;
    }
    let (redis_address, etcd_url) = (peers_config.redis_address.clone(), peers_config.etcd_url.clone());
    let runtimes = Runtimes::start(Threading::for_cores(config.cores))?;
    let peer_runtime = runtimes.peers();
    let _inside = peer_runtime.enter();
    let peers =
        Peers::start(peers_config, addresses.presence(), bind(config.peer_listen)?, inbox.clone(), source);
    for address in more_addresses {
        peers.also_listen(bind(address)?);
    }
    Ok(Shared {
        identity: identity.clone(),
        cluster_name: cluster_name(config, identity),
        key_counter: super::tallies::Tally::default(),
        directory_size: super::tallies::DirectorySize::new(&config.data_dir),
        backups: watch::Sender::default(),
        addresses,
        given_peer_address,
        hides_client_address: options.hides_client_address,
        limits: config.limits,
        entry_bytes_max: config.log.entry_bytes_max.saturating_sub(COMMAND_HEAD_BYTES),
        is_index_full: false.into(),
        part_permits: Semaphore::new(PARTS_IN_FLIGHT_MAX),
        session: raftmap_client::SessionSlot::default(),
        turn_session: raftmap_client::SessionSlot::default(),
        request_session: raftmap_client::SessionSlot::default(),
        request_permits: Semaphore::new(super::changes::REQUEST_BYTES_IN_FLIGHT_MAX as usize),
        tls: config.tls.clone(),
        state: state.clone(),
        inbox,
        ready,
        leader,
        redis_address,
        etcd_url,
        term: Arc::default(),
        versioned: Versioned::new(config.etcd_history, options.keep_etcd_history),
        failstop,
        started_at: Instant::now(),
        last_at_start: replica.status().raft.last.index,
        as_copy: opened.as_copy,
        rejoining: super::rejoining::Rejoining::default(),
        stall: watch::Sender::new(None),
        refusal: watch::Sender::new(None),
        meters,
        cluster_clock: ClusterClock::new(),
        watches: Watches::new(worker.machine().reader().changed_keys()),
        reads: Arc::new(Reads::new(runtimes.peers())),
        blocking_permits: Arc::new(Semaphore::new(BLOCKING_MAX)),
        wait_permits: Semaphore::new(WAITING_MAX),
        peers: Arc::new(peers),
        runtimes,
        life,
        shut_down: AtomicBool::new(false),
        client: OnceLock::new(),
    })
}

/// The listener belongs to the current runtime.
fn bind(address: SocketAddr) -> Result<TcpListener, StartFailure> {
    let listener = StdListener::bind(address).and_then(|listener| {
        listener.set_nonblocking(true)?;
        TcpListener::from_std(listener)
    });
    listener.map_err(|source| StartFailure::Listen { address, source })
}

fn security(config: &NodeConfig, identity: &Identity) -> Result<Security, StartFailure> {
    let Some(files) = &config.tls else { return Ok(Security::insecure()) };
    let certified = Credentials::load(files)?.identity()?.cluster;
    if cluster_id(&certified) != identity.cluster() {
        return Err(StartFailure::OtherCluster { certified: certified.to_string() });
    }
    Ok(Security::tls_of_files(files, identity.node())?)
}

fn peers_config(
    config: &NodeConfig,
    security: Security,
    identity: &Identity,
    addresses: &AddressBook,
    damaged: bool,
) -> PeersConfig {
    let client_address = addresses.of(identity.node()).map(|own| own.client_address).unwrap_or_default();
    let redis_address = config
        .redis_listen
        .and_then(|listen| redis_servers::reachable_address(listen, &client_address))
        .unwrap_or_default();
    let etcd_url = config.etcd_listen.and_then(|listen| listen.reachable_url(&client_address));
    let limits = PeerLimits::default();
    // An only initial member that has lost its disk dials nobody, and listens only briefly: see `lone_start`.
    let has_one_founder = identity.founding_members().len() == 1;
    PeersConfig {
        cluster_id: identity.cluster(),
        member: member_of(identity),
        client_address,
        redis_address,
        etcd_url: etcd_url.unwrap_or_default(),
        damaged,
        members: addresses.peer_addresses(),
        security,
        limits: PeerLimits {
            snapshot_bytes_per_second: Some(config.snapshot_bytes_per_second).filter(|bytes| *bytes > 0),
            dial_delay: if has_one_founder { limits.redial_max } else { limits.dial_delay },
            ..limits
        },
    }
}

/// Starts the replica and the threads of its log and state machine.
fn start_threads(
    config: &NodeConfig,
    shared: &Shared,
    opened: Opened,
    events: InboxReceiver,
    ready: Published<bool>,
    leader: Published<Option<NodeId>>,
) -> Result<(), NodeError> {
    let Opened { log, identity, dirs, current, worker, replica, .. } = opened;
    let Shared { inbox, failstop, meters, peers, runtimes, .. } = shared;
    let formation =
        FormationKeeper { file: Arc::new(log.formation()), inbox: inbox.clone(), failstop: failstop.clone() };
    let log = start_log(config, shared, log)?;
    let state_jobs = start_state(config, shared, worker, dirs.clone(), current)?;
    let snapshots = SnapshotFetcher {
        peers: Arc::clone(peers),
        runtime: runtimes.peers(),
        dirs,
        group: config.log.group,
        options: config.engine,
        initial_members: Membership::of_voters(identity.founding_members().iter().map(|member| member.node)),
        inbox: inbox.clone(),
        failstop: failstop.clone(),
        cancel: Mutex::default(),
    };
    let own_addresses = shared
        .addresses
        .of(identity.node())
        .map(|own| format!("{},{}", own.peer_address, own.client_address));
    let handles = DriverHandles {
        tick: config.tick,
        data_dir: config.data_dir.clone(),
        log,
        state_jobs,
        state: shared.state.clone(),
        observer: Observers::of(shared),
        formation,
        peers: Arc::clone(peers),
        addresses: Arc::clone(&shared.addresses),
        snapshots,
        own_addresses: own_addresses.unwrap_or_default(),
        ready,
        leader,
        stall: shared.stall.clone(),
        refusal: shared.refusal.clone(),
        term: Arc::clone(&shared.term),
        failstop: failstop.clone(),
        meters: Arc::clone(meters),
        cluster_clock: shared.cluster_clock.clone(),
        tracer: config.tracer.clone(),
    };
    let driver = Driver::new(replica, events, handles);
    failstop.spawn_on(&runtimes.replica(), "replica", driver.run());
    Ok(())
}

/// Starts the threads that write, read and check the log.
fn start_log(config: &NodeConfig, shared: &Shared, log: Log<RealDisk>) -> Result<LogQueues, NodeError> {
    let Shared { inbox, failstop, .. } = shared;
    let (writes, write_queue) = mpsc::channel();
    let (fetches, fetch_queue) = mpsc::channel();
    let (alive, is_alive) = mpsc::channel();
    let fetch = FetchWorker {
        reader: log.reader(),
        state: shared.state.clone(),
        dirs: StateDirs::new(&config.data_dir),
        inbox: inbox.clone(),
    };
    let scrub = config.scan_every.map(|every| ScrubThread {
        scrubber: log.scrubber(),
        inbox: inbox.clone(),
        every,
        bytes_per_second: config.scan_bytes_per_second,
    });
    let log = LogThread {
        log,
        space_reserve_bytes: config.space_reserve_bytes,
        state: shared.state.clone(),
        inbox: inbox.clone(),
        meters: Arc::clone(&shared.meters),
        failstop: failstop.clone(),
    };
    failstop.spawn("log", move || log.run(&write_queue))?;
    failstop.spawn("fetch", move || fetch.run(&fetch_queue))?;
    if let Some(scrub) = scrub {
        failstop.spawn("scrub", move || scrub.run(&is_alive))?;
    }
    Ok(LogQueues { writes, fetches, _alive: alive })
}

/// Starts the thread of the state machine.
fn start_state(
    config: &NodeConfig,
    shared: &Shared,
    worker: StateWorker<DiskEngine>,
    dirs: StateDirs,
    current: StateId,
) -> Result<StateQueue, NodeError> {
    let Shared { inbox, failstop, .. } = shared;
    let keeper = StateKeeper {
        lease_gauge: metrics::gauge!("raftmap_etcd_leases"),
        drop_progress: DropProgress::default(),
        worker,
        slot: shared.state.clone(),
        dirs,
        current,
        dropped: None,
        group: config.log.group,
        options: config.engine,
        watch_bytes: config.watch_bytes,
        observer: Observers::of(shared),
        inbox: inbox.clone(),
        scanner: IntegrityScanner {
            inbox: inbox.clone(),
            failstop: failstop.clone(),
            bytes_per_second: config.scan_bytes_per_second,
            running: None,
        },
        failstop: failstop.clone(),
    };
    let (state_jobs, run) = StateQueue::new(keeper, Threading::for_cores(config.cores));
    failstop.spawn("state", run).map(|_| state_jobs)
}

/// Wakes the watchers of all maps.
struct Observers {
    watches: Arc<Watches>,
    feed: Arc<Feed>,
}

impl Observers {
    fn of(shared: &Shared) -> Arc<Self> {
        Arc::new(Self { watches: Arc::clone(&shared.watches), feed: Arc::clone(&shared.versioned.feed) })
    }
}

impl StateObserver for Observers {
    fn applied(&self) {
        self.watches.applied();
        self.feed.applied();
    }

    fn replaced(&self) {
        self.watches.replaced();
        self.feed.applied();
    }

    fn has_watchers(&self) -> bool {
        self.watches.has_watchers() || self.feed.has_watchers()
    }
}
