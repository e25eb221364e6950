//! A server: a replica, its log and its state machine.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use raftmap_log::FormationRecord;
use raftmap_raft::{
    Base, Config, Ctx, Entry, GroupId, HardState, LogIndex, Membership, NodeId, Payload, Restored, StateId,
    TermRun, Write, WriteId,
};
use raftmap_replica::{
    Event, LogSize, Notice, Replica, ReplicaConfig, Serves, StateHealth, StateSize, StateView, StateWorker,
    StopKind,
};
use raftmap_state::{
    Body, Command, Engine, MemberAddress, MemoryEngine, Snapshot as _, StateMachine, WriteRequest,
};

use super::{ELECTION_TICKS, HEARTBEAT_TICKS, member};

pub(crate) struct Server {
    pub(crate) replica: Replica,
    pub(crate) config: ReplicaConfig,
    pub(super) hard_state: HardState,
    pub(crate) worker: StateWorker<MemoryEngine>,
    pub(crate) log: Vec<Entry>,
    /// Pending writes, if the disk is slow.
    pub(crate) unsynced: Vec<WriteId>,
    pub(crate) slow_disk: bool,
    /// Whether the state machine reports its results only when the test asks for that.
    pub(crate) slow_state: bool,
    /// Whether probes are never answered.
    pub(crate) hanging_reads: bool,
    pub(crate) size: StateSize,
    pub(crate) unreported: Option<Event>,
    pub(crate) writes: usize,
    pub(crate) notices: Vec<Notice>,
    pub(crate) refused: Vec<(NodeId, String)>,
    pub(crate) stopped: Option<String>,
    pub(crate) stop_kind: Option<StopKind>,
    /// The stored data directories with which the cluster formed.
    pub(crate) founders: Option<FormationRecord>,
    /// The latest known addresses of the servers.
    pub(crate) member_addresses: Vec<MemberAddress>,
    /// Whether the next write gets another result than on other servers.
    pub(crate) misapplies: bool,
    /// Whether to carry out scans. If not, they are skipped as if another one were running.
    pub(crate) scans: bool,
    pub(crate) engine: MemoryEngine,
    pub(crate) serves: Serves,
    /// The bases that its log has recorded, in order.
    pub(crate) bases: Vec<Base>,
    /// The servers from which it fetched snapshots.
    pub(crate) sources: Vec<u64>,
    pub(super) snapshots: BTreeMap<StateId, StateMachine<MemoryEngine>>,
    pub(super) events: VecDeque<Event>,
    pub(super) reads: BTreeMap<Ctx, Bytes>,
}

impl Server {
    pub(super) fn new(
        id: u64,
        voters: &Membership,
        adjust: &impl Fn(ReplicaConfig) -> ReplicaConfig,
    ) -> Self {
        let raft = Config {
            election_ticks: ELECTION_TICKS,
            heartbeat_ticks: HEARTBEAT_TICKS,
            // Without a lag, all servers know the commit index once all messages are delivered, so tests need no tick.
            max_follower_lag: 0,
            ..Config::new(NodeId(id), id)
        };
        let config = adjust(ReplicaConfig::new(raft, member(id)));
        let engine = MemoryEngine::new();
        let machine = StateMachine::open(engine.clone(), GroupId::DEFAULT).unwrap();
        let worker = StateWorker::new(machine).unwrap();
        let memberships = vec![(LogIndex(0), voters.clone())];
        let hard_state = HardState { damaged: config.join_state.is_new(), ..HardState::default() };
        let restored = Restored { hard_state, memberships, ..Restored::default() };
        let view = StateView { applied: LogIndex(0), ..worker.view() };
        Self {
            replica: Replica::new(config.clone(), restored, LogSize::default(), view),
            config,
            hard_state: HardState::default(),
            worker,
            log: Vec::new(),
            unsynced: Vec::new(),
            slow_disk: false,
            slow_state: false,
            hanging_reads: false,
            size: StateSize::default(),
            unreported: None,
            writes: 0,
            notices: Vec::new(),
            refused: Vec::new(),
            stopped: None,
            stop_kind: None,
            founders: None,
            member_addresses: Vec::new(),
            misapplies: false,
            scans: true,
            engine,
            serves: Serves::default(),
            bases: Vec::new(),
            sources: Vec::new(),
            snapshots: BTreeMap::new(),
            events: VecDeque::new(),
            reads: BTreeMap::new(),
        }
    }

    /// Restarts a server with its log alone, since its state machine had nothing on disk yet.
    pub(crate) fn restart_without_state(&mut self) {
        self.engine = MemoryEngine::new();
        let machine = StateMachine::open(self.engine.clone(), GroupId::DEFAULT).unwrap();
        self.worker = StateWorker::new(machine).unwrap();
        let founders = Membership::of_voters([1, 2, 3].map(NodeId));
        self.restart(&founders, self.config.level);
    }

    /// What [`Self::roll_back`] restores.
    pub(crate) fn disk(&self) -> (HardState, Vec<Entry>) {
        (self.hard_state, self.log.clone())
    }

    /// Restarts a server on an earlier disk, without its noticing.
    pub(crate) fn roll_back(&mut self, disk: (HardState, Vec<Entry>)) {
        (self.hard_state, self.log) = disk;
        self.restart_without_state();
    }

    /// Restarts a server with its data and a version that supports this feature level.
    pub(super) fn restart(&mut self, founders: &Membership, level: u8) {
        let changes = self.log.iter().filter_map(|entry| match &entry.payload {
            Payload::Membership(membership) => Some((entry.index, Membership::clone(membership))),
            _ => None,
        });
        let runs = self.log.iter().map(|entry| TermRun { first: entry.index, term: entry.term });
        let mut terms: Vec<_> = runs.collect();
        terms.dedup_by_key(|run| run.term);
        let view = self.worker.view();
        let restored = Restored {
            hard_state: self.hard_state,
            terms,
            last: self.log.last().map_or(LogIndex(0), |entry| entry.index),
            applied: view.applied,
            memberships: std::iter::once((LogIndex(0), founders.clone())).chain(changes).collect(),
            ..Restored::default()
        };
        for (number, _) in self.worker.machine().awaited() {
            self.worker.unsubscribe(number);
        }
        self.config.level = level;
        self.config.raft.seed |= 1 << 32;
        self.replica = Replica::new(self.config.clone(), restored, LogSize::default(), view);
        self.events.clear();
        self.unsynced.clear();
    }

    /// Lets a slow state machine finish its current entries.
    pub(crate) fn finish_apply(&mut self) {
        self.events.extend(self.unreported.take());
    }

    /// Corrupts a row of the map: changes the last byte of the key's record.
    pub(crate) fn corrupt(&mut self, key: &str) {
        let row_key = Bytes::from([&[2], key.as_bytes()].concat());
        let mut value = self.engine.snapshot().get(&row_key).unwrap().expect("the key exists").to_vec();
        *value.last_mut().unwrap() ^= 1;
        self.engine.commit(vec![(row_key, Some(value.into()))]).unwrap();
    }

    /// If `misapplies` is set, replaces the value of the next put by a wrong one.
    pub(super) fn misapply(&mut self, entries: &mut [Entry]) {
        for entry in entries.iter_mut().filter(|_| self.misapplies) {
            let Payload::Command(bytes) = &entry.payload else { continue };
            let mut command = Command::decode(bytes.clone()).unwrap().command;
            let Body::Write(raftmap_state::Write { request: WriteRequest::Put(put), .. }) = &mut command.body
            else {
                continue;
            };
            put.entries[0].value = Bytes::from(format!("wrong at {}", self.replica.status().raft.id));
            entry.payload = Payload::Command(command.encode());
            self.misapplies = false;
            return;
        }
    }

    pub(super) fn write(&mut self, write: Write) {
        self.bases.extend(write.base.as_deref().cloned());
        self.hard_state = write.hard_state.unwrap_or(self.hard_state);
        if let Some(to) = write.truncate_to {
            self.log.truncate(usize::try_from(to.0).unwrap());
        }
        self.log.extend(write.entries);
        self.writes += 1;
        if self.slow_disk {
            self.unsynced.push(write.id);
        } else {
            self.events.push_back(Event::Persisted(write.id, 0));
        }
    }
}

/// Whether a server reports that no majority has the same state.
pub(crate) fn states_differ(server: &Server) -> bool {
    server.replica.status().state == StateHealth::StatesDiffer
}
