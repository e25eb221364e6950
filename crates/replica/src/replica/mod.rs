//! The entry point: [`Replica`] passes events to consensus and to the other parts, and turns their decisions into
//! effects.

mod catching_up;
mod connections;
mod histories;
mod invariants;
mod leading;
mod log_time;
mod proposing;
mod readiness;
mod serving;
mod space;
mod stalling;
mod succession;
mod turns_of_term;
mod waiting;

use raftmap_raft::{
    Action, AppendReply, AppendResult, Body, Ctx, Event as RaftEvent, FetchPurpose, Input, LogIndex,
    LogPosition, NodeId, Raft, Restored,
};
use raftmap_state::{Condition, MapName, Outcome};

use self::turns_of_term::TurnsOfTerm;
use crate::batching::batches::Batches;
use crate::batching::gathering::Gathering;
use crate::batching::pacing::Pacing;
use crate::batching::read_rounds::ReadRounds;
use crate::batching::round_trips::RoundTrips;
use crate::clock::Clock;
use crate::cluster::facts::Cluster;
use crate::cluster::formation::{Formation, Joined};
use crate::cluster::peers::{Delivery, Peers, RefusalKind};
use crate::config::ReplicaConfig;
use crate::disks::fitness::{Fitness, GaveWay};
use crate::disks::room::Room;
use crate::disks::stalls::Stalls;
use crate::disks::vitals::Reports;
use crate::failure::{Failure, Reason};
use crate::health::{StateCheck, StateHealth};
use crate::interface::event::{Effect, Event, Notice, Now, Serves, StopKind};
use crate::interface::outbox::Outbox;
use crate::interface::peer::{ForwardReply, PeerBatch, PeerMessage};
use crate::log::compaction::Compaction;
use crate::log::log_size::LogSize;
use crate::log::retention::Retention;
use crate::requests::leader::LeaderWatch;
use crate::requests::limits::Limits;
use crate::requests::pending::{Queue, Requests};
use crate::requests::retries::Retries;
use crate::requests::waits::Waits;
use crate::state::copying::Copying;
use crate::state::digests::StateDigest;
use crate::state::gossip::Gossip;
use crate::state::history::{Histories, HistoryConflict};
use crate::state::integrity_scans::IntegrityScanSchedule;
use crate::state::lag::Lag;
use crate::state::recovery::Recovery;
use crate::state::view::StateView;
use crate::status::ReplicaStatus;
use crate::unready::Unready;

/// One server of a cluster. [`Self::step`] takes an event, [`Self::take_effects`] returns what to do. Pass all
/// waiting events before taking the effects: they then share one write, one message to each follower and one round of
/// reads.
///
/// # Panics
/// If an invariant is violated; see [`Raft`]. The server must then exit.
#[derive(Debug)]
pub struct Replica {
    config: ReplicaConfig,
    raft: Raft,
    view: StateView,
    /// The position of the state machine at the start, or of the snapshot that replaced it since.
    state_started_at: LogPosition,
    /// The proposals of this server among the entries that are being applied.
    applying: Vec<(LogIndex, Ctx)>,
    clock: Clock,
    /// This leader's entry about an outage, until it is committed.
    outage: Option<LogPosition>,
    peers: Peers,
    formation: Formation,
    leader_watch: LeaderWatch,
    /// Whether there was a leader when the other servers were last told.
    has_reported_leader: bool,
    lag: Lag,
    refusal: Option<Unready>,
    histories: Histories,
    /// Set once this server has withdrawn from its cluster.
    conflict: Option<HistoryConflict>,
    limits: Limits,
    recovery: Recovery,
    room: Room,
    stalls: Stalls,
    reports: Reports,
    requests: Requests,
    queue: Queue,
    retries: Retries,
    waits: Waits,
    turns: TurnsOfTerm,
    /// Whether the leader refused a waiting transaction since the last tick.
    leader_refused_waits: bool,
    batches: Batches,
    pacing: Pacing,
    round_trips: RoundTrips,
    fitness: Fitness,
    gave_way: Option<GaveWay>,
    read_rounds: ReadRounds,
    gathering_reads: Gathering,
    gathering_writes: Gathering,
    compaction: Compaction,
    retention: Retention,
    /// The members for which the log keeps more entries than usual.
    kept_for: Vec<NodeId>,
    copying: Copying,
    state: StateCheck,
    /// What the state may be used for, as last reported to the driver.
    serves: Serves,
    gossip: Gossip,
    integrity_scans: IntegrityScanSchedule,
    /// A pending command that this server proposed on its own. There is at most one.
    own_command: Option<Ctx>,
    outbox: Outbox,
}

impl Replica {
    /// `restored` is the content of the log, `log_size` its size, and `view` the state machine.
    pub fn new(config: ReplicaConfig, restored: Restored, log_size: LogSize, view: StateView) -> Self {
        assert!(restored.applied == view.applied, "the applied indexes of log and state machine differ");
        let removed = view.removed.contains(&config.member.node_id);
        let mut raft = Raft::new(config.raft.clone(), restored);
        let recovery = Recovery::new(config.applied_before, &mut raft, view.applied);
        let health = match (raft.is_state_invalid() && view.applied > LogIndex(0), raft.is_state_lost()) {
            (true, _) => StateHealth::Quarantined,
            (false, true) => StateHealth::Lost,
            (false, false) => StateHealth::Good,
        };
        let mut peers = Peers::new(config.member, config.level_min..=config.level);
        let formation = Formation::new(config.join_state.clone(), &peers, config.raft.heartbeat_ticks);
        peers.formed_with(
            formation.founders().map(|founders| founders.incarnations.clone()).unwrap_or_default(),
        );
        let mut this = Self {
            raft,
            state_started_at: view.position(),
            view,
            applying: Vec::new(),
            clock: Clock::new(config.clock_skew_max_ms),
            outage: None,
            peers,
            formation,
            leader_watch: LeaderWatch::new(config.leaderless_wait_ms),
            has_reported_leader: false,
            lag: Lag::default(),
            refusal: None,
            histories: Histories::default(),
            conflict: None,
            limits: Limits::new(&config),
            recovery,
            room: Room::default(),
            stalls: Stalls::new(config.raft.disk_stall_ticks),
            reports: Reports::default(),
            requests: Requests::new(1 + (config.raft.seed >> 16)),
            queue: Queue::default(),
            retries: Retries::default(),
            waits: Waits::default(),
            turns: TurnsOfTerm::default(),
            leader_refused_waits: false,
            batches: Batches::new(&config),
            pacing: Pacing::new(&config),
            round_trips: RoundTrips::default(),
            fitness: Fitness::default(),
            gave_way: None,
            read_rounds: ReadRounds::default(),
            gathering_reads: Gathering::new(config.concurrent_requests_min),
            gathering_writes: Gathering::new(config.concurrent_requests_min),
            compaction: Compaction::new(config.compaction, log_size, config.log_share_bytes_max),
            retention: Retention::new(config.retention_ticks),
            kept_for: Vec::new(),
            copying: Copying::default(),
            state: StateCheck::new(health),
            serves: Serves::default(),
            gossip: Gossip::new(config.raft.heartbeat_ticks),
            integrity_scans: IntegrityScanSchedule::new(config.scan_every_ms),
            own_command: None,
            outbox: Outbox::default(),
            config,
        };
        this.report_addresses();
        if removed {
            this.check_members();
        }
        this
    }

    pub fn step(&mut self, now: Now, event: Event) {
        match event {
            Event::Tick => self.tick(now),
            Event::Request(request) => self.admit(now, request),
            Event::Peer { from, batch } => self.receive(now, from, batch),
            Event::Arriving(from) if !self.peers.is_connected(from) || self.histories.contradicts(from) => {}
            Event::Arriving(from) => self.raft.step(Input::Arriving(from)),
            Event::PeerConnected { member, level } => self.peer_connected(member, level),
            Event::Refused { reason, kind } => self.refused(reason, kind),
            Event::PeerLost(peer) => {
                self.turns.end_of_peer(self.turn_time(now), peer);
                self.peer_lost(now, peer);
            }
            Event::Persisted(write, written_bytes) => {
                self.compaction.synced(write, written_bytes);
                self.raft.step(Input::Persisted(write));
                self.fitness.compare(self.raft.durable(), now.monotonic_ms);
            }
            Event::Applied { outcomes, view } => self.applied(now, outcomes, view),
            Event::Answered(outcomes) => self.answered(outcomes),
            Event::ApplyingFailed { reason } => self.applying_failed(now, reason),
            Event::Satisfied(satisfied) => self.waits.set_satisfied(satisfied),
            Event::ClientGone(ctx) => self.cancel(ctx),
            // The state is invalid or being replaced, so its scans do not matter.
            Event::IntegrityScanDone(_) | Event::IntegrityScanFailed { .. }
                if !self.state.takes_integrity_scans() => {}
            Event::IntegrityScanDone(digest) => self.integrity_scan_done(digest),
            Event::IntegrityScanFailed { index, reason } => self.integrity_scan_failed(index, reason),
            Event::LogCorrupted { last, reason } => self.log_corrupted(last, reason),
            Event::Fetched { purpose, entries } => {
                if purpose == FetchPurpose::Apply {
                    self.stalls.fetched(now.monotonic_ms);
                }
                self.raft.step(Input::Fetched { purpose, entries });
            }
            Event::FormationStored => self.formation_stored(),
            Event::StatePersisted(index) => self.state_persisted(index),
            Event::SnapshotBegun(position) => self.copying.begun(position),
            Event::SnapshotReady(snapshot) => self.snapshot_ready(snapshot),
            Event::SnapshotFailed => self.snapshot_failed(),
            Event::Space(space) => self.space_measured(now, space),
            Event::IndexFull(is_full) => self.room.is_index_full = is_full,
            Event::Probed(size) => self.probed(now, size),
            Event::StateDropped => self.state_dropped(),
            Event::TransferLeadership { to } => self.transfer_leadership(to),
            Event::Watched(is_watched) => self.raft.step(Input::Watched(is_watched)),
            Event::MayBeOldCopy => self.raft.flag_damaged(),
            Event::ShutDown => {
                self.limits.shut_down();
                self.shut_down_waits();
            }
        }
    }

    /// Returns the effects of all events since the last call, in order.
    pub fn take_effects(&mut self, now: Now) -> Vec<Effect> {
        self.settle_outage();
        if self.raft.is_leader() {
            // Its first messages carry its log time, if possible.
            self.knows_log_time(now);
        }
        self.process_queue(now);
        for action in self.raft.take_actions() {
            self.act(now, action);
        }
        self.update_readiness(now);
        let health = self.health();
        let serves = if self.conflict.is_some() { Serves::NOTHING } else { health.serves() };
        if std::mem::replace(&mut self.serves, serves) != serves {
            self.outbox.effect(Effect::Serve(serves));
        }
        self.recovery.update(&self.raft, self.view.applied);
        self.answer_reads();
        if health.may_compact() && self.compaction.begins(self.view.applied) {
            self.outbox.effect(Effect::PersistState);
        }
        for effect in self.waits.take_effects() {
            self.outbox.effect(effect);
        }
        let log_time_ms = self.log_time_to_send_ms(now).filter(|_| self.outage.is_none());
        let (clock_ms, log_time_ms) = (now.wall_ms, log_time_ms.unwrap_or(0));
        let digests =
            if self.conflict.is_some() { PeerBatch::default() } else { self.state.own_digests(&self.view) };
        self.check_invariants();
        self.outbox.take(&PeerBatch { clock_ms, log_time_ms, ..digests })
    }

    /// See [`Raft::evictable_bytes`].
    pub fn evictable_bytes(&self) -> usize {
        self.raft.evictable_bytes()
    }

    /// The number of upcoming ticks that cause no action unless another event arrives; see [`Raft::quiet_ticks`]. 0
    /// while a request is pending or a key may expire, because these deadlines are not counted in ticks.
    pub fn quiet_ticks(&self) -> u32 {
        let (leads, health) = (self.raft.is_leader(), self.health());
        let expires = leads && (self.view.next_deadline_ms.is_some() || self.turns.are_active());
        let must_transfer = leads && (!health.is_usable() || self.fitness.needs_ticks(self.room.is_short()));
        let is_time_wrong = leads && self.clock.is_cluster_time_wrong();
        if self.active_requests() > 0 || expires || must_transfer || health.is_disputed() || is_time_wrong {
            0
        } else {
            let gossip = self.gossip.quiet_ticks(self.view.applied).min(self.formation.quiet_ticks());
            self.raft.quiet_ticks().min(gossip).min(self.stalls.quiet_ticks())
        }
    }

    /// The time of [`Now::monotonic_ms`] at which to call [`Self::take_effects`] even without an event: until then,
    /// requests wait for others to share a batch, or for their conditions.
    pub fn wake_at_ms(&self) -> Option<u64> {
        let (reads, writes) = (self.gathering_reads.until_ms(), self.gathering_writes.until_ms());
        let (round, batch) = (self.read_rounds.until_ms(), self.batches.until_ms());
        [reads, writes, round, batch, self.waits.next_end_ms()].into_iter().flatten().min()
    }

    /// The number of pending requests, without the transactions that wait for their conditions.
    fn active_requests(&self) -> usize {
        self.requests.len() - self.waits.idle()
    }

    pub fn id(&self) -> NodeId {
        self.raft.id()
    }

    /// The conditions of waiting transactions that could be tried next. The simulator checks that none of them holds
    /// at a leader that has processed the last applied entries.
    pub fn untried_conditions(&self, now: Now) -> Vec<(&MapName, &[Condition])> {
        // Without log time, a leader cannot propose anything.
        let may_try = !self.is_level_due() && self.log_time_to_send_ms(now).is_some();
        if may_try { self.waits.untried() } else { Vec::new() }
    }

    /// Whether this server is the leader, as far as it knows.
    pub fn leads(&self) -> bool {
        self.raft.is_leader()
    }

    /// The current leader, if known.
    pub fn leader(&self) -> Option<NodeId> {
        self.raft.leader()
    }

    /// The latest term that this server has seen.
    pub fn term(&self) -> raftmap_raft::Term {
        self.raft.term()
    }

    /// The commit index as far as this server knows it.
    pub fn commit(&self) -> LogIndex {
        self.raft.commit()
    }

    pub fn status(&self) -> ReplicaStatus {
        ReplicaStatus {
            raft: self.raft.status(),
            formation_wait: self.formation.formation_wait(&self.peers),
            unready: self.unready(),
            state: self.health(),
            requests: self.active_requests(),
            waits: self.waits.len(),
            slows_writes: self.pacing.is_limited(),
            gave_way: self.gave_way.filter(|gave_way| self.raft.leader() == Some(gave_way.to)),
            log_time_ms: self.view.log_time_ms,
            clock: self.clock.status(),
            digest: self.view.digest,
            level: self.view.level,
            connected: self.peers.ids().collect(),
            applied_by: self.peers.ids().map(|id| (id, self.reports.applied(id))).collect(),
            round_trips_ms: self.round_trips.last_ms(),
            log_bytes: self.compaction.log_bytes(),
            log_kept_for: self.kept_for.clone(),
            space: self.room.space(),
            refuses_puts: self.space_refusal().is_some(),
            membership: self.raft.membership().clone(),
            member_addresses: self.view.member_addresses.clone(),
            members_index: self.view.members_index,
        }
    }

    fn health(&self) -> StateHealth {
        self.state.health(self.view.applied, self.raft.base().index)
    }

    fn cluster(&self) -> Cluster<'_> {
        Cluster::of(&self.raft, &self.peers)
    }

    // Ticks.

    fn tick(&mut self, now: Now) {
        self.raft.step(Input::Tick);
        self.leader_refused_waits = false;
        self.retention.tick();
        self.refuse_long_held(now);
        let (applied, leader) = (self.view.applied, self.raft.leader());
        let has_leader = self.cluster().reachable_leader().is_some();
        for (ctx, mut failure) in self.requests.overdue(now.monotonic_ms, applied, leader) {
            if !has_leader
                && (failure.reason, failure.outcome) == (Reason::Deadline, raftmap_raft::Outcome::NotApplied)
            {
                failure.reason = self.no_leader();
            }
            self.respond(ctx, Err(failure));
        }
        if self.leader_watch.tick(now, has_leader, self.formation.is_new()) {
            self.fail_queued(&Failure::not_applied(self.no_leader(), None));
            self.fail_waits_at_leader();
        }
        let notices = self.state.tick(Cluster::of(&self.raft, &self.peers));
        self.handle_state_notices(notices);
        self.check_stages(now);
        self.check_fitness(now);
        if self.formation.tick() {
            self.send_formation();
            if let Some(formation_wait) = self.formation.take_changed(&self.peers) {
                self.outbox.notice(Notice::FormationWait(formation_wait));
            }
        }
        if self.gossip.tick(self.view.applied) {
            self.send_vitals();
        }
        // A removed leader stays connected until another one is elected, so check again.
        if self.peers.any_removed(&self.view) {
            self.check_members();
        }
        self.compare_clocks(now);
        if self.raft.is_leader() {
            self.adapt_to_followers(now);
            self.run_next_task(now);
        }
    }

    fn receive(&mut self, now: Now, from: NodeId, mut batch: PeerBatch) {
        // These messages were sent before the server was refused.
        if !self.peers.is_connected(from) || !self.shares_history(from, &batch) {
            return;
        }
        self.clock.record_peer_clock(from, batch.clock_ms, now);
        self.retention.record_applied(from, batch.applied);
        self.reports.set_applied(from, batch.applied, now.monotonic_ms);
        self.pacing.reported(from, batch.applied, now.monotonic_ms);
        let notices = self.state.receive_digests(from, &batch, Cluster::of(&self.raft, &self.peers));
        self.handle_state_notices(notices);
        let mut led = None;
        for message in std::mem::take(&mut batch.messages) {
            match message {
                PeerMessage::Raft(message) => match message.validate() {
                    Ok(()) if !self.has_room_for(from, &message) => {}
                    Ok(()) => {
                        if message.term == self.raft.term() {
                            self.time_reply(now, from, &message.body);
                        }
                        if matches!(message.body, Body::Append(_) | Body::Heartbeat(_)) {
                            led = Some(message.term);
                        }
                        let offer = match &message.body {
                            Body::SnapshotOffer(offer) => Some(offer.base),
                            _ => None,
                        };
                        self.raft.step(Input::Receive { from, message });
                        if let Some(base) = offer {
                            self.check_offered_snapshot(from, base);
                        }
                    }
                    Err(error) => {
                        let reason = error.to_string();
                        self.outbox.effect(Effect::RefusePeer {
                            peer: from,
                            reason,
                            kind: RefusalKind::Temporary,
                        });
                        return;
                    }
                },
                PeerMessage::Formation(message) => self.receive_formation(from, message),
                PeerMessage::Vitals(vitals) => self.reports.set_vitals(from, vitals),
                // It was compared before the batch was processed.
                PeerMessage::History(_) => {}
                PeerMessage::AskRoom => self.answer_room_question(from),
                PeerMessage::HasRoom => self.follower_has_room(now, from),
                PeerMessage::MemberCall(call) => self.admit_forwarded_call(now, from, *call),
                PeerMessage::Forward(forward) => self.admit_forwarded(now, from, forward),
                PeerMessage::ForwardReply(ForwardReply { sequence, result }) => {
                    if let Some(ctx) = self.requests.forwarded_as(from, sequence) {
                        self.respond_or_wait(ctx, result);
                    }
                }
                PeerMessage::GiveUp { sequence } => self.cancel_forwarded(from, sequence),
            }
        }
        self.receive_log_time(now, from, &batch, led);
    }

    fn time_reply(&mut self, now: Now, from: NodeId, reply: &Body) {
        match reply {
            Body::HeartbeatReply(reply) => {
                self.round_trips.heartbeat_answered(from, reply.round, now.monotonic_ms)
            }
            Body::AppendReply(AppendReply { result: AppendResult::Accepted { matched }, .. }) => {
                self.fitness.acknowledged(from, *matched, now.monotonic_ms);
            }
            _ => {}
        }
    }

    // State machine and log.

    fn answered(&mut self, outcomes: Vec<Outcome>) {
        for outcome in outcomes {
            self.answer_retries(&outcome);
            let Outcome { index, result } = outcome;
            if let (Ok(nth), Ok(answer)) = (self.applying.binary_search_by_key(&index, |it| it.0), result) {
                let (_, ctx) = self.applying.remove(nth);
                self.respond(ctx, Ok(answer));
            }
        }
    }

    fn applied(&mut self, now: Now, outcomes: Vec<Outcome>, mut view: StateView) {
        self.check_applied(&outcomes, &view);
        let proposals = std::mem::take(&mut self.applying);
        let mut proposals = proposals.into_iter().peekable();
        for outcome in outcomes {
            self.answer_retries(&outcome);
            if let Some((_, ctx)) = proposals.next_if(|proposal| proposal.0 == outcome.index) {
                let refused = |refusal| Failure::not_applied(Reason::Refused(refusal), None);
                let result = outcome.result.map_err(refused);
                self.respond_or_wait(ctx, result);
            }
        }
        assert!(proposals.peek().is_none(), "a proposal was applied and has no outcome");
        // Waiting transactions are proposed before any later request.
        self.waits.set_satisfied(std::mem::take(&mut view.satisfied));
        self.raft.step(Input::Applied(view.applied));
        self.stalls.applied(now.monotonic_ms);
        self.clock.advance_to(view.log_time_ms, now);
        let before = std::mem::replace(&mut self.view, view);
        if self.view.terms.starts().last() != before.terms.starts().last() {
            self.terms_changed();
        }
        if self.view.time_offset != before.time_offset {
            self.clock.corrected();
            self.turns.time_corrected(self.turn_time(now));
        }
        let notices = self.state.applied(&self.view, Cluster::of(&self.raft, &self.peers));
        self.handle_state_notices(notices);
        let (level, level_rose) = (self.view.level, self.view.level > before.level);
        if level_rose {
            self.outbox.notice(Notice::LevelRaised { level });
        }
        let members_changed = before.member_records() != self.view.member_records();
        if members_changed {
            self.report_addresses();
        }
        if members_changed || level_rose {
            self.check_members();
        }
        // An entry removes a limited number of expired rows, so continue without waiting for a tick. Requests that
        // need a feature level do not wait for a tick either.
        let expired_remain =
            self.view.next_deadline_ms.is_some_and(|deadline_ms| deadline_ms <= self.view.log_time_ms);
        if (expired_remain || self.is_raising_level()) && self.raft.is_leader() {
            self.run_next_task(now);
        }
    }

    fn applying_failed(&mut self, now: Now, reason: String) {
        if self.health().is_usable() {
            self.integrity_scan_failed(self.view.applied, reason);
        }
        // Otherwise, this server stops.
        if !self.health().is_usable() {
            self.applying.clear();
            self.stalls.applied(now.monotonic_ms);
            self.raft.abandon_applying();
        }
    }

    fn integrity_scan_done(&mut self, digest: StateDigest) {
        self.gossip.send_soon();
        let notices = self.state.integrity_scan_done(digest, Cluster::of(&self.raft, &self.peers));
        self.handle_state_notices(notices);
    }

    fn integrity_scan_failed(&mut self, index: LogIndex, reason: String) {
        match self.state.integrity_scan_failed(index, reason, Cluster::of(&self.raft, &self.peers)) {
            Ok(notices) => self.handle_state_notices(notices),
            Err(reason) => self.outbox.effect(Effect::Stop { reason, kind: StopKind::StateUnreadable }),
        }
    }

    /// Reports findings about the servers' states to the operator, and acts on them.
    fn handle_state_notices(&mut self, notices: Vec<Notice>) {
        for notice in notices {
            self.outbox.notice(notice.clone());
            match notice {
                Notice::Quarantined { .. } | Notice::StateUnreadable { .. } => {
                    self.raft.step(Input::InvalidateState);
                    self.fail_state_requests(Reason::Quarantined);
                }
                Notice::StatesDiffer => {
                    self.fail_state_requests(Reason::StatesDiffer);
                    self.fail_queued(&Failure::not_applied(Reason::StatesDiffer, self.raft.leader()));
                }
                _ => {}
            }
        }
    }

    fn fail_state_requests(&mut self, reason: Reason) {
        for (ctx, failure) in self.requests.failures_without_state(reason, self.raft.leader()) {
            self.respond(ctx, Err(failure));
        }
    }

    // Actions of consensus.

    fn act(&mut self, now: Now, action: Action) {
        match action {
            Action::Write(write) => {
                self.compaction.wrote(&write);
                self.outbox.effect(Effect::Write(write));
            }
            Action::Send { to, message } => match self.peers.delivery(to, &message) {
                Delivery::Send => {
                    match &message.body {
                        Body::Heartbeat(heartbeat) => {
                            self.round_trips.heartbeat_sent(to, heartbeat.round, now.monotonic_ms);
                        }
                        // An earlier report may have been dropped from a full queue.
                        Body::SnapshotOffer(_) => self.send_history(to),
                        _ => {}
                    }
                    self.outbox.send(to, PeerMessage::Raft(message));
                }
                Delivery::Withhold => {}
                Delivery::Refuse(objection) => self.refuse_peer(to, objection),
            },
            Action::Apply { entries, proposals } => {
                self.check_entries_to_apply(&entries, &proposals);
                self.applying = proposals;
                self.stalls.applying(entries.len(), now.monotonic_ms);
                self.outbox.effect(Effect::Apply(entries));
            }
            Action::Fetch { purpose, from, to, max_bytes } => {
                if purpose == FetchPurpose::Apply {
                    self.stalls.fetching(now.monotonic_ms);
                }
                self.outbox.effect(Effect::Fetch { purpose, from, to, max_bytes });
            }
            Action::FetchSnapshot { from, at_least } => self.fetch_snapshot(now, from, at_least),
            Action::Install { state, position } => {
                assert!(position.index >= self.view.applied, "a snapshot would undo applied entries");
                self.state_started_at = position;
                let notices = self.state.snapshot_installing();
                self.handle_state_notices(notices);
                self.outbox.effect(Effect::Install { state, position });
            }
            Action::Discard { state } => self.outbox.effect(Effect::Discard(state)),
            Action::ReadReady { ctx, index } => {
                self.read_rounds.confirmed(ctx, now.monotonic_ms);
                self.lag.read_confirmed();
                self.requests.confirmed(ctx, index, self.view.applied);
            }
            Action::Failed { ctx, reason, outcome } => self.raft_failed(ctx, reason, outcome),
            Action::Event(event) => self.raft_event(event),
        }
    }

    fn raft_event(&mut self, event: RaftEvent) {
        match &event {
            RaftEvent::Following { leader, .. } => {
                self.fail_forwards_except_to(*leader);
                self.forget_leadership();
            }
            RaftEvent::Repaired { .. } => {
                self.check_state_matches_log();
                if let Some(joined) = self.formation.take_joined() {
                    if joined == Joined::Accepted {
                        self.outbox.effect(Effect::StoreFormation(None));
                        self.send_formation();
                    }
                    return self.outbox.notice(Notice::Joined(joined));
                }
            }
            RaftEvent::Contradicted { by } => return self.withdrew(*by),
            RaftEvent::Leading { .. } => {
                self.fail_forwards_except_to(None);
                self.forget_leadership();
            }
            _ => {}
        }
        self.outbox.notice(Notice::Raft(event));
    }

    /// Called when the role of this server changes.
    fn forget_leadership(&mut self) {
        for ctx in self.retries.drain() {
            self.respond(ctx, Err(Failure::unknown(Reason::LeadershipLost, self.raft.leader())));
        }
        self.batches.clear();
        self.pacing = Pacing::new(&self.config);
        self.round_trips = RoundTrips::default();
        self.read_rounds = ReadRounds::default();
        self.fitness.forget_term();
    }

    /// A damaged log may not match the state machine at the start. After a leader has repaired the log, it must.
    fn check_state_matches_log(&mut self) {
        let LogPosition { term, index } = self.state_started_at;
        // The state is lost and will be replaced.
        if index < self.raft.base().index {
            return;
        }
        let log_term = self.raft.term_at(index);
        if log_term != Some(term) {
            let log_term = log_term.map_or_else(|| "no entry".to_owned(), |term| format!("term {term}"));
            let reason = format!(
                "its state machine ends at index {index} in term {term}, but the leader's log has {log_term} \
                 there: they do not belong together; if a disk was rolled back, save this server's data with \
                 `raftmap recover`; then replace it by one with a new ID and an empty data directory"
            );
            self.outbox.effect(Effect::Stop { reason, kind: StopKind::StateOfOtherLog });
        }
    }
}
