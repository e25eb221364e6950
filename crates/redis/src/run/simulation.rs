//! Runs lanes and overlapping drafts on several servers, under faults that a seed decides.
//!
//! Transactions are delayed, reordered, repeated and lost, servers lag, and all use the same keys. Whenever a batch
//! succeeds, a model runs its commands one by one at that point of the log. The replies must be the same.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::{Duration, Instant};

use bytes::Bytes;
use fastrand::Rng;
use raftmap::state::live::{Body, Command};
use raftmap::state::validate::RequestLimits;
use raftmap::state::{
    Answer, Commit, LEVEL, MapName, MemoryEngine, SessionId, SessionLimits, SessionTag, StateMachine, WriteId,
};
use raftmap_raft::{Entry, GroupId, LogIndex, Payload, Term};

use super::chain::{Chain, Flight};
use super::execute::{Achieved, Executed, Execution, Replies};
use super::lanes::{Lanes, Queued, Worker};
use super::reservations::Earlier;
use crate::draft::{Draft, KeptRanks, KeyState, Uncommitted};
use crate::source::ViewSource;
use crate::unit::Unit;

const NOW_MS: u64 = 1_000_000;
const STEPS: usize = 600;

/// A state machine with its log.
struct Store(StateMachine<MemoryEngine>, Vec<Entry>);

impl Store {
    fn new() -> Self {
        Self(StateMachine::open(MemoryEngine::new(), GroupId::DEFAULT).unwrap(), Vec::new())
    }

    fn apply(&mut self, body: Body) -> Option<Answer> {
        let payload = Payload::Command(Command { stamped_time_ms: Some(NOW_MS), trace: None, body }.encode());
        let entry = Entry { term: Term(1), index: self.0.applied().index.next(), payload };
        self.1.push(entry.clone());
        self.0.apply(&[entry]).unwrap().remove(0).result.ok()
    }

    fn catch_up(&mut self, leader: &Self, to: LogIndex) {
        let [from, to] = [self.0.applied().index, to].map(|index| usize::try_from(index.0).unwrap());
        self.0.apply(&leader.1[from.min(to)..to]).unwrap();
    }

    fn draft(&self) -> Draft {
        let source = ViewSource::new(Box::new(self.0.reader().open_element_view().unwrap()));
        Draft::new(Arc::new(source), 0, RequestLimits::default(), NOW_MS)
    }

    /// Runs and commits one unit.
    fn run(&mut self, unit: &Arc<Unit>) -> Replies {
        let Executed { achieved: Achieved::Replies(mut replies), txn, .. } =
            execute(std::slice::from_ref(unit), self.draft(), None)
        else {
            panic!("no field expires")
        };
        if let Some(txn) = txn {
            let commit = txn.into_commit(MapName::default()).unwrap();
            assert!(self.apply(Body::Commit(commit.into())).unwrap().into_txn().succeeded);
        }
        replies.remove(0)
    }
}

fn execute(units: &[Arc<Unit>], draft: Draft, predecessors: Option<Vec<Arc<Uncommitted>>>) -> Executed {
    let execution = Execution { serving: None, earlier: Earlier::default(), is_fresh: false, predecessors };
    execution.run(units, draft, None).unwrap_or_else(|_| panic!("the units are small"))
}

fn unit(line: &str) -> Arc<Unit> {
    Arc::new(Unit::of_request(line.split(' ').map(|word| Bytes::from(word.to_owned())).collect()).unwrap())
}

fn any_command(rng: &mut Rng) -> String {
    let (key, other, member, number) = (rng.u8(..2), rng.u8(..2), rng.u8(..200), rng.u8(..50));
    let many = |each: &dyn Fn(u8) -> String| (0..140).map(each).collect::<Vec<_>>().join(" ");
    match rng.u8(..36) {
        0..=2 => format!("LPUSH list{key} {member}"),
        3 => format!("RPUSH list{key} {}", many(&|nth| nth.to_string())),
        4 | 5 => format!("RPOP list{key} {}", 1 + number),
        6 => format!("LMOVE list{key} list{other} LEFT RIGHT"),
        7..=10 => format!("ZADD scores{key} {number} m{member}"),
        11 => format!("ZADD scores{key} {}", many(&|nth| format!("{} m{nth}", nth % (number + 1)))),
        12 => format!("ZPOPMIN scores{key} 3"),
        13 => format!("ZREMRANGEBYRANK scores{key} 130 -1"),
        14 | 15 => format!("ZRANK scores{key} m{member}"),
        16 => format!("ZRANGE scores{key} {member} {} REV WITHSCORES", member + 5),
        17 => format!("HSET hash{key} {}", many(&|nth| format!("f{nth} {number}"))),
        18 | 19 => format!("HINCRBY hash{key} f{member} 1"),
        20 => format!("HDEL hash{key} f{member}"),
        21 => format!("DEL {}{key}", ["list", "scores", "hash", "text"][rng.usize(..4)]),
        22 => format!("SET text{key} {number} NX PX 5000"),
        23 => format!("SET text{key} {number}"),
        24..=26 => format!("INCR text{key}"),
        27 => format!("MGET text{key} text{other}"),
        28 => {
            format!("PEXPIREAT {}{key} {}", ["list", "text"][rng.usize(..2)], NOW_MS + 1 + u64::from(number))
        }
        29 => format!("PERSIST {}{key}", ["list", "text"][rng.usize(..2)]),
        30 => format!("PTTL {}{key}", ["list", "text"][rng.usize(..2)]),
        31 => format!("RENAME scores{key} scores{other}"),
        32 | 33 => format!("PEXPIRE {}{key} {}", ["list", "scores"][rng.usize(..2)], 1 + number),
        _ => format!("LLEN list{key}"),
    }
}

/// A batch, as the log and its server share it.
struct Batch {
    units: Vec<Arc<Unit>>,
    replies: Vec<Replies>,
    /// `Some(None)`: it has failed.
    revision: Cell<Option<Option<LogIndex>>>,
}

enum Message {
    Commit(Commit),
    Verify(Vec<(Bytes, KeyState)>),
}

struct Held {
    jobs: Vec<Queued<Arc<Unit>>>,
    batch: Rc<Batch>,
    /// The lowest sequence whose result it needs.
    needs_from: u64,
}

struct Server {
    store: Store,
    session_id: SessionId,
    sequence: u64,
    lanes: Lanes<Arc<Unit>>,
    workers: BTreeMap<Worker, Chain<Held>>,
    ranks: Arc<KeptRanks>,
}

struct World {
    rng: Rng,
    leader: Store,
    model: Store,
    servers: Vec<Server>,
    network: Vec<(Rc<Batch>, Message)>,
    /// In how many of a hundred cases a message meets a fault.
    faults: u8,
    unanswered: usize,
    /// How many batches have succeeded that had read what an uncommitted one had written.
    overlapped: usize,
}

impl Server {
    /// Starts the next batch of a worker, if it has one. Returns what is to be sent.
    fn start(&mut self, worker: Worker, jobs_max: usize) -> Option<(Rc<Batch>, Message)> {
        let needed = self.workers.values().flat_map(Chain::held).map(|held| held.needs_from).min();
        let chain = self.workers.get_mut(&worker)?;
        let mut counts = 1..;
        let fit = |_: &_| counts.next() <= Some(jobs_max);
        let mut jobs = if chain.is_empty() {
            *chain = Chain::new();
            self.lanes.next(worker, Vec::new(), fit)
        } else {
            chain.opens_at(Duration::ZERO)?;
            self.lanes.release(worker, chain.held().flat_map(|held| &held.jobs), std::iter::empty());
            let Poll::Ready(jobs) = self.lanes.poll_more(worker, Waker::noop(), fit) else { return None };
            jobs
        };
        if jobs.is_empty() {
            self.workers.remove(&worker);
            return None;
        }
        let (mut units, drafts) =
            (jobs.iter().map(|it| Arc::clone(&it.job)).collect::<Vec<_>>(), chain.drafts());
        self.sequence += 1;
        let needs_from = drafts.first().map_or(self.sequence, |draft| draft.write.sequence);
        let executed = execute(&units, self.store.draft().with_kept_ranks(&self.ranks), Some(drafts));
        let may_overlap = executed.may_overlap(0);
        if !may_overlap && !chain.is_empty() {
            chain.close();
            self.lanes.put_back(worker, jobs);
            return None;
        }
        let Achieved::Replies(replies) = executed.achieved else { panic!("no field expires") };
        self.lanes.put_back(worker, jobs.split_off(replies.len()));
        units.truncate(replies.len());
        executed.changes.as_ref().inspect(|changes| self.ranks.keep(executed.ranks, &changes.revision));
        let (session_id, sequence) = (self.session_id, self.sequence);
        let changes =
            executed.changes.filter(|_| executed.txn.as_ref().is_some_and(|txn| txn.has_operations()));
        let draft =
            changes.map(|changes| Arc::new(Uncommitted { write: WriteId { session_id, sequence }, changes }));
        let session =
            Some(SessionTag { session_id, sequence, acknowledged_below: needed.unwrap_or(sequence) });
        let message = executed.txn.map_or(Message::Verify(executed.to_verify), |txn| {
            Message::Commit(Commit { session, ..txn.into_commit(MapName::default()).unwrap() })
        });
        let batch = Rc::new(Batch { units, replies, revision: Cell::new(None) });
        let held = Held { jobs, batch: Rc::clone(&batch), needs_from };
        chain.push(Flight { draft, is_checked: true, units: 1, bytes: 0, started: Instant::now(), held });
        if !may_overlap {
            chain.close();
        }
        Some((batch, message))
    }

    /// Lands the oldest flight of a worker, if its outcome is known. Returns how many jobs that answers.
    fn land(&mut self, worker: Worker, leader: &Store) -> Option<usize> {
        let chain = self.workers.get_mut(&worker)?;
        let revision = chain.held().next()?.batch.revision.get()?;
        let (held, is_valid) = chain.land(revision.is_some());
        self.store.catch_up(leader, revision.unwrap_or_default());
        if is_valid {
            return Some(held.jobs.len());
        }
        self.lanes.put_back(worker, held.jobs);
        None
    }
}

impl World {
    fn new(seed: u64) -> Self {
        let (mut rng, mut leader, mut model) = (Rng::with_seed(seed), Store::new(), Store::new());
        leader.apply(Body::RaiseLevel(LEVEL));
        model.apply(Body::RaiseLevel(LEVEL));
        let server = |_| {
            let Some(Answer::SessionOpened(opened)) =
                leader.apply(Body::OpenSession(SessionLimits::default()))
            else {
                panic!("there is room for a session")
            };
            let mut store = Store::new();
            store.catch_up(&leader, leader.0.applied().index);
            let (lanes, workers, ranks) = (Lanes::new(), BTreeMap::new(), Arc::default());
            Server { store, session_id: opened.session_id, sequence: 0, lanes, workers, ranks }
        };
        let servers = (0..rng.usize(1..=3)).map(server).collect();
        let faults = [0, 5, 30][rng.usize(..3)];
        Self { rng, leader, model, servers, network: Vec::new(), faults, unanswered: 0, overlapped: 0 }
    }

    fn has_fault(&mut self) -> bool {
        self.rng.u8(..100) < self.faults
    }

    fn deliver(&mut self) {
        if self.network.is_empty() {
            return;
        }
        let nth = if self.has_fault() { self.rng.usize(..self.network.len()) } else { 0 };
        let (batch, message) = self.network.remove(nth);
        let revision = match &message {
            _ if self.has_fault() => None,
            Message::Commit(commit) => {
                let txn = self.leader.apply(Body::Commit(commit.clone().into())).map(Answer::into_txn);
                let revision = txn.filter(|txn| txn.succeeded).map(|txn| txn.revision);
                self.overlapped += usize::from(
                    revision.is_some() && commit.predecessors.iter().any(|it| !it.keys.is_empty()),
                );
                if self.has_fault() {
                    self.network.push((Rc::clone(&batch), Message::Commit(commit.clone())));
                }
                revision
            }
            Message::Verify(states) => {
                let is_unchanged = |(key, state): &(Bytes, KeyState)| {
                    self.leader.draft().read_state(key).unwrap().0 == *state
                };
                states.iter().all(is_unchanged).then_some(LogIndex(0))
            }
        };
        if batch.revision.get().is_none() {
            batch.revision.set(Some(revision));
            for (unit, replies) in batch.units.iter().zip(&batch.replies).filter(|_| revision.is_some()) {
                assert_eq!(
                    *replies,
                    self.model.run(unit),
                    "{:?}",
                    unit.steps().next().map(|it| (it.command.name, &it.words[0]))
                );
            }
        }
    }

    fn step(&mut self, has_clients: bool) {
        let nth = self.rng.usize(..self.servers.len());
        let server = &mut self.servers[nth];
        let worker = self.rng.choice(server.workers.keys().copied());
        match (self.rng.u8(..10), worker) {
            (0..=1, _) if has_clients => {
                let unit = unit(&any_command(&mut self.rng));
                // As a script would, many commands also use a key that joins their lanes.
                let keys = unit.lane_keys(0).chain(self.rng.bool().then_some(0)).collect();
                server.workers.extend(server.lanes.submit(keys, unit).map(|worker| (worker, Chain::new())));
                self.unanswered += 1;
            }
            (2..=4, Some(worker)) => self.network.extend(server.start(worker, self.rng.usize(1..4))),
            (5 | 6, Some(worker)) => self.unanswered -= server.land(worker, &self.leader).unwrap_or(0),
            (7, _) => server.store.catch_up(
                &self.leader,
                LogIndex(self.rng.u64(..=self.leader.0.applied().index.0 + 9))
                    .min(self.leader.0.applied().index),
            ),
            (8 | 9, _) => self.deliver(),
            _ => {}
        }
    }

    fn run(&mut self) {
        (0..STEPS).for_each(|_| self.step(true));
        self.faults = 0;
        for _ in 0..100 * STEPS {
            if self.unanswered > 0 {
                self.step(false);
            }
        }
        assert_eq!(self.unanswered, 0, "jobs are stuck");
        for read in [
            "LRANGE list# 0 -1",
            "ZRANGE scores# 0 -1 WITHSCORES",
            "HGETALL hash#",
            "GET text#",
            "PTTL text#",
            "PTTL scores#",
            "PTTL list#",
        ] {
            for read in ["0", "1"].map(|key| unit(&read.replace('#', key))) {
                assert_eq!(self.leader.run(&read), self.model.run(&read));
            }
        }
    }
}

/// `LANE_SEEDS=FIRST..END` chooses other seeds.
#[test]
fn overlapping_drafts_reply_as_if_their_commands_ran_one_by_one() {
    let seeds = std::env::var("LANE_SEEDS").unwrap_or_else(|_| "0..60".to_owned());
    let (first, end) = seeds.split_once("..").unwrap();
    let (seeds, mut overlapped) = (first.parse::<u64>().unwrap()..end.parse().unwrap(), 0);
    for seed in seeds.clone() {
        // The output of a failed test ends with its seed.
        println!("seed {seed}");
        let mut world = World::new(seed);
        world.run();
        overlapped += world.overlapped;
    }
    assert!(overlapped > seeds.count(), "only {overlapped} batches have overlapped");
}
