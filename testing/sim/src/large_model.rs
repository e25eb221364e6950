//! What [large writes](crate::large_writes) must do: change all their keys at one entry or none, at most once, and
//! leave no parts behind.
//!
//! A real state machine applies the committed entries, and must agree with a plain map after each. The model takes only
//! one decision from it: whether a commit was refused.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use fastrand::Rng;
use raftmap_raft::{Ctx, Entry, GroupId, LogIndex, Payload};
use raftmap_state::{
    Answer, Blocks, Body, Command, Commit, Engine, Expected, MapName, MemoryEngine, Operation, Part, Refusal,
    Scan, SessionId, Snapshot, StageId, StateMachine, Txn,
};

use crate::oracle::{Checked, Violation, broken};

/// The first bytes of the rows of elements, and of stages.
const ELEMENTS: [u8; 2] = [15, 0x80];
const STAGES: u8 = 30;

pub(crate) fn large_map() -> MapName {
    MapName::new("large").expect("the name is valid")
}

pub(crate) struct LargeWrites {
    pub(crate) rng: Rng,
    pub(crate) session: Option<SessionId>,
    /// All writes so far. The first has the sequence 1.
    pub(crate) sent: Vec<Txn>,
    /// By sequence.
    pub(crate) unfinished: BTreeMap<u64, Unfinished>,
    pub(crate) pending: BTreeMap<Ctx, Step>,
    pub(crate) keys: BTreeMap<Bytes, (Bytes, LogIndex)>,
    /// The final results, by sequence.
    pub(crate) results: BTreeMap<u64, Result<Answer, Refusal>>,
    stages: BTreeMap<StageId, Stage>,
    engine: MemoryEngine,
    machine: StateMachine<MemoryEngine>,
}

pub(crate) struct Unfinished {
    /// Those that no server has confirmed.
    pub(crate) parts: Vec<Part>,
    pub(crate) commit: Commit,
}

#[derive(Clone, Copy)]
pub(crate) enum Step {
    OpenSession,
    Part { sequence: u64, nth: u32 },
    Commit { sequence: u64 },
}

#[derive(Default)]
struct Stage {
    parts: BTreeSet<u32>,
    /// No part is removed before this log time.
    kept_until_ms: u64,
}

impl LargeWrites {
    pub(crate) fn new(rng: Rng) -> Self {
        let engine = MemoryEngine::new();
        let machine = StateMachine::open(engine.clone(), GroupId::DEFAULT).expect("the engine is empty");
        let (sent, unfinished, pending, keys, results, stages) = Default::default();
        Self { rng, session: None, sent, unfinished, pending, keys, results, stages, engine, machine }
    }

    /// Checks the next committed entry.
    pub(crate) fn commit(&mut self, entry: &Entry) -> Checked {
        let result = self.machine.apply(std::slice::from_ref(entry))?.remove(0).result;
        let Payload::Command(bytes) = &entry.payload else { return Ok(()) };
        match Command::decode(bytes.clone()).map_err(|error| Violation(error.to_string()))?.command.body {
            Body::Part(part) => {
                let (stage, now_ms) =
                    (self.stages.entry(part.stage).or_default(), self.machine.log_time_ms());
                if stage.parts.is_empty() || now_ms < stage.kept_until_ms {
                    stage.kept_until_ms = now_ms + part.keep_ms;
                }
                stage.parts.insert(part.nth);
            }
            Body::Commit(commit) if commit.session.is_some() && !commit.is_of_maps => {
                self.check_commit(&commit, entry.index, result)?
            }
            // The only other write to this map drops it.
            Body::Write(write) if write.map == large_map() => self.keys.clear(),
            _ => return Ok(()),
        }
        let page = self.machine.reader().scan_map(&large_map(), &Scan::default())?.next_page(u64::MAX)?;
        let found: BTreeMap<_, _> =
            page.records.into_iter().map(|it| (it.key, (it.value, it.revision))).collect();
        if found != self.keys {
            return broken!(
                "large writes: entry {} leaves {found:?} instead of {:?}",
                entry.index,
                self.keys
            );
        }
        Ok(())
    }

    fn check_commit(&mut self, commit: &Commit, index: LogIndex, result: Result<Answer, Refusal>) -> Checked {
        let sequence = commit.session.expect("all commits are tagged").sequence;
        let is_right = match (&result, self.results.get(&sequence)) {
            (Err(refusal), _) if *refusal != Refusal::ConditionsFail => return Ok(()),
            (_, Some(first)) => result == *first,
            (Ok(Answer::Txn(txn)), None) => {
                txn.revision == index && txn.succeeded == self.run(sequence, index)
            }
            (Ok(_), None) => false,
            (Err(_), None) => self.may_be_incomplete(commit),
        };
        if !is_right {
            return broken!(
                "large writes: write {sequence} has the wrong result {result:?} in entry {index}"
            );
        }
        self.results.insert(sequence, result);
        Ok(())
    }

    fn may_be_incomplete(&self, commit: &Commit) -> bool {
        let Blocks::Staged { stage, parts, .. } = commit.blocks else { return false };
        let is_kept = |stage: &Stage| self.machine.log_time_ms() < stage.kept_until_ms;
        !self.stages.get(&stage).is_some_and(|stage| stage.parts.len() == parts as usize && is_kept(stage))
    }

    pub(crate) fn revision(&self, key: &Bytes) -> LogIndex {
        self.keys.get(key).map_or(LogIndex(0), |(_, revision)| *revision)
    }

    /// Returns whether the conditions hold.
    fn run(&mut self, sequence: u64, index: LogIndex) -> bool {
        let txn = &self.sent[usize::try_from(sequence - 1).expect("it is an index")];
        let holds = txn.conditions.iter().all(|it| it.expected == Expected::Revision(self.revision(&it.key)));
        for operation in txn.then.iter().filter(|_| holds) {
            match operation {
                Operation::Put(put) => self.keys.insert(put.key.clone(), (put.value.clone(), index)),
                delete => self.keys.remove(delete.key()),
            };
        }
        holds
    }

    /// What an idle cluster has yet to remove.
    pub(crate) fn garbage(&self) -> Option<String> {
        let snapshot = self.engine.snapshot();
        let stages = snapshot.keys(&[STAGES], &[STAGES + 1]).count();
        // The names of other elements are text.
        let parts = snapshot
            .keys(&ELEMENTS, &[ELEMENTS[0] + 1])
            .flatten()
            .filter(|key| key.get(9) == Some(&0))
            .count();
        (stages + parts > 0).then(|| format!("{stages} stages and {parts} parts of large writes stay"))
    }
}
