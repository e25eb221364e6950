//! Drives the replica: waits for events, passes them to the replica, and carries out the effects that it returns. The
//! driver is a task, so that it can share a thread with the peer connections; see [`super::runtimes`].

use std::collections::HashMap;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use foldhash::fast::RandomState;
use raftmap_raft::{Ctx, Entry, NodeId};
use raftmap_replica::{
    ClockStatus, Effect, Event, Notice, Now, Replica, ReplicaStatus, Request, Stall, StateHealth, Ticks,
    Unready,
};
use tokio::sync::{oneshot, watch};
use tokio::time::{Sleep, sleep_until};

use super::addresses::AddressBook;
use super::clocks::{Clocks, ClusterClock};
use super::failstop::{Failstop, NodeError, NodeStop};
use super::formation::{FormationKeeper, fence_lost};
use super::inbox::{Inbound, InboxReceiver, Reply, Response};
use super::large_answers::LargeAnswers;
use super::meters::Meters;
use super::notices::log_notice;
use super::snapshots::SnapshotFetcher;
use super::state::StateSlot;
use super::traces::Traces;
use super::wakes;
use super::workers::{FetchJob, LogJob, LogQueues, StateJob, StateObserver, StateQueue};
use crate::observe::memory_bytes;
use crate::observe::traces::Tracer;
use crate::peers::{PeerEvent, PeerInfo, Peers, Refusal};

/// Maximum number of events that are processed before their effects are carried out. What is processed together shares
/// a batch.
const STEPS_MAX: usize = 8192;
/// Interval at which the engine is checked and gauges are updated.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The queues, handles and settings that the driver uses.
pub(crate) struct DriverHandles {
    pub(crate) tick: Duration,
    pub(crate) data_dir: PathBuf,
    pub(crate) log: LogQueues,
    /// The queue of the state machine.
    pub(crate) state_jobs: StateQueue,
    pub(crate) state: StateSlot,
    pub(crate) observer: Arc<dyn StateObserver>,
    pub(crate) formation: FormationKeeper,
    pub(crate) peers: Arc<Peers>,
    pub(crate) addresses: Arc<AddressBook>,
    pub(crate) snapshots: SnapshotFetcher,
    /// The addresses of this server, in the format of `raftmap member`.
    pub(crate) own_addresses: String,
    pub(crate) ready: Published<bool>,
    /// The leader, as far as this server knows it.
    pub(crate) leader: Published<Option<NodeId>>,
    /// The stage in which this server is stuck.
    pub(crate) stall: watch::Sender<Option<Stall>>,
    /// See [`Replica::refusal`].
    pub(crate) refusal: watch::Sender<Option<Unready>>,
    /// The latest term that this server has seen.
    pub(crate) term: Arc<AtomicU64>,
    pub(crate) failstop: Failstop,
    pub(crate) meters: Arc<Meters>,
    pub(crate) cluster_clock: ClusterClock,
    pub(crate) tracer: Tracer,
}

/// What the driver tells the node's handles. It returns to its default when the driver ends.
pub(crate) struct Published<T: Default + PartialEq>(pub(crate) watch::Sender<T>);

impl<T: Default + PartialEq> Published<T> {
    fn set(&self, value: T) {
        self.0.send_if_modified(|current| std::mem::replace(current, value) != *current);
    }
}

impl<T: Default + PartialEq> Drop for Published<T> {
    fn drop(&mut self) {
        self.set(T::default());
    }
}

/// The driver of a replica.
pub(crate) struct Driver {
    replica: Replica,
    inbox: InboxReceiver,
    handles: DriverHandles,
    replies: HashMap<Ctx, Reply, RandomState>,
    large_answers: LargeAnswers,
    began: Instant,
    clocks: Clocks,
    ticks: Ticks,
    traces: Traces,
    /// Committed entries. They are applied after messages and log writes were passed on.
    committed: Vec<Vec<Entry>>,
    /// Status requests are answered last, so that a status never shows what the driver has not carried out yet.
    status_requests: Vec<oneshot::Sender<ReplicaStatus>>,
    /// Whether there are watchers, as last reported to the replica.
    is_watched: bool,
    stopping: bool,
}

impl Drop for Driver {
    /// A shutdown waits for the other threads, so they must not wait for file descriptors any longer.
    fn drop(&mut self) {
        self.handles.failstop.retry_scope.end();
        self.handles.state.get().engine.stop_retrying();
    }
}

impl Driver {
    pub(crate) fn new(replica: Replica, inbox: InboxReceiver, handles: DriverHandles) -> Self {
        let (replies, began) = (HashMap::default(), Instant::now());
        let ticks = Ticks::new(handles.tick, began.elapsed());
        let (traces, clocks) = (Traces::new(handles.tracer.clone()), inbox.clocks);
        Self {
            replica,
            inbox,
            handles,
            replies,
            large_answers: LargeAnswers::new(crate::memory::limit_bytes()),
            began,
            clocks,
            ticks,
            traces,
            committed: Vec::new(),
            status_requests: Vec::new(),
            is_watched: false,
            stopping: false,
        }
    }

    /// Runs until it is stopped or the node fails. The replies of waiting requests are then dropped, which tells
    /// callers that the node has stopped.
    ///
    /// # Errors
    /// Fails if the replica stops the node, or if the engine has failed.
    pub(crate) async fn run(mut self) -> Result<(), NodeError> {
        let mut next_check = Instant::now();
        let mut timer = Box::pin(sleep_until(next_check.into()));
        while !self.stopping && !self.handles.failstop.has_failed() {
            let due = self.ticks.due(self.replica.quiet_ticks());
            let wake_at = self.replica.wake_at_ms().map(|until_ms| self.clocks.instant_of(until_ms));
            let due = wake_at.map_or(self.began + due, |wake_at| wake_at.min(self.began + due));
            let first = self.wait(timer.as_mut(), due.min(next_check)).await;
            for _ in 0..self.ticks.take_elapsed(self.began.elapsed()) {
                self.tick();
            }
            self.report_watchers();
            self.process(first);
            if self.ticks.is_due(self.began.elapsed()) {
                self.tick();
            }
            self.handles.term.store(self.replica.term().0, Ordering::Relaxed);
            wakes::together(|| self.carry_out())?;
            if !self.committed.is_empty() {
                // Lets the peer connections send first, if they share this thread.
                tokio::task::yield_now().await;
                if !self.replica.leads() && !self.is_watched {
                    // Lets the log thread run first: the leader waits for this server's log, and no one for its state.
                    std::thread::yield_now();
                }
                self.apply()?;
            }
            self.handles.leader.set(self.replica.leader());
            self.handles.ready.set(self.replica.is_ready());
            for reply in self.status_requests.drain(..) {
                let _caller_gone = reply.send(self.replica.status());
            }
            let now = Instant::now();
            if now >= next_check {
                // The engine's own threads may fail, and an apply would then wait for them forever.
                self.handles.state.check(self.replica.status().space)?;
                self.set_gauges();
                next_check = now + CHECK_INTERVAL;
            }
        }
        Ok(())
    }

    /// Waits for the next event, at most until `until`.
    async fn wait(&mut self, mut timer: Pin<&mut Sleep>, until: Instant) -> Option<Inbound> {
        loop {
            // Resetting the timer costs an extra wake-up of the thread. So a timer that is set too early is left as it
            // is: usually an event arrives before it fires.
            if timer.is_elapsed() || timer.deadline() > until.into() {
                timer.as_mut().reset(until.into());
            }
            tokio::select! {
                biased;
                first = self.inbox.receiver.recv() => {
                    self.stopping |= first.is_none();
                    return first;
                }
                () = timer.as_mut() => {}
            }
            if Instant::now() >= until {
                return None;
            }
        }
    }

    fn tick(&mut self) {
        let now = self.now();
        self.replica.step(now, Event::Tick);
        self.handles.cluster_clock.set(self.replica.cluster_time_ms(now));
    }

    /// A new watcher need not wake the driver: it has nothing to wait for until the next entry arrives.
    fn report_watchers(&mut self) {
        let is_watched = self.handles.observer.has_watchers();
        if std::mem::replace(&mut self.is_watched, is_watched) != is_watched {
            self.replica.step(self.now(), Event::Watched(is_watched));
        }
    }

    /// Processes `first` and all events that have arrived since.
    fn process(&mut self, first: Option<Inbound>) {
        let Some(first) = first else { return };
        let now = self.now();
        self.step(now, first);
        for _ in 1..STEPS_MAX {
            match self.inbox.receiver.try_recv() {
                Ok(inbound) => self.step(now, inbound),
                Err(_) => break,
            }
        }
    }

    fn step(&mut self, now: Now, inbound: Inbound) {
        match inbound {
            Inbound::Requests(requests) => {
                self.inbox.requests_taken(requests.len());
                requests.into_iter().for_each(|(request, reply)| self.request(now, request, reply));
            }
            Inbound::Waiting(request, reply) => self.request(now, request, reply),
            Inbound::ClientGone(ctx) => {
                self.replies.remove(&ctx);
                self.traces.cancelled(ctx);
                self.replica.step(now, Event::ClientGone(ctx));
            }
            Inbound::Event(event) => {
                self.traces.event(&event);
                self.replica.step(now, event);
            }
            Inbound::Peer(event) => self.peer_event(now, event),
            Inbound::Status(reply) => self.status_requests.push(reply),
            Inbound::HoldApplying(released) => self.handles.state_jobs.send(StateJob::Hold(released)),
            Inbound::Stop => self.stopping = true,
        }
    }

    fn peer_event(&mut self, now: Now, event: PeerEvent) {
        match event {
            PeerEvent::Connected { member, info: PeerInfo { level, .. } } => {
                self.replica.step(now, Event::PeerConnected { member, level });
            }
            PeerEvent::Lost(peer) => self.replica.step(now, Event::PeerLost(peer)),
            PeerEvent::Arriving(peer) => self.replica.step(now, Event::Arriving(peer)),
            // Dropping `_room` makes room for the next batch.
            PeerEvent::Received { from, batch, room: _room } => {
                self.replica.step(now, Event::Peer { from, batch });
            }
            PeerEvent::Refused { refusal: Refusal { reason, kind }, by: _ } => {
                self.replica.step(now, Event::Refused { reason, kind });
            }
        }
    }

    #[inline]
    fn request(&mut self, now: Now, request: Request, reply: Reply) {
        self.replies.insert(request.ctx, reply);
        self.traces.submitted(request.ctx, request.trace.as_ref(), &request.kind);
        self.replica.step(now, Event::Request(request));
    }

    fn carry_out(&mut self) -> Result<(), NodeError> {
        let now = self.now();
        let effects = self.replica.take_effects(now);
        self.traces.effects(&effects, self.replica.commit(), self.replica.leads());
        for effect in effects {
            match effect {
                // If the worker is gone, it has failed, and the node stops with its error.
                Effect::Write(write) => drop(self.handles.log.writes.send(LogJob::Write(write))),
                Effect::RecordApplied(position) => {
                    drop(self.handles.log.writes.send(LogJob::RecordApplied(position)))
                }
                Effect::Probe => drop(self.handles.log.fetches.send(FetchJob::Probe)),
                Effect::DropState => {
                    self.apply()?;
                    self.handles.state_jobs.send(StateJob::Drop);
                }
                Effect::Apply(entries) => self.committed.push(entries),
                Effect::PersistState => {
                    self.apply()?;
                    self.handles.state_jobs.send(StateJob::Persist);
                }
                Effect::Install { state, position: _ } => {
                    self.apply()?;
                    self.handles.state_jobs.send(StateJob::Install(state));
                }
                Effect::FetchSnapshot { from, at_least } => self.handles.snapshots.fetch(from, at_least),
                Effect::CancelSnapshot => self.handles.snapshots.cancel(),
                Effect::Discard(state) => self.handles.snapshots.discard(state)?,
                Effect::Fetch { purpose, from, to, max_bytes } => {
                    drop(self.handles.log.fetches.send(FetchJob::Entries { purpose, from, to, max_bytes }));
                }
                Effect::Subscribe { number, awaited } => self.handles.state_jobs.subscribe(number, awaited),
                Effect::Unsubscribe { number } => self.handles.state_jobs.unsubscribe(number),
                Effect::Send { to, batch } => self.handles.peers.send(to, batch),
                Effect::RefusePeer { peer, reason, kind } => {
                    self.handles.peers.refuse(peer, Refusal { reason, kind });
                }
                Effect::StoreFormation(record) => self.handles.formation.store(record)?,
                Effect::UpdateAddresses { member_addresses, removed, index } => {
                    self.handles.addresses.update(index, &member_addresses, &removed);
                    self.handles.peers.locate(self.handles.addresses.peer_addresses());
                }
                Effect::Answer { ctx, result } => {
                    let result = result.and_then(|answer| self.large_answers.admit(answer));
                    self.respond(ctx, result.map(Some));
                }
                Effect::Read { ctx } => self.respond(ctx, Ok(None)),
                Effect::Serve(serves) => self.handles.state.serve(serves),
                Effect::Notice(notice) => {
                    match &notice {
                        Notice::Raft(raftmap_raft::Event::Leading { term, votes }) => {
                            self.handles.meters.elected(*term, votes);
                        }
                        Notice::Joined(_) | Notice::Raft(raftmap_raft::Event::Repaired { .. }) => {
                            self.handles.peers.set_damaged(false);
                        }
                        Notice::Stalled(_) | Notice::StallEnded => {
                            _ = self.handles.stall.send_replace(self.replica.stall())
                        }
                        Notice::Refusing(_) | Notice::RefusalEnded => {
                            _ = self.handles.refusal.send_replace(self.replica.refusal().cloned())
                        }
                        _ => {}
                    }
                    log_notice(&notice);
                }
                Effect::Stop { reason, kind } => {
                    let stop =
                        NodeStop::of_replica(kind, reason, self.replica.id(), &self.handles.own_addresses);
                    // It needs nobody to serve, so each restart would serve until it is refused again.
                    if matches!(stop.error, NodeError::DataLost { .. }) && self.replica.is_alone() {
                        fence_lost(&self.handles.data_dir, &stop.error.to_string());
                    }
                    self.handles.failstop.stop(stop.clone());
                    return Err(stop.error);
                }
            }
        }
        Ok(())
    }

    fn respond(&mut self, ctx: Ctx, response: Response) {
        if let Some(reply) = self.replies.remove(&ctx) {
            reply.send(response);
        }
    }

    fn apply(&mut self) -> Result<(), NodeError> {
        self.committed.drain(..).try_for_each(|entries| self.handles.state_jobs.apply(entries))
    }

    fn now(&self) -> Now {
        self.clocks.now()
    }

    #[expect(clippy::cast_precision_loss, reason = "a gauge")]
    fn set_gauges(&self) {
        let status = self.replica.status();
        let raft = &status.raft;
        metrics::gauge!("raftmap_term").set(raft.term.0 as f64);
        metrics::gauge!("raftmap_is_leader").set(f64::from(u8::from(raft.leader == Some(raft.id))));
        metrics::gauge!("raftmap_has_leader").set(f64::from(u8::from(raft.leader.is_some())));
        metrics::gauge!("raftmap_log_last_index").set(raft.last.index.0 as f64);
        metrics::gauge!("raftmap_log_durable_index").set(raft.durable.0 as f64);
        metrics::gauge!("raftmap_commit_index").set(raft.commit.0 as f64);
        metrics::gauge!("raftmap_applied_index").set(raft.applied.0 as f64);
        metrics::gauge!("raftmap_log_base_index").set(raft.base.index.0 as f64);
        metrics::gauge!("raftmap_log_bytes").set(status.log_bytes as f64);
        metrics::gauge!("raftmap_log_kept_for").set(status.log_kept_for.len() as f64);
        metrics::gauge!("raftmap_state_lost").set(f64::from(u8::from(!status.state.is_usable())));
        let is_state = |health| f64::from(u8::from(status.state == health));
        metrics::gauge!("raftmap_quarantined").set(is_state(StateHealth::Quarantined));
        metrics::gauge!("raftmap_states_differ").set(is_state(StateHealth::StatesDiffer));
        metrics::gauge!("raftmap_feature_level").set(f64::from(status.level));
        let ClockStatus { skew_ms, cluster_time_ahead_ms, .. } = status.clock;
        metrics::gauge!("raftmap_clock_ahead_seconds").set(skew_ms as f64 / 1000.0);
        metrics::gauge!("raftmap_cluster_time_ahead_seconds").set(cluster_time_ahead_ms as f64 / 1000.0);
        metrics::gauge!("raftmap_stuck").set(f64::from(u8::from(self.replica.stall().is_some())));
        let has_conflict = matches!(status.unready, Some(Unready::Conflict(_)));
        metrics::gauge!("raftmap_history_conflict").set(f64::from(u8::from(has_conflict)));
        metrics::gauge!("raftmap_ready").set(f64::from(u8::from(status.unready.is_none())));
        metrics::gauge!("raftmap_damaged").set(f64::from(u8::from(raft.damaged)));
        metrics::gauge!("raftmap_requests_waiting").set(status.requests as f64);
        metrics::gauge!("raftmap_transactions_waiting").set(status.waits as f64);
        metrics::gauge!("raftmap_peers_connected").set(status.connected.len() as f64);
        if let Some(memory_bytes) = memory_bytes() {
            metrics::gauge!("raftmap_memory_bytes").set(memory_bytes as f64);
        }
        if let Some(space) = status.space {
            metrics::gauge!("raftmap_disk_free_bytes").set(space.free_bytes as f64);
            metrics::gauge!("raftmap_disk_required_bytes").set(space.required_bytes() as f64);
            metrics::gauge!("raftmap_disk_nearly_full").set(f64::from(u8::from(space.is_low())));
        }
    }
}
