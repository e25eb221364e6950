//! The leader appends proposals, replicates them, commits what a quorum has on disk, and confirms reads (sections 5.3
//! and 8).

mod canonical;
mod members;
mod repair;

use std::cmp::Reverse;
use std::collections::BTreeMap;

use bytes::Bytes;

use crate::config::Config;
use crate::core::Core;
use crate::entry::{Entry, LogPosition, Payload};
use crate::ids::{Ctx, LogIndex, NodeId, Term};
use crate::io::{Action, Event, FailReason, FetchPurpose, Outcome, StepDownReason, TransferFailure};
use crate::log_view::Cached;
use crate::message::{
    Append, AppendReply, AppendResult, Body, Heartbeat, HeartbeatReply, ReadIndexReply, SnapshotOffer,
    VoteReply,
};
use crate::outbox::Free;
use crate::progress::{Progress, Window};
use crate::quorum;
use crate::raft::Role;
use crate::reads::{Reader, Reads};

/// With at most this many commits per tick, the leader sends each new commit index in its own message, which keeps
/// stale reads fresh. Under more load, the next append carries the index, unless the follower has subscribed to it.
const FEW_COMMITS: u32 = 2;

/// A subscription lapses after this many heartbeat intervals. A follower renews it after one or two.
const SUBSCRIPTION_HEARTBEATS: u32 = 4;

/// Counts increases of the commit index.
#[derive(Clone, Debug, Default, Hash)]
struct Commits {
    latest: LogIndex,
    since_tick: u32,
    in_previous_tick: u32,
}

impl Commits {
    fn tick(&mut self) {
        self.in_previous_tick = std::mem::take(&mut self.since_tick);
    }

    /// Counts `commit` if it is new. Returns whether this tick and the previous one each had at most [`FEW_COMMITS`].
    fn are_few(&mut self, commit: LogIndex) -> bool {
        if std::mem::replace(&mut self.latest, commit) != commit {
            self.since_tick += 1;
        }
        self.since_tick.max(self.in_previous_tick) <= FEW_COMMITS
    }
}

#[derive(Clone, Debug, Hash)]
pub(crate) struct Leader {
    progress: BTreeMap<NodeId, Progress>,
    /// The no-op entry that opens the term. Until it is committed, the leader does not know the latest commit index
    /// (section 8).
    noop_index: LogIndex,
    /// The latest round of heartbeats, started by the timer or for reads.
    round: u64,
    /// The latest round that a quorum has acknowledged.
    confirmed_round: u64,
    /// The number of heartbeat replies so far, in all rounds.
    heartbeat_replies: u64,
    reads: Reads,
    heartbeat_elapsed: u32,
    quorum_elapsed: u32,
    disk: DiskWatch,
    commits: Commits,
    transfer: Option<Transfer>,
    /// The request for a membership change whose joint configuration is not committed yet.
    change: Option<Ctx>,
}

/// A leadership transfer in progress.
#[derive(Clone, Debug, Hash)]
struct Transfer {
    to: NodeId,
    elapsed: u32,
    /// Whether `to` was asked to start an election. The leader first waits until `to` has the whole log, so that it can
    /// win, and until all entries are committed, so that their clients learn the outcome.
    timeout_now_sent: bool,
}

/// Detects a disk that makes no progress while writes are pending.
#[derive(Clone, Debug, Hash)]
struct DiskWatch {
    durable: LogIndex,
    elapsed: u32,
}

impl Leader {
    /// Starts the term with a no-op entry.
    pub(crate) fn start(core: &mut Core, votes: Vec<NodeId>) -> Role {
        core.outbox.event(Event::Leading { term: core.term(), votes });
        core.recount_uncommitted();
        core.clear_denied_vote();
        let last = core.log.last_index();
        let mut this = Self {
            progress: core.others().into_iter().map(|id| (id, Progress::new(last))).collect(),
            noop_index: last.next(),
            round: 0,
            confirmed_round: 0,
            heartbeat_replies: 0,
            reads: Reads::default(),
            heartbeat_elapsed: 0,
            quorum_elapsed: 0,
            disk: DiskWatch { durable: core.durable(), elapsed: 0 },
            commits: Commits::default(),
            transfer: None,
            change: None,
        };
        Self::append(core, Payload::Noop);
        this.begin_heartbeat_round(core);
        Role::Leader(this)
    }

    pub(crate) fn progress(&self) -> &BTreeMap<NodeId, Progress> {
        &self.progress
    }

    fn append(core: &mut Core, payload: Payload) -> LogIndex {
        let index = core.log.last_index().next();
        core.append_one(Entry { term: core.term(), index, payload });
        index
    }

    // Time.

    pub(crate) fn tick(&mut self, core: &mut Core) -> Option<Role> {
        if let Some(reason) = self.check_quorum(core).or_else(|| self.disk.tick(core)) {
            core.outbox.event(Event::SteppedDown { term: core.term(), reason });
            return Some(Role::follower(core, None));
        }
        if let Some(follower) = self.step_down_if_removed(core) {
            return Some(follower);
        }
        self.tick_transfer(core);
        self.commits.tick();
        for progress in self.progress.values_mut() {
            progress.subscription_ticks = progress.subscription_ticks.saturating_sub(1);
        }
        self.heartbeat_elapsed += 1;
        let is_late = self.reads.tick();
        if self.heartbeat_elapsed >= core.config.heartbeat_ticks {
            self.begin_heartbeat_round(core);
        } else if is_late {
            // The followers that were asked did not reply in time, so ask all.
            self.begin_round(core);
        }
        None
    }

    /// See [`crate::Raft::quiet_ticks`].
    pub(crate) fn quiet_ticks(&self, core: &Core) -> u32 {
        let Config { heartbeat_ticks, election_ticks, disk_stall_ticks, .. } = core.config;
        let timers = [
            (self.heartbeat_elapsed, heartbeat_ticks),
            (self.quorum_elapsed, election_ticks),
            (self.disk.elapsed, disk_stall_ticks),
            (self.transfer.as_ref().map_or(0, |transfer| transfer.elapsed), election_ticks),
        ];
        if self.is_removed_leader(core) || self.has_unsent_commit(core) || self.reads.is_confirming() {
            return 0;
        }
        let quiet = timers.map(|(elapsed, limit)| limit.saturating_sub(elapsed + 1));
        quiet.into_iter().min().unwrap_or(0)
    }

    /// A leader without contact to a quorum steps down, so that clients do not wait for it (dissertation, section
    /// 6.2).
    fn check_quorum(&mut self, core: &Core) -> Option<StepDownReason> {
        self.quorum_elapsed += 1;
        if self.quorum_elapsed < core.config.election_ticks {
            return None;
        }
        self.quorum_elapsed = 0;
        let is_active =
            |id: NodeId| id == core.id() || self.progress.get(&id).is_some_and(Progress::is_in_quorum_check);
        let alive = core.membership().is_quorum(is_active);
        self.progress.values_mut().for_each(Progress::begin_quorum_period);
        (!alive).then_some(StepDownReason::NoQuorum)
    }

    fn begin_heartbeat_round(&mut self, core: &mut Core) {
        self.heartbeat_elapsed = 0;
        self.drop_removed_members();
        self.rank(core);
        self.begin_round(core);
        self.progress.values_mut().for_each(|progress| progress.heartbeat_round_began(self.round));
    }

    /// Ranks the voters by their logs. If the leader fails, they start elections in this order.
    fn rank(&mut self, core: &Core) {
        let sort_key = |(id, progress): (&NodeId, &Progress)| (Reverse(progress.counted_match()), *id);
        let voters = self.progress.iter().filter(|(id, _)| core.membership().is_voter(**id));
        let mut ranking: Vec<_> = voters.map(sort_key).collect();
        ranking.sort_unstable();
        for (rank, (_, id)) in (0..).zip(ranking) {
            self.progress.entry(id).and_modify(|progress| progress.rank = rank);
        }
    }

    fn begin_round(&mut self, core: &mut Core) {
        self.round += 1;
        for (to, progress) in &mut self.progress {
            send_heartbeat(core, *to, progress, self.round);
        }
        // There may be no other voter left to reply, if the only other one was removed during a round.
        self.confirm_rounds(core);
    }

    /// Starts a heartbeat round with only as many followers as a quorum needs, preferring those that replied soonest.
    /// Followers with pending reads are always included, because they need the commit index before they can read.
    fn begin_read_round(&mut self, core: &mut Core) {
        self.round += 1;
        let mut others: Vec<_> = self.progress.iter().map(|(id, it)| (it.response_order(), *id)).collect();
        others.sort_unstable();
        let mut contacted = vec![core.id()];
        for (_, id) in others {
            let membership = core.membership();
            let counts = membership.is_voter(id) && !membership.is_quorum(|id| contacted.contains(&id));
            if let Some(progress) =
                self.progress.get_mut(&id).filter(|_| counts || self.reads.has_waiting_read_from(id))
            {
                send_heartbeat(core, id, progress, self.round);
                contacted.push(id);
            }
        }
    }

    // Requests.

    pub(crate) fn propose(&mut self, core: &mut Core, ctx: Ctx, command: Bytes) {
        let limit_bytes = core.config.max_command_bytes;
        if command.len() > limit_bytes {
            core.fail(ctx, FailReason::TooLarge { limit_bytes }, Outcome::NotApplied);
            return;
        }
        if let Some(transfer) = &self.transfer {
            core.fail(ctx, FailReason::TransferringLeadership { to: transfer.to }, Outcome::NotApplied);
            return;
        }
        let payload = Payload::Command(command);
        if !core.has_room_for(&payload) {
            core.fail(ctx, FailReason::Overloaded, Outcome::NotApplied);
        } else {
            let index = Self::append(core, payload);
            core.expect_proposal(index, ctx);
        }
    }

    pub(crate) fn read(&mut self, core: &mut Core, ctx: Ctx) {
        if !self.reads.add(Reader::Here(ctx), core.config.max_reads) {
            core.fail_read(ctx, FailReason::Overloaded);
        }
    }

    // Leadership transfer (dissertation, section 3.10).

    /// Starts a leadership transfer. No proposals are accepted from here on, so that `to` can catch up.
    pub(crate) fn transfer(&mut self, core: &mut Core, to: NodeId) {
        let can_lead = core.membership().is_voter(to)
            && self.progress.get(&to).is_some_and(|progress| !progress.is_damaged());
        let reason = match &self.transfer {
            Some(_) => TransferFailure::Busy,
            // A learner or an unknown node cannot win an election (scenario 35).
            None if !can_lead => TransferFailure::CannotLead,
            None => {
                core.outbox.event(Event::TransferringLeadership { to });
                self.transfer = Some(Transfer { to, elapsed: 0, timeout_now_sent: false });
                return;
            }
        };
        core.outbox.event(Event::TransferFailed { to, reason });
    }

    pub(crate) fn transfer_target(&self) -> Option<NodeId> {
        self.transfer.as_ref().map(|transfer| transfer.to)
    }

    /// Cancels a transfer that takes too long, so that the group accepts proposals again.
    fn tick_transfer(&mut self, core: &mut Core) {
        let Some(transfer) = &mut self.transfer else { return };
        transfer.elapsed += 1;
        if transfer.elapsed >= core.config.election_ticks {
            let (to, reason) = (transfer.to, TransferFailure::TimedOut);
            self.transfer = None;
            core.outbox.event(Event::TransferFailed { to, reason });
        }
    }

    fn flush_transfer(&mut self, core: &mut Core) {
        let Some(transfer) = self.transfer.as_mut().filter(|transfer| !transfer.timeout_now_sent) else {
            return;
        };
        let matched = self.progress.get(&transfer.to).map(Progress::counted_match);
        let last = core.log.last_index();
        if matched == Some(last) && core.commit() == last {
            transfer.timeout_now_sent = true;
            core.send(transfer.to, Free::TimeoutNow);
        }
    }

    // Messages.

    pub(crate) fn receive(&mut self, core: &mut Core, from: NodeId, body: Body) -> Option<Role> {
        match body {
            Body::PreVote(_) => core.send(from, Free::PreVoteReply(VoteReply { granted: false })),
            // This node has voted for itself in this term.
            Body::Vote(request) => {
                let granted = core.answer_vote(from, request);
                assert!(!granted, "a leader voted for {from} in its own term {}", core.term());
            }
            Body::AppendReply(reply) => self.append_reply(core, from, reply),
            Body::HeartbeatReply(reply) => self.heartbeat_reply(core, from, reply),
            Body::Subscribe => {
                if let Some(progress) = self.progress.get_mut(&from) {
                    progress.subscription_ticks =
                        core.config.heartbeat_ticks.saturating_mul(SUBSCRIPTION_HEARTBEATS);
                }
            }
            Body::ReadIndex(read) => {
                // If there is no room, the follower asks again.
                self.reads.add(Reader::At { node: from, id: read.id }, core.config.max_reads);
            }
            Body::Append(_) | Body::SnapshotOffer(_) | Body::Heartbeat(_) | Body::TimeoutNow => {
                unreachable!("a second leader of the term makes this node withdraw")
            }
            Body::PreVoteReply(_) | Body::VoteReply(_) | Body::ReadIndexReply(_) => {}
        }
        None
    }

    /// See [`crate::Input::Arriving`].
    pub(crate) fn arriving(&mut self, from: NodeId) {
        self.progress.entry(from).and_modify(|progress| progress.active = true);
    }

    fn append_reply(&mut self, core: &mut Core, from: NodeId, reply: AppendReply) {
        let Some(progress) = self.progress.get_mut(&from) else { return };
        progress.active = true;
        if !progress.learn_damage(reply.damage, reply.round, self.round) {
            return;
        }
        match reply.result {
            AppendResult::Accepted { matched } => {
                assert!(
                    matched <= core.log.last_index(),
                    "{from} acknowledged {matched}, which was never sent"
                );
                progress.accepted(matched, self.round, &core.log);
                if progress.counted_match() > core.commit() {
                    self.advance_commit(core);
                }
            }
            AppendResult::Rejected(conflict) => {
                if let Some(acknowledged) = progress.rejected(conflict, reply.round, &core.log) {
                    core.outbox.event(Event::AcknowledgedLost { by: from, acknowledged });
                }
            }
        }
    }

    fn heartbeat_reply(&mut self, core: &mut Core, from: NodeId, reply: HeartbeatReply) {
        let Some(progress) = self.progress.get_mut(&from) else { return };
        progress.active = true;
        if !progress.learn_damage(reply.damage, reply.round, self.round) {
            return;
        }
        if let Some(conflict) = reply.conflict
            && let Some(acknowledged) = progress.reported_missing(conflict, reply.round, &core.log)
        {
            core.outbox.event(Event::AcknowledgedLost { by: from, acknowledged });
        }
        self.heartbeat_replies += 1;
        if progress.heartbeat_answered(reply.round, self.heartbeat_replies) {
            send_gap_check(core, from, progress, self.round);
        }
        // A repaired node may complete a quorum. A node with no more than the committed entries changes nothing.
        if progress.counted_match() > core.commit() {
            self.advance_commit(core);
        }
        self.confirm_rounds(core);
    }

    /// Updates the latest round that a quorum has acknowledged, and completes the reads that waited for it.
    fn confirm_rounds(&mut self, core: &mut Core) {
        let answered = |id: NodeId| {
            if id == core.id() {
                self.round
            } else {
                self.progress.get(&id).map_or(0, Progress::counted_round)
            }
        };
        let confirmed = quorum::quorum_value(core.membership(), answered);
        if confirmed <= self.confirmed_round {
            return;
        }
        self.confirmed_round = confirmed;
        for (reader, index) in self.reads.confirmed(confirmed) {
            match reader {
                Reader::Here(ctx) => core.outbox.act(Action::ReadReady { ctx, index }),
                Reader::At { node, id } => {
                    core.send(node, Free::ReadIndexReply(ReadIndexReply { id, index }))
                }
            }
        }
    }

    /// Section 5.4.2: an entry of the current term is committed once a quorum has it on disk, together with all
    /// entries before it (scenario 12). The leader counts its own log only up to its last durable entry (scenario
    /// 21).
    fn advance_commit(&mut self, core: &mut Core) {
        let on_disk = |id: NodeId| {
            if id == core.id() {
                core.durable()
            } else {
                self.progress.get(&id).map_or(LogIndex(0), Progress::counted_match)
            }
        };
        let index = quorum::quorum_value(core.membership(), on_disk);
        if index > core.commit() && core.log.term_at(index) == Some(core.term()) {
            core.commit_to(index);
        }
    }

    pub(crate) fn persisted(&mut self, core: &mut Core) {
        self.advance_commit(core);
    }

    /// Handles a compaction: followers that need the removed entries need a snapshot.
    pub(crate) fn compacted(&mut self, core: &Core) {
        let base = core.log.base().index;
        self.progress.values_mut().for_each(|progress| progress.log_compacted_to(base));
    }

    /// Sends entries that were read from disk, if the follower still needs them (scenario 26).
    pub(crate) fn fetched(&mut self, core: &mut Core, to: NodeId, term: Term, entries: Vec<Entry>) {
        let Some(progress) = self.progress.get_mut(&to).filter(|_| term == core.term()) else { return };
        progress.fetching = false;
        if progress.needs_snapshot() {
            return;
        }
        let expected = progress.next();
        if entries.first().is_some_and(|first| first.index == expected) {
            assert!(
                entries.iter().all(|entry| core.log.matches(entry.position())),
                "the entries read from disk do not match the log"
            );
            send_entries(core, to, progress, self.round, entries);
        }
    }

    // Sending.

    /// Sends everything that can be sent: one append with all new proposals, and one round for all waiting reads.
    pub(crate) fn flush(&mut self, core: &mut Core) {
        self.flush_members(core);
        self.flush_repairs(core);
        let window =
            Window { messages: core.config.max_inflight_messages, bytes: core.config.max_inflight_bytes };
        for (to, progress) in &mut self.progress {
            while progress.may_send(window)
                && (progress.wants_probe() || progress.next() <= core.log.last_index())
            {
                send_append(core, *to, progress, self.round);
            }
        }
        self.flush_reads(core);
        self.flush_commit(core);
        self.flush_transfer(core);
    }

    /// Begins a round for the waiting reads, unless too many are in progress or the leader does not know the latest commit
    /// index yet (scenario 41).
    fn flush_reads(&mut self, core: &mut Core) {
        if core.commit() >= self.noop_index && self.reads.wants_round(core.overlaps_reads) {
            self.begin_read_round(core);
            self.reads.begin(self.round, core.commit());
            self.confirm_rounds(core);
        }
    }

    /// Sends the commit index in a heartbeat, unless an append is about to carry it or is likely to follow soon; see
    /// [`Config::max_follower_lag`]. Subscribers get it unless an append has just carried it.
    fn flush_commit(&mut self, core: &mut Core) {
        let commit = core.commit();
        let may_send = self.commits.are_few(commit) || core.config.max_follower_lag == 0;
        let sends_to_all = may_send && commit >= core.log.last_index();
        for (to, progress) in &mut self.progress {
            if progress.awaits_commit(commit) || (sends_to_all && progress.needs_commit(commit)) {
                send_heartbeat(core, *to, progress, self.round);
            }
        }
    }

    fn has_unsent_commit(&self, core: &Core) -> bool {
        core.commit() == core.log.last_index()
            && self.progress.values().any(|progress| progress.needs_commit(core.commit()))
    }

    /// Ends all pending requests before the node changes its role.
    pub(crate) fn fail_requests(self, core: &mut Core) {
        for reader in self.reads.into_readers() {
            if let Reader::Here(ctx) = reader {
                core.fail_read(ctx, FailReason::LeadershipLost);
            }
        }
        core.fail_uncommitted_proposals();
        if let Some(ctx) = self.change {
            core.fail(ctx, FailReason::LeadershipLost, Outcome::Unknown);
        }
    }
}

fn send_heartbeat(core: &mut Core, to: NodeId, progress: &mut Progress, round: u64) {
    let commit = core.committed();
    progress.sent_commit = commit.index;
    core.send(
        to,
        Free::Heartbeat(Heartbeat {
            commit,
            round,
            repair: progress.repair(commit.index),
            rank: progress.rank,
        }),
    );
}

/// Sends the next entries from memory, or reads them from disk first, or offers a snapshot if the log has compacted
/// them.
fn send_append(core: &mut Core, to: NodeId, progress: &mut Progress, round: u64) {
    if progress.needs_snapshot() {
        let base = core.log.base();
        core.send(to, Free::SnapshotOffer(SnapshotOffer { base, round }));
        progress.sent(base.index, 0);
        return;
    }
    let (from, max_bytes) = (progress.next(), core.config.max_append_bytes);
    match core.log.entries(from, core.log.last_index(), max_bytes) {
        Cached::Entries(entries) => send_entries(core, to, progress, round, entries),
        Cached::OnDisk { to: last } => {
            progress.fetching = true;
            let purpose = FetchPurpose::Send { to, term: core.term() };
            core.outbox.act(Action::Fetch { purpose, from, to: last, max_bytes });
        }
    }
}

fn send_entries(core: &mut Core, to: NodeId, progress: &mut Progress, round: u64, entries: Vec<Entry>) {
    let prev = position_before(core, progress.next());
    let last = entries.last().map_or(prev.index, |last| last.index);
    let size_bytes = entries.iter().map(Entry::size_bytes).sum();
    let commit = core.commit();
    core.send(to, Free::Append(Append { prev, entries, commit, round }));
    progress.sent_commit = commit;
    progress.sent(last, size_bytes);
}

/// Sends an empty append. If the follower lacks entries that were sent, it rejects it.
fn send_gap_check(core: &mut Core, to: NodeId, progress: &Progress, round: u64) {
    let prev = position_before(core, progress.next());
    core.send(to, Free::Append(Append { prev, entries: Vec::new(), commit: core.commit(), round }));
}

fn position_before(core: &Core, next: LogIndex) -> LogPosition {
    let index = next.previous();
    let term =
        core.log.term_at(index).expect("the next index to send is at most one after the end of the log");
    LogPosition { term, index }
}

impl DiskWatch {
    fn tick(&mut self, core: &Core) -> Option<StepDownReason> {
        let waiting = core.durable() < core.log.last_index();
        if !waiting || core.durable() > self.durable {
            *self = Self { durable: core.durable(), elapsed: 0 };
            return None;
        }
        self.elapsed += 1;
        (self.elapsed >= core.config.disk_stall_ticks).then_some(StepDownReason::DiskStalled)
    }
}
