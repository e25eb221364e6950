//! Transactions that take turns on the keys of the other clients, and ask the leader whether these are unwritten.
//!
//! The commits change nothing, so the other checks show that held writes are neither lost nor applied twice. This one
//! shows that no leader confirms a key that has changed. Some turns are abandoned.

use std::collections::BTreeMap;

use bytes::Bytes;
use fastrand::Rng;
use raftmap_raft::{Ctx, Entry, GroupId, LogIndex, NodeId, Payload};
use raftmap_replica::{Failure, RequestKind};
use raftmap_state::live::{Body, Command};
use raftmap_state::{
    Answer, Blocks, Condition, Expected, Get, KeyRange, LEVEL_OF_TURNS, MapName, MemoryEngine, PackedTxn,
    Record, Scope, StateMachine, Turn, TurnId, TurnStep, Unwritten,
};

use crate::events::SimEvent;
use crate::oracle::{Checked, Violation, broken};
use crate::plan::Spread;
use crate::time::Time;
use crate::world::World;

const INTERVAL: Spread = Spread(Time::ms(2), Time::ms(200));
const KEYS: [&str; 2] = ["k00", "k01"];

pub(crate) struct TurnTakers {
    rng: Rng,
    /// The requests that begin a turn, and the turns that have begun.
    beginning: BTreeMap<Ctx, Taker>,
    begun: Vec<Taker>,
    /// What each commit with a condition has asked, by its first block.
    asked: BTreeMap<Bytes, Taker>,
    machine: StateMachine<MemoryEngine>,
    /// For each of [`KEYS`], its record and the entry that has last changed it.
    keys: [(Option<Record>, LogIndex); 2],
}

#[derive(Clone, Copy)]
struct Taker {
    id: TurnId,
    server: NodeId,
    /// The index of its key; `None`: a range with all.
    key: Option<usize>,
    since: LogIndex,
}

impl Taker {
    fn scope(self) -> Scope {
        let (mut scope, map) = (Scope::default(), MapName::default());
        match self.key {
            Some(nth) => scope.add_keys(&map, &[KEYS[nth].into()]),
            None => scope.add_range(&map, &KeyRange { start: "k00".into(), end: "k02".into() }),
        }
        scope
    }
}

fn request(txn: PackedTxn) -> RequestKind {
    RequestKind::Commit(txn.into_commit(MapName::default()).expect("the keys are valid").into(), None)
}

impl TurnTakers {
    pub(crate) fn new(rng: Rng) -> Self {
        let machine = StateMachine::open(MemoryEngine::new(), GroupId::DEFAULT).expect("the engine is empty");
        let (beginning, begun, asked, keys) = Default::default();
        Self { rng, beginning, begun, asked, machine, keys }
    }

    /// The last commit of a taker. Its condition on a key that nobody writes identifies it in the log.
    fn end(&mut self, taker: Taker) -> RequestKind {
        let mut txn = PackedTxn::default();
        txn.when(&Condition { key: format!("turn{}", taker.id.0).into(), expected: Expected::Exists(false) });
        txn.when_unwritten(Unwritten { since: taker.since, scope: taker.scope() });
        txn.set_turn(Turn { id: taker.id, step: TurnStep::End });
        let request = request(txn);
        if let RequestKind::Commit(commit, _) = &request
            && let Blocks::Inline(blocks) = &commit.blocks
        {
            self.asked.insert(blocks[0].clone(), taker);
        }
        request
    }

    /// Checks the next committed entry. Returns whether its condition was confirmed, if it has one.
    pub(crate) fn commit(&mut self, entry: &Entry) -> Result<Option<bool>, Violation> {
        let result = self.machine.apply(std::slice::from_ref(entry))?.remove(0).result;
        let get = Get { keys: KEYS.map(Bytes::from).into() };
        let found = self.machine.reader().open_view()?.get(&get, u32::MAX);
        for (record, known) in
            found.map_err(|error| Violation(error.to_string()))?.records.into_iter().zip(&mut self.keys)
        {
            if record.as_ref().map(|it| it.revision) != known.0.as_ref().map(|it| it.revision) {
                *known = (record, entry.index);
            }
        }
        let Payload::Command(bytes) = &entry.payload else { return Ok(None) };
        let body = Command::decode(bytes.clone()).map_err(|error| Violation(error.to_string()))?.command.body;
        let (Body::Commit(commit), Ok(Answer::Txn(txn))) = (body, result) else { return Ok(None) };
        let Blocks::Inline(blocks) = &commit.blocks else { return Ok(None) };
        let Some(taker) = blocks.first().and_then(|block| self.asked.get(block)) else { return Ok(None) };
        let changed = taker.key.map_or(self.keys[0].1.max(self.keys[1].1), |nth| self.keys[nth].1);
        if txn.succeeded && changed > taker.since {
            let (index, since) = (entry.index, taker.since);
            return broken!(
                "entry {index} finds a key unwritten since {since}, but entry {changed} has changed it"
            );
        }
        Ok(Some(txn.succeeded))
    }
}

impl World {
    pub(crate) fn continue_turns(&mut self) -> Checked {
        let applied = |id: NodeId| {
            let view = self.servers[&id].running.as_ref()?.worker.view();
            (view.level >= LEVEL_OF_TURNS).then_some((id, view.applied))
        };
        let able: Vec<_> = self.ids().into_iter().filter_map(applied).collect();
        let Some(takers) = self.turn_takers.as_mut().filter(|_| !self.faults_ended) else { return Ok(()) };
        let (delay, server) = (INTERVAL.draw(&mut takers.rng), takers.rng.choice(&able));
        let new = server.map(|&(server, since)| {
            let key = takers.rng.choice([None, Some(0), Some(1)]).flatten();
            Taker { id: TurnId(takers.rng.u64(..)), server, key, since }
        });
        let next = match (takers.rng.u32(..40), new) {
            (0, _) => takers.begun.pop().and(None),
            (1..30, _) if !takers.begun.is_empty() => {
                let taker = takers.begun.remove(0);
                Some((taker, takers.end(taker), false))
            }
            // It has read without a turn.
            (1..20, Some(taker)) => Some((taker, takers.end(taker), false)),
            (20..26 | 30..32, Some(taker)) => {
                let mut txn = PackedTxn::default();
                txn.set_turn(Turn { id: taker.id, step: TurnStep::Begin(taker.scope()) });
                Some((taker, request(txn), true))
            }
            _ => None,
        };
        self.schedule(delay, SimEvent::Turn);
        if let Some((taker, kind, begins)) =
            next.filter(|(it, ..)| able.iter().any(|(id, _)| *id == it.server))
        {
            let ctx = self.request(taker.server, kind);
            self.turn_takers.iter_mut().for_each(|it| it.beginning.extend(begins.then_some((ctx, taker))));
        }
        Ok(())
    }

    /// Handles the response of a server, if it is for the start of a turn.
    pub(crate) fn turn_begins(&mut self, ctx: Ctx, result: &Result<Answer, Failure>) {
        if let Some(takers) = &mut self.turn_takers
            && let (Some(taker), Ok(Answer::Txn(txn))) = (takers.beginning.remove(&ctx), result)
        {
            takers.begun.push(Taker { since: txn.revision, ..taker });
            self.count_repair("turns");
        }
    }
}
