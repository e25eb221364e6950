//! The tasks of a leader: it changes members, and proposes some commands on its own.

use raftmap_raft::{ChangeRefusal, Ctx, Input, NodeId};
use raftmap_state::{
    Answer, Body, ClusterIdentity, LEVEL_FIRST, LEVEL_MIN, MapName, MemberAddress, Write, WriteRequest,
};

use super::Replica;
use crate::cluster::member_call::MemberCall;
use crate::cluster::members::{self, Addition, NextMembers, Removal};
use crate::failure::Reason;
use crate::interface::event::Now;
use crate::requests::pending::Stage;

/// A task that a leader does without a request.
enum LeaderTask {
    Propose(Body),
    Promote(NextMembers),
}

impl Replica {
    pub(super) fn call_members(&mut self, now: Now, ctx: Ctx, call: MemberCall) {
        match (self.cluster().reachable_leader().filter(|_| !self.raft.is_leader()), call) {
            (Some(leader), call) => self.forward_call(now, ctx, leader, call),
            (None, MemberCall::Add(member_address)) => self.add_member(now, ctx, member_address),
            (None, MemberCall::Remove(id)) => self.remove_member(ctx, id),
            (None, MemberCall::Promote(id)) => self.promote_member(ctx, id),
        }
    }

    fn promote_member(&mut self, ctx: Ctx, id: NodeId) {
        let membership = self.raft.membership();
        let is_ready = self.ready_learners().any(|ready| ready == id);
        let reason = match members::promote([id], membership, &self.view) {
            _ if !self.raft.is_leader() => self.no_leader(),
            _ if membership.is_voter(id) => Reason::VotesAlready { id },
            _ if !membership.learners.contains(&id) => Reason::NotAMember { id },
            _ if !is_ready => Reason::Members(ChangeRefusal::NotCaughtUp { id }),
            None => Reason::Members(ChangeRefusal::Busy),
            Some(next) => return self.change_members(ctx, next),
        };
        self.refuse(ctx, reason);
    }

    fn ready_learners(&self) -> impl Iterator<Item = NodeId> {
        self.raft.caught_up_learners().into_iter().filter(|id| self.peers.is_connected(*id))
    }

    pub(super) fn add_member(&mut self, now: Now, ctx: Ctx, member_address: MemberAddress) {
        if !self.raft.is_leader() {
            return self.refuse(ctx, self.no_leader());
        }
        match members::add(member_address, self.raft.membership(), &self.view) {
            Err(reason) => self.refuse(ctx, reason),
            Ok(Addition::Addresses(member_address)) => {
                self.propose(now, ctx, Body::IntroduceMember(member_address), None);
            }
            Ok(Addition::Learner(member_address, next)) => {
                if let Err(refusal) = self.check_change(&next) {
                    return self.refuse(ctx, Reason::Members(refusal));
                }
                let before = self.raft.last_index();
                self.propose_own(now, Body::IntroduceMember(member_address));
                if self.raft.last_index() == before {
                    // The log is full at the moment.
                    return self.refuse(ctx, Reason::Members(ChangeRefusal::Busy));
                }
                self.change_members(ctx, next);
            }
        }
    }

    pub(super) fn remove_member(&mut self, ctx: Ctx, id: NodeId) {
        if !self.raft.is_leader() {
            return self.refuse(ctx, self.no_leader());
        }
        let membership = self.raft.membership();
        match members::remove(id, membership, &self.view) {
            // The change that is under way may be an earlier attempt of this removal.
            Err(_) if membership.is_joint() || self.view.applied < self.raft.membership_index() => {
                self.refuse(ctx, Reason::Members(ChangeRefusal::Busy));
            }
            Err(reason) => self.refuse(ctx, reason),
            Ok(Removal::Done) => self.respond(ctx, Ok(Answer::Done)),
            Ok(Removal::Change(next)) => self.change_members(ctx, next),
        }
    }

    fn change_members(&mut self, ctx: Ctx, next: NextMembers) {
        assert!(self.raft.is_leader(), "only a leader changes the members");
        match self.check_change(&next) {
            Err(refusal) => self.refuse(ctx, Reason::Members(refusal)),
            Ok(()) => {
                self.requests.set_stage(ctx, Stage::Proposed);
                let NextMembers { voters, learners } = next;
                self.raft.step(Input::ChangeMembers { ctx, voters, learners });
            }
        }
    }

    fn check_change(&self, NextMembers { voters, learners }: &NextMembers) -> Result<(), ChangeRefusal> {
        self.cluster().check_quorum(voters)?;
        self.raft.check_change(voters, learners)
    }

    /// The next feature level of the cluster, if it can be raised now.
    pub(super) fn next_level(&self) -> Option<u8> {
        let (membership, term) = (self.raft.membership(), self.raft.term());
        self.peers.level_to_raise(membership, &self.view, term, self.level_floor())
    }

    /// The identity to propose, if the cluster has the minimum level but no identity.
    pub(super) fn missing_identity(&self) -> Option<&ClusterIdentity> {
        let is_missing = !self.view.has_identity && self.view.level >= LEVEL_MIN;
        self.config.proposed_identity.as_ref().filter(|_| is_missing)
    }

    /// Whether the feature level is about to rise. A new leader assumes so until it has applied the entries of
    /// earlier ones. Writes wait meanwhile, because those that need the new level would be refused.
    /// They also wait for the identity, so that no client has written to a cluster that it cannot recognize.
    pub(super) fn is_raising_level(&self) -> bool {
        let may_rise = self.view.level < self.peers.own_level()
            && (self.view.applied_term != self.raft.term() || self.next_level().is_some());
        (may_rise || self.missing_identity().is_some()) && !self.limits.is_shutting_down()
    }

    /// Starts the next task of a leader, unless one is pending.
    pub(super) fn run_next_task(&mut self, now: Now) {
        let is_busy = self.own_command.is_some() || self.raft.transfer_target().is_some();
        if is_busy || self.limits.is_shutting_down() || !self.health().is_usable() {
            return;
        }
        if !self.knows_log_time(now) {
            return;
        }
        match self.choose_task(now) {
            None => {}
            Some(LeaderTask::Propose(body)) => self.own_command = Some(self.propose_own(now, body)),
            Some(LeaderTask::Promote(next)) => {
                let ctx = self.own_request(now);
                self.own_command = Some(ctx);
                self.change_members(ctx, next);
            }
        }
    }

    /// In order of priority: compare the rows of all servers, raise the feature level, give the cluster its identity,
    /// record a member at its first connection, promote a learner that has caught up, correct cluster time, and advance
    /// log time if a key expires and no other entry does so.
    fn choose_task(&mut self, now: Now) -> Option<LeaderTask> {
        let log_time_ms = self.clock.log_time_ms(now)?;
        // Allowed even if the states differ, since a scan may settle which one is right.
        if self.integrity_scans.is_due(log_time_ms, &self.view, self.state.are_rows_disputed()) {
            return Some(LeaderTask::Propose(Body::Scan));
        }
        self.health().check_read().ok()?;
        // This comes before the remaining tasks, since requests wait for it.
        if let Some(level) = self.next_level() {
            return Some(LeaderTask::Propose(Body::RaiseLevel(level)));
        }
        // The remaining tasks need the minimum level.
        self.check_level(LEVEL_FIRST).ok()?;
        if let Some(identity) = self.missing_identity() {
            // An earlier leader's identity may be in the log.
            return (self.view.applied_term == self.raft.term()).then(|| {
                let (map, request) = (MapName::records(), WriteRequest::Txn(identity.assignment().0));
                LeaderTask::Propose(Body::Write(Write {
                    map,
                    request,
                    session: None,
                    answer_bytes_max: u32::MAX,
                }))
            });
        }
        let membership = self.raft.membership();
        if let Some(member) = self.peers.unrecorded(membership, &self.view) {
            return Some(LeaderTask::Propose(Body::RecordMember(member)));
        }
        // The record that a learner waits comes before the entry that adds it.
        let knows_learners = self.view.applied >= self.raft.membership_index();
        let ready =
            self.ready_learners().filter(|id| knows_learners && !self.view.waiting_learners.contains(id));
        if let Some(next) = members::promote(ready, membership, &self.view) {
            return Some(LeaderTask::Promote(next));
        }
        if let Some(offset) = self.clock.correction(now) {
            return Some(LeaderTask::Propose(Body::SetTimeOffset(offset)));
        }
        let is_idle = self.view.applied == self.raft.last_index() && self.queue.commands() == 0;
        let expires = self.view.next_deadline_ms.is_some_and(|deadline_ms| deadline_ms <= log_time_ms);
        (is_idle && expires).then_some(LeaderTask::Propose(Body::Time))
    }
}
