//! Membership changes (section 6). A change of learners takes one entry. A change of voters uses a joint
//! configuration: one entry with both sets of voters and, once that is committed, one with the new set alone.

use std::collections::BTreeSet;

use super::{Leader, send_heartbeat};
use crate::core::Core;
use crate::entry::Payload;
use crate::ids::{Ctx, NodeId};
use crate::io::{ChangeRefusal, Event, FailReason, Outcome, StepDownReason};
use crate::membership::Membership;
use crate::outbox::Free;
use crate::progress::Progress;
use crate::raft::Role;

/// For how many heartbeat intervals the leader keeps sending to a removed server, so that it learns of its removal.
const REMOVED_ROUNDS_MAX: u32 = 20;

impl Leader {
    /// Starts a change to these voters and learners.
    pub(crate) fn change_members(
        &mut self,
        core: &mut Core,
        ctx: Ctx,
        voters: BTreeSet<NodeId>,
        learners: BTreeSet<NodeId>,
    ) {
        if let Err(refusal) = self.check_change(core, &voters, &learners) {
            core.fail(ctx, FailReason::Members(refusal), Outcome::NotApplied);
            return;
        }
        let current = core.membership();
        let joint = voters != current.voters;
        let voters_outgoing = if joint { current.voters.clone() } else { BTreeSet::new() };
        let index = Self::append(
            core,
            Payload::Membership(Box::new(Membership { voters, voters_outgoing, learners })),
        );
        self.follow_members(core);
        if joint {
            self.change = Some(ctx);
        } else {
            core.expect_proposal(index, ctx);
        }
    }

    pub(crate) fn check_change(
        &self,
        core: &Core,
        voters: &BTreeSet<NodeId>,
        learners: &BTreeSet<NodeId>,
    ) -> Result<(), ChangeRefusal> {
        let current = core.membership();
        if voters.is_empty() || !voters.is_disjoint(learners) {
            return Err(ChangeRefusal::InvalidMembership);
        }
        // A change builds on the current membership, so that must be committed: otherwise it may be rolled back. Until
        // an entry of this term is committed, that also holds for the membership of an earlier leader (scenario 28).
        let settled = core.commit() >= self.noop_index && core.membership_index() <= core.commit();
        if !settled || current.is_joint() || self.transfer.is_some() {
            return Err(ChangeRefusal::Busy);
        }
        if (voters, learners) == (&current.voters, &current.learners) {
            return Err(ChangeRefusal::NothingToChange);
        }
        if let Some(id) = voters.difference(&current.voters).find(|id| !self.has_caught_up(core, **id)) {
            return Err(ChangeRefusal::NotCaughtUp { id: *id });
        }
        let next = Membership { voters: voters.clone(), ..Membership::default() };
        let available = |id| id == core.id() || self.progress.get(&id).is_some_and(Progress::is_healthy);
        if !next.is_quorum(available) {
            let available = voters.iter().filter(|id| available(**id)).count();
            return Err(ChangeRefusal::NoQuorum { available, voters: voters.len() });
        }
        Ok(())
    }

    /// Whether a learner can become a voter (section 6: a new server first catches up).
    pub(crate) fn has_caught_up(&self, core: &Core, id: NodeId) -> bool {
        self.progress.get(&id).is_some_and(|progress| {
            // It has acknowledged at least the entry that added it.
            let has_acknowledged = progress.matched() >= core.membership_index();
            let lag = core.log.last_index().0.saturating_sub(progress.matched().0);
            let is_healthy = progress.active && !progress.is_damaged() && !progress.needs_snapshot();
            is_healthy && has_acknowledged && lag <= core.config.max_promotion_lag
        })
    }

    /// Leaves a joint configuration once it is committed, also one that an earlier leader started (scenario 31).
    pub(super) fn flush_members(&mut self, core: &mut Core) {
        let settled = core.commit() >= self.noop_index && core.membership_index() <= core.commit();
        if settled && core.membership().is_joint() {
            let next = Membership { voters_outgoing: BTreeSet::new(), ..core.membership().clone() };
            let index = Self::append(core, Payload::Membership(Box::new(next)));
            if let Some(ctx) = self.change.take() {
                core.expect_proposal(index, ctx);
            }
            self.follow_members(core);
        }
    }

    /// Starts replicating to new members, and marks removed ones: they receive the log until they learn of their
    /// removal (scenario 35).
    fn follow_members(&mut self, core: &Core) {
        let (members, index) = (core.membership().all(), core.membership_index());
        for id in core.others() {
            let fresh = || Progress::new(core.log.last_index().previous());
            self.progress.entry(id).or_insert_with(fresh).removed_at = None;
        }
        for (_, progress) in self.progress.iter_mut().filter(|(id, _)| !members.contains(id)) {
            progress.removed_at.get_or_insert((index, 0));
        }
    }

    /// Stops replicating to removed members that know of their removal or do not respond.
    pub(super) fn drop_removed_members(&mut self) {
        self.progress.retain(|_, progress| {
            let Some((index, rounds)) = progress.removed_at else { return true };
            progress.removed_at = Some((index, rounds + 1));
            let knows = progress.matched() >= index && progress.sent_commit >= index;
            !knows && rounds < REMOVED_ROUNDS_MAX
        });
    }

    /// Whether this leader is not a voter and that is committed. A non-voter can be elected (`Core::may_campaign`).
    /// It first commits an entry of its term, so that a voter can take over.
    pub(super) fn is_removed_leader(&self, core: &Core) -> bool {
        let membership = core.membership();
        let settled = core.commit() >= self.noop_index && core.membership_index() <= core.commit();
        !membership.is_voter(core.id()) && !membership.is_joint() && settled
    }

    /// A removed leader keeps leading until its removal is committed, without counting its own vote. Then it informs
    /// all others, asks the voter with the most complete log to start an election, and steps down.
    pub(super) fn step_down_if_removed(&mut self, core: &mut Core) -> Option<Role> {
        if !self.is_removed_leader(core) {
            return None;
        }
        for (to, progress) in &mut self.progress {
            send_heartbeat(core, *to, progress, self.round);
        }
        let voters = self.progress.iter().filter(|(id, _)| core.membership().is_voter(**id));
        if let Some((successor, _)) = voters.max_by_key(|(_, progress)| progress.counted_match()) {
            core.send(*successor, Free::TimeoutNow);
        }
        core.outbox.event(Event::SteppedDown { term: core.term(), reason: StepDownReason::Removed });
        Some(Role::follower(core, None))
    }
}
