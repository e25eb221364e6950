//! A cluster whose network and clocks the test controls.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use raftmap_raft::{Config, Ctx, HardState, LogIndex, Membership, NodeId, Restored, Term};
use raftmap_replica::{Event, JoinState, LogSize, Now, PeerBatch, Replica, ReplicaConfig, StateView};
use raftmap_state::{LEVEL, Member};

use super::{Completion, ELECTION_TICKS, Server, TICK_MS, member};

pub(crate) struct Cluster {
    pub(crate) nodes: BTreeMap<u64, Server>,
    pub(crate) now: Now,
    /// The batches in flight, oldest first.
    pub(crate) network: VecDeque<(NodeId, NodeId, PeerBatch)>,
    /// How far the wall clocks of some servers are ahead of `now`, in milliseconds.
    pub(crate) ahead_ms: BTreeMap<u64, i64>,
    /// Pairs of servers without a connection.
    pub(crate) cut: BTreeSet<(u64, u64)>,
    /// Whether the network loses the messages with histories of terms.
    pub(crate) loses_histories: bool,
    pub(crate) ended: BTreeMap<Ctx, Completion>,
    pub(super) next_ctx: u64,
}

impl Cluster {
    pub(crate) fn new(count: u64) -> Self {
        Self::with(count, |config| config)
    }

    pub(crate) fn with(count: u64, adjust: impl Fn(ReplicaConfig) -> ReplicaConfig) -> Self {
        let voters = Membership::of_voters((1..=count).map(NodeId));
        let nodes = (1..=count).map(|id| (id, Server::new(id, &voters, &adjust))).collect();
        let now = Now { wall_ms: 1_000_000, monotonic_ms: 0 };
        let (network, cut, ended) = (VecDeque::new(), BTreeSet::new(), BTreeMap::new());
        let mut cluster = Self {
            nodes,
            now,
            ahead_ms: BTreeMap::new(),
            network,
            cut,
            loses_histories: false,
            ended,
            next_ctx: 1,
        };
        for (a, b) in (1..=count).flat_map(|a| (1..=count).map(move |b| (a, b))).filter(|(a, b)| a != b) {
            cluster.connect(a, b);
        }
        cluster
    }

    /// Starts a server that is not an initial member, and connects all others to it.
    pub(crate) fn join(&mut self, id: u64) {
        self.join_with(id, LEVEL);
    }

    /// Tells a server that another one is connected.
    pub(crate) fn connect(&mut self, id: u64, to: u64) {
        let ReplicaConfig { level, member, .. } = self.nodes[&to].config;
        self.event(id, Event::PeerConnected { member, level });
    }

    /// Creates new servers that are not connected.
    pub(crate) fn unconnected(count: u64) -> Self {
        let mut cluster = Self::with(0, |config| config);
        (1..=count).for_each(|id| cluster.start_empty(id, count, 0));
        cluster
    }

    /// Replaces a server, if it exists, by one with an empty disk. The others lose their connections to it. `count`
    /// is the number of initial members; each value of `wiped` gives another incarnation.
    pub(crate) fn start_empty(&mut self, id: u64, count: u64, wiped: u128) {
        let initial_members = (1..=count).map(NodeId);
        let join_state = match count {
            1 => JoinState::Alone,
            _ => JoinState::New { initial_members: initial_members.clone().collect() },
        };
        let member = Member { incarnation: member(id).incarnation + 100 * wiped, ..member(id) };
        let adjust = |config| ReplicaConfig { join_state: join_state.clone(), member, ..config };
        self.nodes.insert(id, Server::new(id, &Membership::of_voters(initial_members), &adjust));
        for other in self.nodes.keys().copied().filter(|other| *other != id).collect::<Vec<_>>() {
            self.event(other, Event::PeerLost(NodeId(id)));
        }
    }

    /// Connects two servers in both directions.
    pub(crate) fn connect_both_ways(&mut self, a: u64, b: u64) {
        self.connect(a, b);
        self.connect(b, a);
    }

    /// Starts a server that is not an initial member and supports this feature level, and connects all others to it.
    pub(crate) fn join_with(&mut self, id: u64, level: u8) {
        let voters = Membership::of_voters((1..id).map(NodeId));
        self.nodes.insert(
            id,
            Server::new(id, &voters, &|config| ReplicaConfig {
                level,
                level_min: self.nodes[&1].config.level_min,
                ..config
            }),
        );
        for other in 1..id {
            self.connect(other, id);
            self.connect(id, other);
        }
    }

    /// Restarts a server with its data, and without connections.
    pub(crate) fn restart_alone(&mut self, id: u64) {
        let voters = Membership::of_voters((1..=self.nodes.len() as u64).map(NodeId));
        let server = self.server(id);
        server.restart(&voters, server.config.level);
    }

    /// Shuts a server down and restarts it with a version that supports this feature level. All others connect to it.
    pub(crate) fn restart_with(&mut self, id: u64, level: u8) {
        self.nodes.get_mut(&id).unwrap().config.level = level;
        self.restart_alone(id);
        for other in self.nodes.keys().copied().filter(|other| *other != id).collect::<Vec<_>>() {
            self.event(other, Event::PeerLost(NodeId(id)));
            self.connect(other, id);
            self.connect(id, other);
        }
    }

    /// Replaces a server by one with a damaged, empty log and a state machine whose last entry is index 0 in
    /// `applied_term`.
    pub(crate) fn replace_by_damaged(&mut self, id: u64, applied_term: Term) {
        let server = self.nodes.get_mut(&id).unwrap();
        let raft = Config { election_ticks: ELECTION_TICKS, ..Config::new(NodeId(id), id + 100) };
        let memberships = vec![(LogIndex(0), Membership::of_voters([NodeId(1), NodeId(2), NodeId(3)]))];
        let hard_state = HardState { damaged: true, ..HardState::default() };
        let restored = Restored { hard_state, memberships, ..Restored::default() };
        let view = StateView { applied_term, ..server.worker.view() };
        server.replica =
            Replica::new(ReplicaConfig::new(raft, member(id)), restored, LogSize::default(), view);
    }

    /// The clocks of a server.
    pub(super) fn now_at(&self, id: u64) -> Now {
        let ahead_ms = self.ahead_ms.get(&id).copied().unwrap_or(0);
        Now { wall_ms: self.now.wall_ms.saturating_add_signed(ahead_ms), ..self.now }
    }

    pub(crate) fn event(&mut self, id: u64, event: Event) {
        let now = self.now_at(id);
        self.nodes.get_mut(&id).unwrap().replica.step(now, event);
    }

    /// Carries out all effects until there are none. No time passes.
    pub(crate) fn settle(&mut self) {
        while self.turn() {}
    }

    /// Carries out the current effects. Returns whether there were any.
    pub(crate) fn turn(&mut self) -> bool {
        let mut busy = false;
        for id in self.nodes.keys().copied().collect::<Vec<_>>() {
            busy |= self.run(id);
        }
        while let Some((from, to, mut batch)) = self.network.pop_front() {
            busy = true;
            batch.messages.retain(|it| {
                !(self.loses_histories && matches!(it, raftmap_replica::PeerMessage::History(_)))
            });
            if self.nodes.contains_key(&to.0) && !self.is_cut(from.0, to.0) {
                self.event(to.0, Event::Peer { from, batch });
            }
        }
        busy
    }

    /// Takes the batches that a server has to send now.
    pub(crate) fn sent_by(&mut self, id: u64) -> VecDeque<(NodeId, NodeId, PeerBatch)> {
        self.run(id);
        std::mem::take(&mut self.network)
    }

    /// Like [`Self::settle`], but this server does nothing and loses all messages to it.
    pub(crate) fn settle_without(&mut self, idle: u64) {
        let server = self.nodes.remove(&idle).unwrap();
        self.settle();
        self.nodes.insert(idle, server);
    }

    pub(crate) fn is_cut(&self, a: u64, b: u64) -> bool {
        self.cut.contains(&(a, b)) || self.cut.contains(&(b, a))
    }

    /// Isolates a server from all others.
    pub(crate) fn isolate(&mut self, id: u64) {
        for other in self.nodes.keys().copied().filter(|other| *other != id).collect::<Vec<_>>() {
            self.cut.insert((id, other));
        }
    }

    /// Cuts the link between two servers, and closes their connection.
    pub(crate) fn disconnect(&mut self, a: u64, b: u64) {
        self.cut.insert((a, b));
        self.event(a, Event::PeerLost(NodeId(b)));
        self.event(b, Event::PeerLost(NodeId(a)));
    }

    pub(crate) fn reconnect(&mut self, a: u64, b: u64) {
        self.cut.retain(|link| ![(a, b), (b, a)].contains(link));
        self.connect_both_ways(a, b);
    }

    /// Elects a leader of three servers. Returns it, and then the followers.
    pub(crate) fn by_role(&mut self) -> [u64; 3] {
        let leader = self.elect();
        self.pass(1_000);
        [0, 1, 2].map(|nth| (leader - 1 + nth) % 3 + 1)
    }

    pub(crate) fn server(&mut self, id: u64) -> &mut Server {
        self.nodes.get_mut(&id).unwrap()
    }

    /// Lets time pass.
    pub(crate) fn pass(&mut self, ms: u64) {
        for _ in 0..ms / TICK_MS {
            self.now.wall_ms += TICK_MS;
            self.now.monotonic_ms += TICK_MS;
            for id in self.nodes.keys().copied().collect::<Vec<_>>() {
                self.event(id, Event::Tick);
            }
            self.settle();
        }
    }

    /// Lets time pass until `done` returns true. Panics after a simulated minute.
    pub(crate) fn until(&mut self, what: &str, done: impl Fn(&Self) -> bool) {
        for _ in 0..3_000 {
            if done(self) {
                return;
            }
            self.pass(TICK_MS);
        }
        panic!("timed out after a minute, waiting for: {what}");
    }

    /// Waits until the leader of the latest term has applied its whole log, and returns its ID.
    pub(crate) fn elect(&mut self) -> u64 {
        self.until("a leader that has applied an entry of its own", |cluster| cluster.leader().is_some());
        self.leader().unwrap()
    }

    pub(crate) fn leader(&self) -> Option<u64> {
        let statuses = self.nodes.values().map(|server| server.replica.status().raft);
        let leader = statuses.filter(|raft| raft.leader == Some(raft.id)).max_by_key(|raft| raft.term)?;
        (leader.applied == leader.last.index).then_some(leader.id.0)
    }
}
