//! The entry point: [`Raft`] passes each input to the current role.

mod canonical;

use std::collections::BTreeSet;

use crate::candidate::{Candidate, PreCandidate};
use crate::config::{Config, Restored};
use crate::core::Core;
use crate::entry::{Entry, LogPosition};
use crate::follower::Follower;
use crate::ids::{Ctx, LogIndex, NodeId, Term};
use crate::invariants::InvariantChecker;
use crate::io::{
    Action, ChangeRefusal, Event, FailReason, FetchPurpose, Input, Outcome, Snapshot, TransferFailure,
};
use crate::leader::Leader;
use crate::membership::Membership;
use crate::message::{Body, HeartbeatReply, Message};
use crate::outbox::Free;
use crate::progress::Progress;
use crate::status::{FollowerStatus, RoleName, Status};

/// One member of a Raft group. [`Self::step`] takes an input, [`Self::take_actions`] returns what to do. Call `step`
/// several times before taking the actions to batch proposals that arrive together.
///
/// # Panics
/// If an invariant of Raft is broken. The process must then exit.
#[derive(Clone, Debug, Hash)]
pub struct Raft {
    core: Core,
    role: Role,
    invariants: InvariantChecker,
}

/// The current role. The methods of a role return the next role if it changes.
#[derive(Clone, Debug, Hash)]
pub(crate) enum Role {
    Follower(Follower),
    PreCandidate(PreCandidate),
    Candidate(Candidate),
    Leader(Leader),
}

impl Raft {
    /// Starts as a follower.
    pub fn new(config: Config, restored: Restored) -> Self {
        let mut core = Core::new(config, restored);
        let role = Role::Follower(Follower::starting(&mut core));
        let invariants = InvariantChecker::new(&core);
        Self { core, role, invariants }
    }

    /// At the start: commits the log up to an entry that this node has applied before, if it still has that entry. A
    /// damaged log may differ before it.
    pub fn recall_commit(&mut self, applied: LogPosition) {
        if !self.is_damaged() && self.term_at(applied.index) == Some(applied.term) {
            self.core.commit_to(applied.index);
            self.core.apply_without_delay(applied.index);
        }
    }

    /// Before the first message: this node may have lost entries or votes, although its disk does not show that. The
    /// only voter of a cluster must not call this, because no leader could repair it.
    pub fn flag_damaged(&mut self) {
        self.core.flag_damaged();
        self.role = Role::follower(&mut self.core, None);
    }

    /// Ends this node's part in the group until its next start, so that its log and its state stay as they are. It ignores
    /// all messages and snapshots, and starts no election. It still applies what it has committed.
    pub fn withdraw(&mut self) {
        self.core.withdraw();
        let follower = Role::follower(&mut self.core, None);
        self.become_role(Some(follower));
    }

    /// After [`Input::InvalidateState`]: the state machine will not report the entries that it was applying.
    pub fn abandon_applying(&mut self) {
        self.core.abandon_applying();
    }

    /// The size of the entries in memory that are committed and durable, so that they could be read from the log.
    pub fn evictable_bytes(&self) -> usize {
        self.core.log.cached_size_bytes(LogIndex(1), self.commit().min(self.durable()))
    }

    /// Whether this node may have lost entries that it has acknowledged.
    pub fn is_damaged(&self) -> bool {
        self.core.is_damaged()
    }

    pub fn step(&mut self, input: Input) {
        let next = match input {
            Input::Tick => self.role.tick(&mut self.core),
            Input::Receive { from, message } => self.receive(from, message),
            Input::Persisted(write) => {
                self.core.persisted(write);
                self.role.persisted(&mut self.core)
            }
            Input::Applied(index) => {
                self.core.applied_to(index);
                None
            }
            Input::ChangeMembers { ctx, voters, learners } => {
                match &mut self.role {
                    Role::Leader(leader) => leader.change_members(&mut self.core, ctx, voters, learners),
                    _ => self.core.fail(
                        ctx,
                        FailReason::NotLeader { leader: self.leader() },
                        Outcome::NotApplied,
                    ),
                }
                None
            }
            Input::Compact { to, durable } => {
                self.core.compact(to, durable);
                if let Role::Leader(leader) = &mut self.role {
                    leader.compacted(&self.core);
                }
                None
            }
            Input::SnapshotReady(snapshot) => self.snapshot_ready(snapshot),
            Input::SnapshotFailed => {
                self.core.snapshot_failed();
                None
            }
            Input::InvalidateState => {
                self.core.invalidate_state();
                // This node must not become leader without a valid state machine.
                let is_campaigning = matches!(self.role, Role::PreCandidate(_) | Role::Candidate(_));
                is_campaigning.then(|| Role::follower(&mut self.core, None))
            }
            Input::Fetched { purpose, entries } => self.fetched(purpose, entries),
            Input::Propose { ctx, command } => {
                match &mut self.role {
                    Role::Leader(leader) => leader.propose(&mut self.core, ctx, command),
                    _ => self.core.fail(
                        ctx,
                        FailReason::NotLeader { leader: self.leader() },
                        Outcome::NotApplied,
                    ),
                }
                None
            }
            Input::Read { ctx } => self.read(ctx),
            Input::Join { rank } => {
                self.core.clear_damage(None);
                if let Role::Follower(follower) = &mut self.role {
                    follower.joined(&self.core, rank);
                }
                None
            }
            Input::Campaign => match &self.role {
                Role::Leader(_) => None,
                _ => self.core.may_campaign().then(|| PreCandidate::start(&mut self.core, None)),
            },
            Input::TransferLeadership { to } => {
                match &mut self.role {
                    Role::Leader(leader) => leader.transfer(&mut self.core, to),
                    _ => self
                        .core
                        .outbox
                        .event(Event::TransferFailed { to, reason: TransferFailure::NotLeader }),
                }
                None
            }
            Input::PeerLost(peer) => {
                if let Role::Follower(follower) = &mut self.role {
                    follower.peer_lost(peer);
                }
                None
            }
            Input::Arriving(from) => self.arriving(from),
            Input::Watched(is_watched) => {
                self.core.is_watched = is_watched;
                None
            }
        };
        self.become_role(next);
    }

    /// The number of upcoming ticks that cause no action unless another input arrives. The caller can sleep that long
    /// and then pass these ticks at once, so that an idle node rarely wakes up.
    pub fn quiet_ticks(&self) -> u32 {
        self.role.quiet_ticks(&self.core)
    }

    /// Returns the actions for all inputs since the last call, in order.
    pub fn take_actions(&mut self) -> Vec<Action> {
        self.role.flush(&mut self.core);
        self.core.flush_snapshot();
        self.core.flush_apply();
        self.core.trim_cache();
        self.invariants.check(&self.core, &self.role);
        self.core.outbox.take(self.core.term())
    }

    /// "Rules for all servers" (figure 2): a later term turns this node into a follower. A message of an earlier term
    /// gets a reply, so that its sender learns of the current term.
    fn receive(&mut self, from: NodeId, message: Message) -> Option<Role> {
        let Message { term, body } = message;
        if self.core.has_withdrawn() {
            return None;
        }
        if term < self.core.term() {
            self.reply_to_earlier_term(from, &body);
            return None;
        }
        if term > self.core.term() {
            self.core.enter_term(term, None);
            let follower = Role::follower(&mut self.core, None);
            self.become_role(Some(follower));
        }
        let has_other_leader = self.leader().is_some_and(|leader| leader != from);
        if body.is_of_leader() && (has_other_leader || self.core.is_contradicted_by(&body)) {
            return Some(self.contradicted(from));
        }
        self.role.receive(&mut self.core, from, body)
    }

    fn contradicted(&mut self, by: NodeId) -> Role {
        self.core.contradicted(by);
        Role::follower(&mut self.core, None)
    }

    /// Counts a part of a message as a sign of life in both directions. The reply does not depend on the role, because a
    /// node may not know yet that the sender leads. With round 0, it confirms no read.
    fn arriving(&mut self, from: NodeId) -> Option<Role> {
        if self.core.has_withdrawn() {
            return None;
        }
        let reply = HeartbeatReply { round: 0, damage: self.core.damage(), conflict: None };
        self.core.send(from, Free::HeartbeatReply(reply));
        match &mut self.role {
            Role::Follower(follower) => follower.arriving(&mut self.core, from),
            Role::PreCandidate(candidate) => return candidate.arriving(&mut self.core, from),
            Role::Candidate(_) => {}
            Role::Leader(leader) => leader.arriving(from),
        }
        None
    }

    fn snapshot_ready(&mut self, snapshot: Snapshot) -> Option<Role> {
        let position = snapshot.position;
        self.core.snapshot_ready(snapshot);
        if let Some(source) = self.core.snapshot_source().filter(|_| self.core.contradicts(position)) {
            return Some(self.contradicted(source));
        }
        // The sender may be in a later term than this node.
        (position.term > self.core.term()).then(|| {
            self.core.enter_term(position.term, None);
            Role::follower(&mut self.core, None)
        })
    }

    /// Tells the sender of a message of an earlier term about the current term. The reply must not repeat the round
    /// of the message: the sender may become leader in the current term, and its rounds start again at 1 (scenario
    /// 42).
    fn reply_to_earlier_term(&mut self, from: NodeId, body: &Body) {
        if let Body::PreVote(_)
        | Body::Vote(_)
        | Body::Append(_)
        | Body::SnapshotOffer(_)
        | Body::Heartbeat(_) = body
        {
            let damage = self.core.damage();
            self.core.send(from, Free::HeartbeatReply(HeartbeatReply { round: 0, damage, conflict: None }));
        }
    }

    fn fetched(&mut self, purpose: FetchPurpose, entries: Vec<Entry>) -> Option<Role> {
        match (purpose, &mut self.role) {
            (FetchPurpose::Apply, _) => self.core.apply_fetched(entries),
            (FetchPurpose::Send { to, term }, Role::Leader(leader)) => {
                leader.fetched(&mut self.core, to, term, entries);
            }
            (FetchPurpose::Send { .. }, _) => {}
        }
        None
    }

    fn read(&mut self, ctx: Ctx) -> Option<Role> {
        match &mut self.role {
            Role::Leader(leader) => leader.read(&mut self.core, ctx),
            Role::Follower(follower) => follower.read(&mut self.core, ctx),
            Role::PreCandidate(_) | Role::Candidate(_) => {
                self.core.fail_read(ctx, FailReason::NotLeader { leader: None });
            }
        }
        None
    }

    /// Changes the role. The previous role first ends its pending requests (scenario 46).
    fn become_role(&mut self, next: Option<Role>) {
        if let Some(next) = next {
            match std::mem::replace(&mut self.role, next) {
                Role::Leader(leader) => leader.fail_requests(&mut self.core),
                Role::Follower(follower) => follower.fail_requests(&mut self.core),
                Role::PreCandidate(_) | Role::Candidate(_) => {}
            }
        }
    }

    pub fn id(&self) -> NodeId {
        self.core.id()
    }

    pub fn term(&self) -> Term {
        self.core.term()
    }

    /// The leader of the current term, if known.
    pub fn leader(&self) -> Option<NodeId> {
        match &self.role {
            Role::Leader(_) => Some(self.core.id()),
            Role::Follower(follower) => follower.leader(),
            Role::PreCandidate(_) | Role::Candidate(_) => None,
        }
    }

    /// At a leader: the target of a leadership transfer in progress. Proposals fail until it ends.
    pub fn transfer_target(&self) -> Option<NodeId> {
        match &self.role {
            Role::Leader(leader) => leader.transfer_target(),
            _ => None,
        }
    }

    /// Whether this node is the leader of its term. Another node may already lead a later one.
    pub fn is_leader(&self) -> bool {
        matches!(self.role, Role::Leader(_))
    }

    /// Whether [`Input::ChangeMembers`] with these members would be accepted.
    ///
    /// # Errors
    /// The reason for the refusal; [`ChangeRefusal::Busy`] if this node is not the leader.
    pub fn check_change(
        &self,
        voters: &BTreeSet<NodeId>,
        learners: &BTreeSet<NodeId>,
    ) -> Result<(), ChangeRefusal> {
        match &self.role {
            Role::Leader(leader) => leader.check_change(&self.core, voters, learners),
            _ => Err(ChangeRefusal::Busy),
        }
    }

    /// Sets whether reads begin their round, or their request to the leader, while earlier ones are in flight. That saves
    /// them up to a round trip, but takes more messages. By default, they wait and share the next one.
    pub fn overlap_reads(&mut self, overlaps: bool) {
        self.core.overlaps_reads = overlaps;
    }

    /// At a leader: whether this follower has watchers; see [`Input::Watched`].
    pub fn is_subscriber(&self, id: NodeId) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        leader.progress().get(&id).is_some_and(Progress::is_subscribed)
    }

    /// At a leader: the learners that can become voters. Empty on other nodes.
    pub fn caught_up_learners(&self) -> Vec<NodeId> {
        let Role::Leader(leader) = &self.role else { return Vec::new() };
        let learners = self.core.membership().learners.iter().copied();
        learners.filter(|id| leader.has_caught_up(&self.core, *id)).collect()
    }

    /// The index of the entry with the current membership; 0 or the log's base if that entry is not in the log.
    pub fn membership_index(&self) -> LogIndex {
        self.core.membership_index()
    }

    pub fn membership(&self) -> &Membership {
        self.core.membership()
    }

    /// The commit index as far as this node knows it.
    pub fn commit(&self) -> LogIndex {
        self.core.commit()
    }

    /// The last committed entry, unless the log is damaged and may have another one in its place.
    pub fn committed(&self) -> Option<LogPosition> {
        (!self.is_damaged()).then(|| self.core.committed())
    }

    /// At a follower: whether reads wait for the leader's reply.
    pub fn awaits_read_index(&self) -> bool {
        matches!(&self.role, Role::Follower(follower) if follower.has_reads())
    }

    /// The last index on this node's disk.
    pub fn durable(&self) -> LogIndex {
        self.core.durable()
    }

    /// The last compacted entry, which only the state machine holds; all zero if nothing was compacted.
    pub fn base(&self) -> LogPosition {
        self.core.log.base()
    }

    /// Whether the state machine is lost and must be replaced by a snapshot from another node. Until then this node
    /// applies nothing and does not start elections.
    pub fn is_state_lost(&self) -> bool {
        self.core.is_state_lost()
    }

    /// Whether the state machine was found to be wrong and has not been replaced yet.
    pub fn is_state_invalid(&self) -> bool {
        self.core.is_state_invalid()
    }

    /// The last entry, durable or not.
    pub fn last_index(&self) -> LogIndex {
        self.core.log.last_index()
    }

    /// The term of the entry at `index`; 0 at index 0; `None` after the end of the log and before [`Self::base`].
    pub fn term_at(&self, index: LogIndex) -> Option<Term> {
        self.core.log.term_at(index)
    }

    pub fn status(&self) -> Status {
        let core = &self.core;
        let followers = match &self.role {
            Role::Leader(leader) => leader.progress().iter().map(FollowerStatus::of).collect(),
            _ => Vec::new(),
        };
        Status {
            id: core.id(),
            role: self.role.name(),
            term: core.term(),
            vote: core.vote(),
            leader: self.leader(),
            base: core.log.base(),
            last: core.log.last(),
            durable: core.durable(),
            commit: core.commit(),
            applied: core.applied(),
            damaged: core.is_damaged(),
            state_lost: core.is_state_lost(),
            state_invalid: core.is_state_invalid(),
            transfer_target: self.transfer_target(),
            followers,
        }
    }
}

impl Role {
    pub(crate) fn follower(core: &mut Core, leader: Option<NodeId>) -> Self {
        Self::Follower(Follower::new(core, leader))
    }

    fn tick(&mut self, core: &mut Core) -> Option<Role> {
        match self {
            Self::Follower(role) => role.tick(core),
            Self::PreCandidate(role) => role.tick(core),
            Self::Candidate(role) => role.tick(core),
            Self::Leader(role) => role.tick(core),
        }
    }

    fn quiet_ticks(&self, core: &Core) -> u32 {
        match self {
            Self::Follower(role) => role.quiet_ticks(core),
            Self::PreCandidate(role) => role.quiet_ticks(),
            Self::Candidate(role) => role.quiet_ticks(),
            Self::Leader(role) => role.quiet_ticks(core),
        }
    }

    pub(crate) fn receive(&mut self, core: &mut Core, from: NodeId, body: Body) -> Option<Role> {
        match self {
            Self::Follower(role) => role.receive(core, from, body),
            Self::PreCandidate(role) => role.receive(core, from, body),
            Self::Candidate(role) => role.receive(core, from, body),
            Self::Leader(role) => role.receive(core, from, body),
        }
    }

    fn persisted(&mut self, core: &mut Core) -> Option<Role> {
        match self {
            Self::Follower(role) => role.persisted(core),
            Self::PreCandidate(_) => {}
            Self::Candidate(role) => return role.persisted(core),
            Self::Leader(role) => role.persisted(core),
        }
        None
    }

    fn flush(&mut self, core: &mut Core) {
        match self {
            Self::Follower(role) => return role.flush(core),
            Self::PreCandidate(_) | Self::Candidate(_) => {}
            Self::Leader(role) => role.flush(core),
        }
        // Candidates and leaders apply without delay, since clients wait for the result.
        core.apply_without_delay(core.commit());
    }

    pub(crate) fn name(&self) -> RoleName {
        match self {
            Self::Follower(_) => RoleName::Follower,
            Self::PreCandidate(_) => RoleName::PreCandidate,
            Self::Candidate(_) => RoleName::Candidate,
            Self::Leader(_) => RoleName::Leader,
        }
    }
}
