//! A server: the production code on a simulated disk, and the state of its threads.

use std::collections::{BTreeMap, VecDeque};
use std::path::{Path, PathBuf};
use std::time::Duration;

use fastrand::Rng;
use raftmap_log::mem_disk::Fault as DiskFault;
use raftmap_log::{
    Identity, Log, LogError, LogOptions, LogReader, MemDisk, MemDiskOptions, OpenError, ServerAddresses,
};
use raftmap_raft::{Config, Ctx, Entry, GroupId, LogIndex, LogPosition, NodeId, StateId, Write};
use raftmap_replica::copies::Standing;
use raftmap_replica::{
    CompactionConfig, Event, FoundState, JoinState, LogSize, Now, Replica, ReplicaConfig, Serves, StartError,
    StateWorker, Ticks, member_of, restore,
};
use raftmap_state::{
    Damage, Engine, Member, MemoryEngine, Reader, Row, SessionLimits, Snapshot, StateMachine,
};

use crate::copy_model::Age;
use crate::plan::{Environment, Plan, Versioned};
use crate::served::Served;
use crate::time::{START_WALL_MS, Time};
use crate::transfer::Transfer;

/// A tick of Raft.
pub(crate) const TICK: Time = Time::ms(50);
const ELECTION_TICKS: u32 = 10;
const HEARTBEAT_TICKS: u32 = 3;

/// More than the largest entry of a run.
const ENTRY_BYTES_MAX: usize = 16 << 10;
const DATA_DIR: &str = "/data";

/// A corrupted row of a state machine.
pub(crate) struct CorruptedRow {
    pub(crate) row: Row,
    /// Whether a scan has hashed the row. Then the state can be reported as wrong even after the row was overwritten.
    pub(crate) scanned: bool,
}

pub(crate) struct Server {
    pub(crate) id: NodeId,
    pub(crate) disk: MemDisk,
    /// The stores of the state machine and of received snapshots.
    pub(crate) engines: BTreeMap<StateId, MemoryEngine>,
    /// The number of starts. Events for an earlier incarnation of the process are ignored.
    pub(crate) incarnation: u64,
    pub(crate) running: Option<Box<Running>>,
    pub(crate) clock: Clock,
    /// The feature level that the server's version supports.
    pub(crate) level: u8,
    /// Whether the process is paused.
    pub(crate) paused: bool,
    /// The additional time for each disk operation.
    pub(crate) disk_delay: Time,
    pub(crate) handicaps: Vec<crate::plan::Handicap>,
    /// The events that wait for reads that hang, each with its incarnation.
    pub(crate) hanging: Vec<(Option<u64>, crate::events::SimEvent)>,
    /// Whether it has deleted its state for the space, and installed no other.
    pub(crate) has_dropped_state: bool,
    /// The highest index that any of its states has had.
    pub(crate) applied_max: LogIndex,
    /// The number of faults that currently disconnect clients.
    pub(crate) clients_cut: u32,
    /// Whether the server was removed from the cluster, and never starts again.
    pub(crate) retired: bool,
    /// Whether the server applies the next put incorrectly.
    pub(crate) misapplies: bool,
    /// The corrupted row of the state machine.
    pub(crate) corrupted_row: Option<CorruptedRow>,
    /// The last index of the latest snapshot that was installed.
    pub(crate) installed: Option<LogIndex>,
    /// The index and digest of each state since the state became wrong. If one later equals that of the other servers,
    /// the fault had no effect.
    pub(crate) doubtful_states: Vec<(LogIndex, u128)>,
    /// The number of faults that currently make the disk report that it is nearly full.
    pub(crate) disk_full: u32,
    pub(crate) had_full_disk: bool,
    /// A planned silent error of the next write to the log.
    pub(crate) silent_error: Option<DiskFault>,
    /// The disk operation that fails or has failed.
    pub(crate) error_armed: Option<u64>,
    pub(crate) served: Served,
    /// Set while its directory is a copy.
    pub(crate) copy: Option<Age>,
    versioned: Option<Versioned>,
    /// Draws the seed of the replica at each start.
    replica_seeds: Rng,
}

/// The state of a running server.
pub(crate) struct Running {
    pub(crate) member: Member,
    pub(crate) replica: Replica,
    pub(crate) log: Log<MemDisk>,
    pub(crate) reader: LogReader<MemDisk>,
    pub(crate) worker: StateWorker<MemoryEngine>,
    pub(crate) state: Reader<MemoryEngine>,
    pub(crate) serves: Serves,
    /// Whether it has started on a copy, and does not connect yet.
    pub(crate) is_held: bool,
    pub(crate) as_copy: Option<Standing>,
    /// Whether the state was wrong at any time since it was opened, so that its change log is unreliable.
    pub(crate) had_wrong_state: bool,
    /// The last leader that it has heard, and how far the latest log time that it has received from that leader, or
    /// sent since, was ahead of simulated time.
    pub(crate) known_time: Option<(raftmap_raft::Term, i64)>,
    /// The last term in which it has sent a log time as the leader.
    pub(crate) timed_term: Option<raftmap_raft::Term>,
    /// Whether the server has watchers, as last reported to its replica.
    pub(crate) is_watched: bool,
    /// Events that the server has not handled yet.
    pub(crate) inbox: Vec<Event>,
    /// Whether a wake-up is scheduled.
    pub(crate) woken: bool,
    pub(crate) ticks: Ticks,
    /// The number of the latest timer. Earlier ones are ignored.
    pub(crate) timer: u64,
    pub(crate) waiting: VecDeque<Write>,
    /// The writes that the log thread is working on.
    pub(crate) writing: Vec<Write>,
    /// The number of writes to the log, to detect that it is idle.
    pub(crate) writes: u64,
    pub(crate) applying: Vec<Entry>,
    /// The snapshot that the server is fetching.
    pub(crate) transfer: Option<Transfer>,
    /// The clients of pending requests.
    pub(crate) requests: BTreeMap<Ctx, u32>,
}

/// A clock with a rate error and a wall clock error.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    /// The rate, in millionths of real time.
    pub(crate) rate: u64,
    pub(crate) offset_ms: i64,
}

impl Clock {
    /// The time elapsed on this clock.
    pub(crate) fn local(self, now: Time) -> Time {
        Time(now.0 * self.rate / 1_000_000)
    }

    /// The real time at which `local` has elapsed on this clock.
    pub(crate) fn global(self, local: Time) -> Time {
        Time((local.0 * 1_000_000).div_ceil(self.rate))
    }

    pub(crate) fn now(self, now: Time) -> Now {
        let monotonic_ms = self.local(now).0 / 1000;
        let wall = START_WALL_MS + self.offset_ms + i64::try_from(monotonic_ms).unwrap_or(i64::MAX / 2);
        Now { wall_ms: u64::try_from(wall).unwrap_or(0), monotonic_ms }
    }
}

/// The log of a server that has started.
pub(crate) struct Started {
    /// The position before the first entry.
    pub(crate) base: LogPosition,
    pub(crate) entries: Vec<Entry>,
}

/// Why a server does not start.
#[derive(Debug)]
pub(crate) enum StartFailure {
    Disk(String),
    /// The data on the disk is invalid.
    Data(String),
}

impl Server {
    pub(crate) fn new(id: NodeId, plan: &Plan, rng: &mut Rng) -> Self {
        let environment = &plan.environment;
        let disk = MemDisk::new(MemDiskOptions { seed: rng.u64(..), ..MemDiskOptions::default() });
        init(&disk, &identity(id, plan.voters, rng), environment);
        let drift = u64::from(environment.drift_ppm);
        let clock = Clock {
            rate: 1_000_000 - drift / 2 + rng.u64(..=drift),
            offset_ms: rng.i64(-i64::from(environment.skew_ms)..=i64::from(environment.skew_ms)),
        };
        Self {
            id,
            disk,
            engines: BTreeMap::from([(StateId(0), MemoryEngine::new())]),
            incarnation: 0,
            running: None,
            clock,
            level: plan.first_level(id),
            paused: false,
            disk_delay: Time(0),
            handicaps: Vec::new(),
            hanging: Vec::new(),
            has_dropped_state: false,
            applied_max: LogIndex(0),
            clients_cut: 0,
            retired: false,
            misapplies: false,
            corrupted_row: None,
            installed: None,
            doubtful_states: Vec::new(),
            disk_full: 0,
            had_full_disk: false,
            silent_error: None,
            error_armed: None,
            served: Served::default(),
            copy: None,
            versioned: environment.versioned,
            replica_seeds: rng.fork(),
        }
    }

    /// Replaces the disk by an empty one, initialized like the first.
    pub(crate) fn wipe(&mut self, Plan { environment, voters, .. }: &Plan, rng: &mut Rng) {
        let identity = identity(self.id, *voters, rng);
        self.disk = MemDisk::new(MemDiskOptions { seed: rng.u64(..), ..MemDiskOptions::default() });
        init(&self.disk, &identity, environment);
        self.engines = BTreeMap::from([(StateId(0), MemoryEngine::new())]);
        (self.corrupted_row, self.misapplies) = (None, false);
        self.doubtful_states.clear();
        (self.served, self.copy) = (Served::default(), None);
    }

    /// Starts the server with the data on its disk.
    pub(crate) fn start(&mut self, environment: &Environment, now: Time) -> Result<Started, StartFailure> {
        self.disk = self.disk.restart();
        self.incarnation += 1;
        let options = log_options(environment);
        let (mut log, recovered) =
            Log::open(self.disk.clone(), Path::new(DATA_DIR), &options).map_err(StartFailure::of_open)?;
        let state_id = recovered.base.as_ref().map_or(StateId(0), |base| base.state);
        self.engines.retain(|state, _| *state == state_id);
        let found = self.engines.contains_key(&state_id);
        self.engines.entry(state_id).or_default();
        let mut machine = self.open_state(state_id)?;
        if !recovered.is_state_complete(machine.applied().index) {
            // An incomplete state machine is discarded.
            self.engines.insert(state_id, MemoryEngine::new());
            machine = self.open_state(state_id)?;
        }
        let found = if found { FoundState::Present(machine.applied()) } else { FoundState::Missing };
        let worker = StateWorker::new(machine).map_err(StartFailure::data)?;
        let restored = restore(&mut log, &recovered, found).map_err(StartFailure::of_start)?;
        let (base, last) = (restored.base, restored.last);
        let config = replica_config(environment, &recovered.identity, self.level, self.replica_seeds.u64(..));
        let config = ReplicaConfig {
            join_state: JoinState::of(&recovered),
            applied_before: recovered.applied,
            ..config
        };
        let mut reader = log.reader();
        let entries = read_all(&mut reader, base.index, last).map_err(StartFailure::disk)?;
        let served = recovered.applied.unwrap_or_default().max(worker.machine().applied());
        let mut running = Running {
            is_held: self.copy.is_some(),
            as_copy: None,
            member: member_of(&recovered.identity),
            replica: Replica::new(config, restored, LogSize::of(&recovered), worker.view()),
            reader,
            state: worker.machine().reader(),
            serves: Serves::default(),
            had_wrong_state: false,
            known_time: None,
            timed_term: None,
            worker,
            log,
            is_watched: false,
            inbox: Vec::new(),
            woken: false,
            ticks: Ticks::new(TICK.duration(), self.clock.local(now).duration()),
            timer: 0,
            waiting: VecDeque::new(),
            writing: Vec::new(),
            writes: 0,
            applying: Vec::new(),
            transfer: None,
            requests: BTreeMap::new(),
        };
        running.as_copy = self.copy.and(Standing::of_copy(&running.replica.status().raft, served));
        self.running = Some(Box::new(running));
        Ok(Started { base, entries })
    }

    /// Opens the state machine in the store with this ID.
    pub(crate) fn open_state(&self, state: StateId) -> Result<StateMachine<MemoryEngine>, StartFailure> {
        let engine = self.engines.get(&state);
        let engine = engine
            .ok_or_else(|| StartFailure::Data(format!("its log names state {state}, which is not there")))?;
        let mut machine = StateMachine::open(engine.clone(), GroupId::DEFAULT).map_err(StartFailure::data)?;
        // The change log is often made too small on purpose, so that lagging watchers miss changes.
        machine.keep_changes([500, 3_000, 100_000][(self.incarnation % 3) as usize]);
        self.versioned.iter().for_each(|usage| usage.configure(&mut machine));
        Ok(machine)
    }

    /// Whether the corrupted row still has its wrong value.
    pub(crate) fn has_corrupted_row(&self) -> bool {
        let Some(CorruptedRow { row: (key, value), scanned: _ }) = &self.corrupted_row else { return false };
        let found = self.engines.values().next().and_then(|engine| engine.snapshot().get(key).ok().flatten());
        found.as_ref() == Some(value)
    }

    /// Stops the server, and determines which data its stores have after the restart.
    pub(crate) fn stop(&mut self, power: bool, engine_lost: bool, rng: &mut Rng) {
        if let Some(corrupted_row) = &mut self.corrupted_row {
            corrupted_row.scanned = false;
        }
        if power {
            self.disk.cut_power();
        } else {
            self.disk.kill();
        }
        let damage = if engine_lost { Damage::Emptied } else { Damage::None };
        for engine in self.engines.values_mut() {
            *engine = engine.crash(rng.u64(..), damage);
        }
        self.running = None;
        self.paused = false;
    }

    /// Whether the log was compacted, so that it cannot restore the state machine.
    pub(crate) fn has_compacted_log(&self) -> bool {
        self.running.as_ref().is_some_and(|running| running.replica.status().raft.base.index.0 > 0)
    }

    /// The server's identity, while it is running.
    pub(crate) fn member(&self) -> Option<Member> {
        self.running.as_ref().map(|running| running.member)
    }

    pub(crate) fn is_up(&self) -> bool {
        self.running.is_some()
    }

    /// The files of the log and the hard state, with their sizes.
    pub(crate) fn log_files(&self) -> Vec<(PathBuf, u64)> {
        self.disk.files().into_iter().filter(|(path, _)| is_of_log(path)).collect()
    }
}

/// The identity of a server with a new disk.
fn identity(id: NodeId, voters: u64, rng: &mut Rng) -> Identity {
    let members = (1..=voters).map(|id| ServerAddresses {
        node: NodeId(id),
        peer_address: format!("server-{id}:7001"),
        client_address: format!("server-{id}:7000"),
    });
    Identity::new(1, id, rng.u64(1..), members.collect()).expect("these members are right")
}

fn init(disk: &MemDisk, identity: &Identity, environment: &Environment) {
    Log::init(disk, Path::new(DATA_DIR), identity, &log_options(environment)).expect("the disk is new");
}

fn is_of_log(path: &Path) -> bool {
    let name = path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
    name == "hard-state" || name.starts_with("segment-")
}

fn log_options(environment: &Environment) -> LogOptions {
    LogOptions {
        segment_bytes: environment.segment_bytes,
        entry_bytes_max: ENTRY_BYTES_MAX,
        // Every segment is verified before reuse, because the log measures its age with the real clock.
        sound_for: Duration::ZERO,
        ..LogOptions::default()
    }
}

fn replica_config(environment: &Environment, identity: &Identity, level: u8, seed: u64) -> ReplicaConfig {
    let raft = Config {
        election_ticks: ELECTION_TICKS,
        heartbeat_ticks: HEARTBEAT_TICKS,
        disk_stall_ticks: 10 * ELECTION_TICKS,
        max_append_bytes: environment.append_bytes,
        max_inflight_messages: environment.inflight,
        max_inflight_bytes: environment.window_bytes,
        max_command_bytes: ENTRY_BYTES_MAX,
        max_apply_bytes: environment.apply_bytes,
        cache_bytes: environment.cache_bytes,
        // Servers of a cluster can differ in this setting, and a server can change it with each start.
        max_follower_lag: [32, 32, 4, 0][(seed % 4) as usize],
        ..Config::new(identity.node(), seed)
    };
    let session_limits = SessionLimits {
        idle_expiry_ms: environment.session_idle_ms,
        sessions_max: environment.sessions_max,
        ..SessionLimits::default()
    };
    ReplicaConfig {
        level,
        level_min: environment.level_min(level),
        session_limits,
        joined_retry_bytes_min: [0, usize::MAX][(seed / 4 % 2) as usize],
        proposed_identity: Some(raftmap_state::ClusterIdentity {
            id: seed.into(),
            name: "simulated".to_owned(),
        }),
        // Shorter than the usual time between two uses of a shared session, and sometimes longer.
        session_in_use_ms: (environment.session_idle_ms / 20).min(1_000),
        batches_max: environment.batches,
        concurrent_requests_min: [16, 2, 3, 5][(seed / 4 % 4) as usize],
        // Clients write little, so only low limits slow them.
        apply_lag_ms: [100, 20, 2][(seed / 16 % 3) as usize],
        paced_bytes_per_second_min: [2 << 20, 50 << 10][(seed / 48 % 2) as usize],
        scan_every_ms: Some(environment.scan_ms),
        compaction: CompactionConfig {
            start_bytes: environment.log_bytes,
            tail_bytes: environment.log_bytes / 4,
            max_bytes: environment.log_max_bytes,
        },
        retention_ticks: environment.retention_ticks,
        ..ReplicaConfig::new(raft, member_of(identity))
    }
}

/// Reads all entries after `base`, up to `last`.
fn read_all(reader: &mut LogReader<MemDisk>, base: LogIndex, last: LogIndex) -> Result<Vec<Entry>, LogError> {
    let mut entries: Vec<Entry> = Vec::new();
    while let from = entries.last().map_or(base, |entry| entry.index).next()
        && from <= last
    {
        entries.extend(reader.entries(from, last, usize::MAX)?);
    }
    Ok(entries)
}

impl StartFailure {
    fn disk(error: LogError) -> Self {
        Self::Disk(error.to_string())
    }

    fn data(error: impl std::fmt::Display) -> Self {
        Self::Data(error.to_string())
    }

    fn of_open(error: OpenError) -> Self {
        match error {
            OpenError::Log(error) => Self::disk(error),
            error => Self::data(error),
        }
    }

    fn of_start(error: StartError) -> Self {
        match error {
            StartError::Log(error) => Self::disk(error),
            error => Self::data(error),
        }
    }
}
