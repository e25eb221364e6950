//! What an operator does with etcd's calls, at any server: changes of users, and of members.
//!
//! One user's right is granted and revoked in turn. A server allows its writes by the records that it has applied, which
//! may be old; yet no write may succeed after a revocation. And no learner that waits may vote before its promotion.

use bytes::Bytes;
use raftmap_raft::{Ctx, NodeId};
use raftmap_replica::{Failure, MemberCall, Reason, RequestKind};
use raftmap_state::{
    Answer, LEVEL_OF_RECORDS, MapName, Operation, PutEntry, Records, RecordsChange, Refusal, Txn, Write,
    WriteRequest,
};

use crate::clients::RESPONSE_BYTES_MAX;
use crate::etcd_model::{GRANTED, Pending};
use crate::events::SimEvent;
use crate::oracle::{Checked, broken};
use crate::plan::Spread;
use crate::time::Time;
use crate::world::World;

const INTERVAL: Spread = Spread(Time::ms(1), Time::ms(400));

fn write(map: MapName, txn: Txn) -> Write {
    Write { map, request: WriteRequest::Txn(txn), session: None, answer_bytes_max: RESPONSE_BYTES_MAX }
}

fn set_record(key: impl Into<Bytes>, value: &'static [u8]) -> RequestKind {
    let mut change = RecordsChange::default();
    change.set(key, value);
    RequestKind::Write(write(MapName::records(), change.0))
}

impl World {
    /// A running server that has the level for these calls, if the run has them.
    fn server_for_etcd(&mut self) -> Option<NodeId> {
        let has_level = |id: &NodeId| {
            self.servers[id]
                .running
                .as_ref()
                .is_some_and(|running| running.worker.view().level >= LEVEL_OF_RECORDS)
        };
        let able: Vec<_> = self.ids().into_iter().filter(has_level).collect();
        self.etcd_calls.as_mut()?.rng.choice(able)
    }

    /// Makes the next call.
    pub(crate) fn call_as_etcd(&mut self) -> Checked {
        let Some(calls) = &mut self.etcd_calls else { return Ok(()) };
        let (delay, choice) = (INTERVAL.draw(&mut calls.rng), calls.rng.u32(..20));
        self.schedule(delay, SimEvent::EtcdCall);
        let Some(id) = self.server_for_etcd() else { return Ok(()) };
        let Some(running) = &self.servers[&id].running else { return Ok(()) };
        let records = running.worker.machine().reader().records();
        let has_right = records.get(Records::USERS).is_some_and(|value| value == GRANTED);
        let learners = running.replica.status().membership.learners;
        let learner = running.worker.view().waiting_learners.into_iter().find(|id| learners.contains(id));
        match learner {
            Some(learner) if choice == 0 || self.faults_ended => {
                self.etcd_calls.iter_mut().for_each(|calls| _ = calls.waiting.remove(&learner));
                self.count_repair("promotions asked for");
                self.request(id, RequestKind::Members(MemberCall::Promote(learner)));
            }
            _ if self.faults_ended => {}
            _ if choice < 5 || !has_right => {
                _ = self.request(id, set_record(Records::USERS, if has_right { b"revoked" } else { GRANTED }))
            }
            _ => {
                let put = Operation::Put(PutEntry {
                    key: Bytes::from_static(b"owned"),
                    value: Bytes::new(),
                    ttl_ms: None,
                });
                let write = write(
                    MapName::new("of-user").expect("a valid name"),
                    Txn { then: vec![put], ..Txn::default() },
                );
                let guard = records.version(Records::USERS);
                let kind = match choice {
                    ..10 => RequestKind::GuardedAwait { write, wait_ms: 1_000, guard },
                    _ => RequestKind::Guarded(write, guard),
                };
                self.await_response(id, kind, Pending::WriteOfUser);
            }
        }
        Ok(())
    }

    fn await_response(&mut self, id: NodeId, kind: RequestKind, pending: Pending) {
        let ctx = self.request(id, kind);
        self.etcd_calls.as_mut().expect("the run has these calls").pending.insert(ctx, pending);
    }

    /// Requests a change of members as etcd's tools do, if the run has such calls. Otherwise `leader` gets it.
    pub(crate) fn request_change(&mut self, leader: NodeId, change: MemberCall) {
        let server = self.server_for_etcd();
        if let (MemberCall::Add(address), Some(calls)) = (&change, &mut self.etcd_calls) {
            if let Some(id) = server.filter(|_| !calls.added.contains(&address.node_id) && calls.rng.bool()) {
                let key = Records::member_key(address.node_id, Records::WAITS_FOR_PROMOTION);
                return self.await_response(id, set_record(key, b""), Pending::Wait(address.clone()));
            }
            calls.added.insert(address.node_id);
        }
        match (server, change) {
            (None, MemberCall::Add(address)) => self.request(leader, RequestKind::AddMember(address)),
            (None, MemberCall::Remove(id)) => self.request(leader, RequestKind::RemoveMember(id)),
            (server, change) => self.request(server.unwrap_or(leader), RequestKind::Members(change)),
        };
    }

    /// Handles the response of a server, if it is for one of these calls.
    pub(crate) fn etcd_call_ends(
        &mut self,
        id: NodeId,
        ctx: Ctx,
        result: &Result<Answer, Failure>,
    ) -> Checked {
        let Some(calls) = &mut self.etcd_calls else { return Ok(()) };
        match (calls.pending.remove(&ctx), result) {
            (Some(Pending::WriteOfUser), Ok(Answer::Txn(answer))) => {
                if !calls.rights.range(..answer.revision).next_back().is_some_and(|(_, has_right)| *has_right)
                {
                    return broken!(
                        "a write succeeds at server {id} in entry {}, after its right was revoked",
                        answer.revision
                    );
                }
                self.count_repair("writes with a right");
            }
            (
                Some(Pending::WriteOfUser),
                Err(Failure { reason: Reason::Refused(Refusal::ConditionsFail), .. }),
            ) => {
                self.count_repair("writes refused after a change of users");
            }
            (Some(Pending::Wait(address)), Ok(_)) if !self.faults_ended => {
                if calls.added.insert(address.node_id) {
                    calls.waiting.insert(address.node_id);
                }
                self.request(id, RequestKind::Members(MemberCall::Add(address)));
            }
            _ => {}
        }
        Ok(())
    }
}
