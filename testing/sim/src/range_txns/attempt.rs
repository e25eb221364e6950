//! One attempt of a transaction: the requests that its client and the receiving server make, in their order.

use fastrand::Rng;
use raftmap_raft::LogIndex;
use raftmap_replica::RequestKind;
use raftmap_state::{
    Claim, Commit, Engine, PackedTxn, Part, Reader, SessionTag, StageId, Staging, StateError, Turn, TurnId,
    TurnStep,
};

use super::model::answer_bytes_max;
use super::program::{Program, Reads, maps, summarize};
use crate::time::Time;
use crate::turn_model::request;

/// The next request of an attempt.
#[derive(Clone, Debug)]
pub(crate) enum Step {
    BeginTurn,
    /// Looks for keys that have got an earlier expiry time while the turn waited.
    CheckTurn,
    /// Ends a turn that does not keep such a key.
    GiveTurnBack,
    Read,
    Stage(Vec<Part>, Box<Commit>),
    Compare(Box<Commit>),
    Commit(Box<Commit>),
}

pub(crate) struct OwnTurn {
    id: TurnId,
    claim: Claim,
    is_repeated: bool,
    pub(crate) asked_at: Time,
    pub(crate) began: LogIndex,
}

pub(crate) struct Attempt {
    pub(crate) number: u32,
    pub(crate) program: Program,
    pub(crate) reads: Reads,
    pub(crate) turn: Option<OwnTurn>,
    pub(crate) step: Step,
    /// How often its commit was sent again, with the same session tag.
    pub(crate) retries: u32,
}

impl Attempt {
    pub(crate) fn new(number: u32, program: Program) -> Self {
        Self { number, program, reads: Reads::default(), turn: None, step: Step::Read, retries: 0 }
    }

    pub(crate) fn take_turn(
        &mut self,
        id: TurnId,
        state: &Reader<impl Engine>,
        now: Time,
    ) -> Result<(), StateError> {
        let mut claim = self.program.claim();
        self.program.expiry_times(state)?.iter().for_each(|(map, time_ms)| claim.add_expiry(map, *time_ms));
        self.turn = Some(OwnTurn { id, claim, is_repeated: false, asked_at: now, began: LogIndex(0) });
        self.step = Step::BeginTurn;
        Ok(())
    }

    fn step_turn(&self, step: impl FnOnce(&OwnTurn) -> TurnStep) -> Option<RequestKind> {
        let (turn, mut txn) = (self.turn.as_ref()?, PackedTxn::default());
        txn.set_turn(Turn { id: turn.id, step: step(turn) });
        Some(request(txn))
    }

    pub(crate) fn end_of_turn(&self) -> Option<RequestKind> {
        self.step_turn(|_| TurnStep::End)
    }

    pub(crate) fn request(&self) -> RequestKind {
        let stale = |min_revision| Some(RequestKind::Read { linearizable: false, min_revision });
        let request = match &self.step {
            Step::BeginTurn => self.step_turn(|turn| TurnStep::Begin(turn.claim.clone())),
            Step::CheckTurn => self.turn.as_ref().and_then(|turn| stale(turn.began)),
            Step::GiveTurnBack => self.end_of_turn(),
            Step::Read => Some(RequestKind::Read { linearizable: true, min_revision: LogIndex(0) }),
            Step::Stage(parts, _) => parts.last().map(|part| RequestKind::Part(part.clone().into())),
            Step::Compare(_) => self.reads.ranges.iter().map(|it| it.revision).max().and_then(stale),
            Step::Commit(commit) => Some(RequestKind::Commit(commit.clone(), None)),
        };
        request.expect("each step has what it needs")
    }

    /// Continues after a write that is not its commit.
    pub(crate) fn written(&mut self, revision: Option<LogIndex>) {
        match (&mut self.step, self.turn.as_mut().zip(revision)) {
            (Step::BeginTurn, Some((turn, revision))) => {
                (turn.began, self.step) = (revision, Step::CheckTurn)
            }
            (Step::GiveTurnBack, _) => self.step = Step::BeginTurn,
            (Step::Stage(parts, _), _) if parts.len() > 1 => drop(parts.pop()),
            (Step::Stage(_, commit), _) => self.step = Step::Compare(commit.clone()),
            (step, _) => unreachable!("{step:?} has no such response"),
        }
    }

    /// Continues once a server may read its state. `tag` is for the commit.
    pub(crate) fn read(
        &mut self,
        state: &Reader<impl Engine>,
        tag: Option<SessionTag>,
        rng: &mut Rng,
    ) -> Result<(), StateError> {
        self.step = match (&self.step, &mut self.turn) {
            (Step::CheckTurn, Some(turn)) => {
                let is_repeated = std::mem::replace(&mut turn.is_repeated, true);
                let has_grown = turn.claim.add_unkept(self.program.expiry_times(state)?, is_repeated);
                if has_grown { Step::GiveTurnBack } else { Step::Read }
            }
            (Step::Read, _) => {
                self.reads.add(state, &self.program.reads[self.reads.found.len()])?;
                if self.reads.found.len() < self.program.reads.len() {
                    Step::Read
                } else {
                    self.pack(tag, rng)
                }
            }
            (Step::Compare(commit), _) => {
                let (mut commit, conditions) = (commit.clone(), &self.reads.ranges);
                let (summaries, revision) =
                    summarize(state, conditions.iter().map(|it| it.of.clone()).collect())?;
                commit.depend_on(conditions, &summaries, revision);
                Step::Commit(commit)
            }
            (step, _) => unreachable!("{step:?} is no read"),
        };
        Ok(())
    }

    /// A few commits are staged, as large ones are.
    fn pack(&self, tag: Option<SessionTag>, rng: &mut Rng) -> Step {
        let mut commit =
            Commit::of_maps(&self.program.parts(&self.reads), tag, answer_bytes_max(self.number));
        commit.turn = self.turn.as_ref().map(|turn| Turn { id: turn.id, step: TurnStep::End });
        if rng.u8(..12) > 0 {
            return Step::Compare(commit.into());
        }
        let parts =
            Staging { stage: StageId(rng.u128(..)), part_bytes_max: 80, keep_ms: 3_000 }.split(&mut commit);
        commit.staged_maps = Some(maps().into());
        Step::Stage(parts, commit.into())
    }
}
