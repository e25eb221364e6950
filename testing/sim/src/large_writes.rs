//! Writes that are staged in parts, as large ones are. They have few keys, and tiny blocks and parts.
//!
//! Several run at once on the same keys. Parts are sent in any order, repeatedly and to any server. Some writes are
//! abandoned or committed too early, and a server can crash before each step.

use bytes::Bytes;
use raftmap_raft::{Ctx, NodeId};
use raftmap_replica::{Failure, Reason, RequestKind};
use raftmap_state::{
    Answer, Blocks, Commit, Condition, Expected, LEVEL_OF_LARGE_WRITES, Operation, PackedTxn, PutEntry,
    Refusal, SessionId, SessionTag, StageId, Staging, Txn, Write, WriteRequest,
};

use crate::clients::RESPONSE_BYTES_MAX;
use crate::events::SimEvent;
use crate::large_model::{LargeWrites, Step, Unfinished, large_map};
use crate::oracle::{Checked, broken};
use crate::plan::{Fault, Planned, Spread};
use crate::time::Time;
use crate::world::World;

const INTERVAL: Spread = Spread(Time::ms(5), Time::ms(150));
const DOWNTIME: Spread = Spread(Time::ms(10), Time::secs(1));
const WRITERS: usize = 3;
const KEYS: u32 = 16;

fn write_of(request: WriteRequest) -> Write {
    Write { map: large_map(), request, session: None, answer_bytes_max: RESPONSE_BYTES_MAX }
}

impl LargeWrites {
    fn draw_txn(&mut self) -> Txn {
        let mut txn = Txn::default();
        for _ in 0..self.rng.u32(1..6) {
            let key = Bytes::from(format!("job:{}", self.rng.u32(..KEYS)));
            let mut value = self.sent.len().to_string().into_bytes();
            // Large enough for a value file.
            value.extend(std::iter::repeat_n(b'.', if self.rng.u32(..6) == 0 { 2_000 } else { 0 }));
            match self.rng.u32(..4) {
                0 => {
                    txn.conditions.push(Condition { expected: Expected::Revision(self.revision(&key)), key })
                }
                1 => txn.then.push(Operation::Delete(key)),
                _ => txn.then.push(Operation::Put(PutEntry { key, value: value.into(), ttl_ms: None })),
            }
        }
        txn
    }

    fn pack(&mut self, txn: &Txn) -> Commit {
        if self.rng.u32(..5) == 0 {
            return write_of(WriteRequest::Txn(txn.clone())).into();
        }
        let mut packed = PackedTxn::default();
        txn.conditions.iter().for_each(|condition| packed.when(condition));
        for operation in &txn.then {
            packed.then(operation);
            if self.rng.bool() {
                packed.end_blocks();
            }
        }
        packed.into_commit(large_map()).expect("the keys are valid")
    }

    fn begin(&mut self, session_id: SessionId) {
        let (txn, sequence) = (self.draw_txn(), self.sent.len() as u64 + 1);
        let acknowledged_below = self.unfinished.keys().next().copied().unwrap_or(sequence);
        let mut commit = Commit {
            session: Some(SessionTag { session_id, sequence, acknowledged_below }),
            ..self.pack(&txn)
        };
        let staging = Staging {
            stage: StageId(self.rng.u128(..)),
            part_bytes_max: 1_500,
            keep_ms: self.rng.u64(200..4_000),
        };
        let parts = if self.rng.u32(..3) > 0 { staging.split(&mut commit) } else { Vec::new() };
        self.sent.push(txn);
        self.unfinished.insert(sequence, Unfinished { parts, commit });
    }

    fn next_step(&mut self) -> Option<(RequestKind, Option<Step>)> {
        let Some(session) = self.session else {
            let open = RequestKind::OpenSession(SessionId::random(self.rng.u64(..)));
            return (self.rng.u32(..5) == 0).then_some((open, Some(Step::OpenSession)));
        };
        if self.unfinished.len() < WRITERS {
            self.begin(session);
        }
        let (&sequence, write) = self.rng.choice(&self.unfinished)?;
        match (self.rng.u32(..60), self.rng.choice(&write.parts)) {
            (0, _) => self.unfinished.remove(&sequence).and(None),
            (1, _) => Some((RequestKind::Write(write_of(WriteRequest::DropMap)), None)),
            (2, _) | (_, None) => Some((
                RequestKind::Commit(write.commit.clone().into(), None),
                Some(Step::Commit { sequence }),
            )),
            (_, Some(part)) => {
                Some((RequestKind::Part(part.clone().into()), Some(Step::Part { sequence, nth: part.nth })))
            }
        }
    }
}

impl World {
    pub(crate) fn continue_large_writes(&mut self) -> Checked {
        let has_level = |id: &NodeId| {
            self.servers[id]
                .running
                .as_ref()
                .is_some_and(|running| running.worker.view().level >= LEVEL_OF_LARGE_WRITES)
        };
        let able: Vec<_> = self.ids().into_iter().filter(has_level).collect();
        let Some(writes) = self.large_writes.as_mut().filter(|_| !self.faults_ended) else { return Ok(()) };
        let (delay, downtime) = (INTERVAL.draw(&mut writes.rng), DOWNTIME.draw(&mut writes.rng));
        let (server, crashes, loses_power) =
            (writes.rng.choice(able), writes.rng.u32(..100) == 0, writes.rng.bool());
        let next = server.and_then(|id| Some((id, writes.next_step()?)));
        self.schedule(delay, SimEvent::LargeWrite);
        let Some((id, (kind, step))) = next else { return Ok(()) };
        let is_crash = |planned: &Planned| {
            !planned.skipped && matches!(&planned.fault, Fault::Crash { how, .. } if !how.power)
        };
        if crashes && self.plan.faults.iter().any(is_crash) && self.budget.may_stop(id) {
            self.count("crashes between the steps of large writes");
            self.stop_server(id, loses_power, false);
            self.schedule(downtime, SimEvent::Start(id));
            return Ok(());
        }
        let ctx = self.request(id, kind);
        self.large_writes.iter_mut().for_each(|writes| writes.pending.extend(step.map(|step| (ctx, step))));
        Ok(())
    }

    /// Handles the response of a server, if it is for one of these writes.
    pub(crate) fn large_write_continues(&mut self, ctx: Ctx, result: &Result<Answer, Failure>) -> Checked {
        let Some(writes) = &mut self.large_writes else { return Ok(()) };
        let Some(step) = writes.pending.remove(&ctx) else { return Ok(()) };
        let result = match result {
            Ok(answer) => Ok(answer.clone()),
            Err(Failure { reason: Reason::Refused(refusal), .. }) => Err(*refusal),
            Err(_) => return Ok(()),
        };
        match (step, &result) {
            (Step::OpenSession, Ok(Answer::SessionOpened(opened))) => {
                writes.session = Some(opened.session_id)
            }
            (Step::Part { sequence, nth }, Ok(_)) => {
                writes
                    .unfinished
                    .entry(sequence)
                    .and_modify(|write| write.parts.retain(|part| part.nth != nth));
            }
            (Step::Commit { sequence }, Ok(_) | Err(Refusal::ConditionsFail)) => {
                let expected = writes.results.get(&sequence);
                if expected != Some(&result) {
                    return broken!(
                        "large writes: write {sequence} returns {result:?} instead of {expected:?}"
                    );
                }
                let write = writes.unfinished.remove(&sequence);
                if write.is_some_and(|write| matches!(write.commit.blocks, Blocks::Staged { .. })) {
                    self.count_repair(if result.is_ok() {
                        "large writes"
                    } else {
                        "large writes that lacked a part"
                    });
                }
            }
            (Step::Commit { sequence }, Err(refusal)) => {
                writes.unfinished.remove(&sequence);
                writes.session.take_if(|id| *refusal == Refusal::SessionUnknown { session_id: *id });
            }
            _ => {}
        }
        Ok(())
    }
}
