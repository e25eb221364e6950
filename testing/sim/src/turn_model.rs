//! The check that no leader confirms a key as unwritten that has changed.

use std::collections::BTreeMap;

use bytes::Bytes;
use fastrand::Rng;
use raftmap_raft::{Ctx, Entry, GroupId, LogIndex, NodeId, Payload};
use raftmap_replica::RequestKind;
use raftmap_state::{
    Answer, Blocks, Body, Command, Condition, Expected, Get, KeyRange, MapName, MemoryEngine, PackedTxn,
    Record, Scope, StateMachine, Turn, TurnId, TurnStep, Unwritten,
};

use crate::oracle::{Violation, broken};

const KEYS: [&str; 2] = ["k00", "k01"];

pub(crate) struct TurnTakers {
    pub(crate) rng: Rng,
    /// The requests that begin a turn, and the turns that have begun.
    pub(crate) beginning: BTreeMap<Ctx, Taker>,
    pub(crate) begun: Vec<Taker>,
    /// What each commit with a condition has asked, by its first block.
    asked: BTreeMap<Bytes, Taker>,
    machine: StateMachine<MemoryEngine>,
    /// For each of [`KEYS`], its record and the entry that has last changed it.
    keys: [(Option<Record>, LogIndex); 2],
}

#[derive(Clone, Copy)]
pub(crate) struct Taker {
    pub(crate) id: TurnId,
    pub(crate) server: NodeId,
    /// The index of its key; `None`: a range with all.
    pub(crate) key: Option<usize>,
    pub(crate) since: LogIndex,
}

impl Taker {
    pub(crate) fn scope(self) -> Scope {
        let (mut scope, map) = (Scope::default(), MapName::default());
        match self.key {
            Some(nth) => scope.add_keys(&map, &[KEYS[nth].into()]),
            None => scope.add_range(&map, &KeyRange { start: "k00".into(), end: "k02".into() }),
        }
        scope
    }
}

pub(crate) fn request(txn: PackedTxn) -> RequestKind {
    RequestKind::Commit(txn.into_commit(MapName::default()).expect("the keys are valid").into(), None)
}

impl TurnTakers {
    pub(crate) fn new(rng: Rng) -> Self {
        let machine = StateMachine::open(MemoryEngine::new(), GroupId::DEFAULT).expect("the engine is empty");
        let (beginning, begun, asked, keys) = Default::default();
        Self { rng, beginning, begun, asked, machine, keys }
    }

    /// The last commit of a taker. Its condition on a key that nobody writes identifies it in the log.
    pub(crate) fn end(&mut self, taker: Taker) -> RequestKind {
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
        let found = self.machine.reader().get(&get, u32::MAX);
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
