//! A run: executes the events of servers, network, clients and faults in order of time.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::panic::{AssertUnwindSafe, catch_unwind};

use fastrand::Rng;
use raftmap_log::FormationRecord;
use raftmap_raft::{Ctx, Entry, LogIndex, NodeId};
use raftmap_state::LEVEL_FIRST;

use crate::budget::Budget;
use crate::clients::{Attempt, Clients};
use crate::copy_model::Twin;
use crate::etcd_model::EtcdCalls;
use crate::events::{Scheduled, SimEvent};
use crate::large_model::LargeWrites;
use crate::network::{Network, RECONNECT_DELAY, Sending};
use crate::oracle::{Checked, Oracle, Violation, broken};
use crate::plan::Plan;
use crate::range_txns::{self, RangeTxns};
use crate::server::Server;
use crate::time::Time;
use crate::times::Times;
use crate::trace::Trace;
use crate::turn_model::TurnTakers;
use crate::versioned::{Ledger, WATCHERS, Watch};
use crate::watcher::Watcher;

/// The maximum time to settle after the end of all faults.
const SETTLE_TIMEOUT: Time = Time::secs(120);
/// The maximum time until an abandoned lock can be acquired. Includes a pause of a server, of up to 15 seconds.
const LOCK_TIMEOUT: Time = Time::secs(40);
/// The maximum time until a leader with a handicap has given way.
const HANDOVER_TIMEOUT: Time = Time::secs(20);
/// The maximum number of events, to detect an endless loop.
const EVENTS_MAX: u64 = 20_000_000;
/// The number of events between two checks whether the cluster is settled.
const EVENTS_PER_CHECK: u64 = 50;

/// The result of a run.
#[derive(Debug)]
pub struct Outcome {
    /// The broken guarantee, if any.
    pub violation: Option<Violation>,
    pub trace_hash: u64,
    /// The simulated duration.
    pub virtual_time: Time,
    /// The number of events.
    pub events: u64,
    /// The number of injected faults by kind.
    pub faults: BTreeMap<&'static str, u64>,
    /// The number of repairs by kind, including those that need no fault.
    pub repairs: BTreeMap<&'static str, u64>,
    /// The number of requests by outcome.
    pub calls: BTreeMap<&'static str, u64>,
    /// The number of checked cases of the versioned map, by kind.
    pub versioned: BTreeMap<&'static str, u64>,
    /// The number of committed entries.
    pub committed: u64,
}

/// The state of a run.
pub(crate) struct World {
    pub(crate) plan: Plan,
    pub(crate) now: Time,
    queue: BinaryHeap<Reverse<Scheduled>>,
    /// The number of events scheduled so far. It orders events with the same time.
    order: u64,
    events: u64,
    pub(crate) rng: Rng,
    pub(crate) servers: BTreeMap<NodeId, Server>,
    /// The events that wait for a paused server, each with the incarnation that it is for. An *incarnation* is one
    /// start of a server's process, by number.
    pub(crate) deferred: BTreeMap<NodeId, Vec<(Option<u64>, SimEvent)>>,
    pub(crate) network: Network,
    /// The slow links that are busy.
    pub(crate) sending: BTreeMap<(NodeId, NodeId), Sending>,
    /// Whether a server has stopped, or a leader has left its role to a better server.
    pub(crate) is_disturbed: bool,
    pub(crate) clients: Clients,
    pub(crate) watchers: Vec<Watcher>,
    pub(crate) watchers_rng: Rng,
    /// Checks the versioned map, if clients use it.
    pub(crate) ledger: Option<Ledger>,
    pub(crate) versioned_watches: Vec<Watch>,
    /// Half of the runs have them.
    pub(crate) etcd_calls: Option<EtcdCalls>,
    /// All entries that any server has applied.
    pub(crate) committed: Vec<Entry>,
    /// Checks log time and cluster time.
    pub(crate) times: Times,
    pub(crate) oracle: Oracle,
    /// Limits the damage to disks to what a cluster survives.
    pub(crate) large_writes: Option<LargeWrites>,
    pub(crate) turn_takers: Option<TurnTakers>,
    pub(crate) range_txns: Option<RangeTxns>,
    pub(crate) budget: Budget,
    pub(crate) trace: Trace,
    pub(crate) faults: BTreeMap<&'static str, u64>,
    pub(crate) repairs: BTreeMap<&'static str, u64>,
    /// The pending attempts of clients.
    pub(crate) attempts: BTreeMap<Ctx, Attempt>,
    pub(crate) faults_ended: bool,
    /// Whether a server has cancelled an outdated snapshot transfer since the faults ended.
    pub(crate) are_copies_too_slow: bool,
    /// A leader with a wrong state, and the server that sends snapshots in its place.
    pub(crate) replaced_sender: Option<(NodeId, NodeId)>,
    /// The number of requests that are not those of clients.
    pub(crate) own_requests: u64,
    /// Servers that were correctly informed that they were removed.
    pub(crate) notified_removed: BTreeSet<NodeId>,
    /// Servers that have recorded that they belong to a cluster.
    pub(crate) joined: BTreeSet<NodeId>,
    /// Entries that a server has applied incorrectly. No second server does, since the two could agree.
    pub(crate) misapplied: BTreeSet<LogIndex>,
    /// The highest feature level in any log.
    pub(crate) level_proposed: u8,
    /// The initial members and their feature level, once a server has stored them.
    pub(crate) founders: Option<FormationRecord>,
    /// By number; `None` once a twin has ended.
    pub(crate) twins: Vec<Option<Twin>>,
}

impl World {
    pub(crate) fn new(plan: Plan, trace: Trace) -> Self {
        // Each part has its own random numbers, so that skipping a fault does not change the requests of clients.
        let mut seeds = Rng::with_seed(plan.seed ^ 0x5EED);
        let mut rng = seeds.fork();
        let mut clients = Clients::new(&plan.environment, plan.nodes, seeds.fork());
        clients.uses_several_maps = plan.seed % 3 == 1;
        let ids = || (1..=plan.nodes).map(NodeId);
        let servers = ids().map(|id| (id, Server::new(id, &plan, &mut rng))).collect();
        Self {
            network: Network::new(plan.nodes, plan.environment.network, plan.environment.chaos),
            oracle: Oracle::new(plan.nodes, plan.voters),
            // Membership changes can leave three voters.
            budget: Budget::new(if plan.nodes > plan.voters { 3 } else { plan.voters }),
            deferred: ids().map(|id| (id, Vec::new())).collect(),
            servers,
            clients,
            trace,
            rng: seeds.fork(),
            watchers: Watcher::all(),
            watchers_rng: seeds.fork(),
            ledger: plan.environment.versioned.map(|usage| Ledger::new(usage, plan.environment.drift_ppm)),
            versioned_watches: (0..WATCHERS).map(|_| Watch::new(seeds.fork())).collect(),
            etcd_calls: seeds.bool().then(|| EtcdCalls::new(seeds.fork())),
            large_writes: (seeds.u32(..3) == 0).then(|| LargeWrites::new(seeds.fork())),
            turn_takers: (seeds.u32(..3) == 0).then(|| TurnTakers::new(seeds.fork())),
            range_txns: (seeds.u32(..3) == 0).then(|| RangeTxns::new(seeds.fork())),
            committed: Vec::new(),
            sending: BTreeMap::new(),
            is_disturbed: false,
            times: Times::default(),
            plan,
            now: Time(0),
            queue: BinaryHeap::new(),
            order: 0,
            events: 0,
            faults: BTreeMap::new(),
            repairs: BTreeMap::new(),
            attempts: BTreeMap::new(),
            faults_ended: false,
            are_copies_too_slow: false,
            replaced_sender: None,
            own_requests: 0,
            notified_removed: BTreeSet::new(),
            joined: BTreeSet::new(),
            misapplied: BTreeSet::new(),
            level_proposed: LEVEL_FIRST,
            founders: None,
            twins: Vec::new(),
        }
    }

    pub(crate) fn schedule(&mut self, delay: Time, event: SimEvent) {
        let incarnation = event
            .process()
            .filter(|_| event.dies_with_process())
            .and_then(|id| self.servers.get(&id))
            .map(|server| server.incarnation);
        self.order += 1;
        let (at, event) = (self.now + delay, Box::new(event));
        self.queue.push(Reverse(Scheduled { at, order: self.order, incarnation, event }));
    }

    /// Runs until the end, or until a guarantee is broken.
    pub(crate) fn run(mut self) -> Outcome {
        let ran = catch_unwind(AssertUnwindSafe(|| self.run_events()));
        let violation = match ran {
            Ok(Ok(())) => None,
            Ok(Err(violation)) => Some(violation),
            Err(panic) => Some(Violation(format!("broken invariant: {}", message_of(panic.as_ref())))),
        };
        if let Some(violation) = &violation {
            self.trace.text(self.now, || format!("BROKEN: {violation}"));
        }
        Outcome {
            violation,
            trace_hash: self.trace.hash(),
            virtual_time: self.now,
            events: self.events,
            faults: self.faults.clone(),
            repairs: self.repairs.clone(),
            calls: self.clients.counts(),
            versioned: self.ledger.map(|ledger| ledger.counts.0).unwrap_or_default(),
            committed: self.oracle.committed() as u64,
        }
    }

    fn run_events(&mut self) -> Checked {
        for id in self.ids() {
            self.schedule(Time(id.0), SimEvent::Start(id));
        }
        for pair in self.network.pairs() {
            let delay = RECONNECT_DELAY.draw(&mut self.rng);
            self.schedule(delay, SimEvent::Connect(pair));
        }
        for client in 0..self.clients.count() {
            let token = self.clients.set_timer(client);
            let delay = self.plan.environment.think.draw(&mut self.rng);
            self.schedule(delay, SimEvent::ClientTimer(client, token));
        }
        for index in 0..self.watchers.len() {
            self.schedule(Time::ms(1), SimEvent::Watch(index));
        }
        if self.ledger.is_some() {
            (0..WATCHERS).for_each(|index| self.schedule(Time::ms(1), SimEvent::WatchVersioned(index)));
        }
        if self.etcd_calls.is_some() {
            self.schedule(Time::ms(1), SimEvent::EtcdCall);
        }
        if self.large_writes.is_some() {
            self.schedule(Time::ms(1), SimEvent::LargeWrite);
        }
        if self.turn_takers.is_some() {
            self.schedule(Time::ms(1), SimEvent::Turn);
        }
        if self.range_txns.is_some() {
            self.schedule(Time::ms(1), SimEvent::RangeWrite);
            (0..range_txns::WORKERS).for_each(|nth| self.schedule(Time::ms(1), SimEvent::RangeTxn(nth, 0)));
        }
        for index in 0..self.plan.faults.len() {
            let planned = &self.plan.faults[index];
            if !planned.skipped {
                self.schedule(planned.at, SimEvent::Fault(index));
            }
        }
        self.schedule(self.plan.faults_end, SimEvent::EndFaults);
        let mut settled = self.run_until_settled(self.plan.faults_end + SETTLE_TIMEOUT)?;
        if settled {
            self.clients.await_lock(0);
            let token = self.clients.set_timer(0);
            self.schedule(Time(1), SimEvent::ClientTimer(0, token));
            if let Some((id, handicap)) = self.begin_last_handicap() {
                self.run_until(self.now + LOCK_TIMEOUT + HANDOVER_TIMEOUT, |world| {
                    !world.clients.awaits_lock()
                })?;
                self.end_handicap(id, handicap)?;
            }
            settled = self.run_until_settled(self.now + LOCK_TIMEOUT)?;
        }
        if !settled {
            self.count_repair("clusters that wait for their operator");
            return self.clients.check_history();
        }
        self.check_end()
    }

    /// Continues until the cluster is settled. Returns `false` if it needs an operator.
    fn run_until_settled(&mut self, end: Time) -> Result<bool, Violation> {
        self.run_until(end, Self::is_settled)
    }

    fn run_until(&mut self, mut end: Time, is_done: fn(&Self) -> bool) -> Result<bool, Violation> {
        while !(self.events.is_multiple_of(EVENTS_PER_CHECK) && is_done(self)) {
            let Some(Reverse(next)) = self.queue.pop() else {
                return broken!("deadlock: no events are left, but the cluster has not settled");
            };
            self.now = next.at;
            self.events += 1;
            if self.now > end && self.budget.is_exceeded() {
                return Ok(false);
            }
            if self.now > end && self.needs_operator() {
                if self.settled_membership().is_some() {
                    return Ok(false);
                }
                self.restart_correct_servers_first();
                end = self.now + SETTLE_TIMEOUT;
            }
            if self.now > end && (self.speed_up_slow_copies() || self.replace_wrong_sender()) {
                end = self.now + SETTLE_TIMEOUT;
            }
            if self.now > end || self.events > EVENTS_MAX {
                return broken!("no progress: {}", self.unsettled_reason().unwrap_or_default());
            }
            self.dispatch(next.incarnation, *next.event)?;
        }
        Ok(true)
    }

    pub(crate) fn ids(&self) -> Vec<NodeId> {
        self.servers.keys().copied().collect()
    }

    pub(crate) fn dispatch(&mut self, incarnation: Option<u64>, event: SimEvent) -> Checked {
        if let Some(id) = event.process() {
            let server = &self.servers[&id];
            if incarnation.is_some_and(|incarnation| incarnation != server.incarnation)
                || (incarnation.is_some() && !server.is_up())
            {
                return Ok(());
            }
            if server.paused {
                // The sockets of a paused process still receive data, which it handles when it resumes.
                self.deferred.entry(id).or_default().push((incarnation, event));
                return Ok(());
            }
            if server.hangs_at(&event) {
                self.server(id).hanging.push((incarnation, event));
                return Ok(());
            }
        }
        match event {
            SimEvent::Wake(id) => self.wake(id),
            SimEvent::Timer(id, timer) => self.timer(id, timer),
            SimEvent::Arrive(packet) => self.arrive(packet),
            SimEvent::PartSent(link, epoch) => self.part_sent(link, epoch),
            SimEvent::Connect(pair) => self.connect(pair),
            SimEvent::LinkTimeout(pair, epoch) => self.link_timed_out(pair, epoch),
            SimEvent::ConnectionLost(pair, epoch) => self.connection_lost(pair, epoch),
            SimEvent::Written(id) => self.written(id),
            SimEvent::LogIdle(id, writes) => self.log_idle(id, writes),
            SimEvent::Applied(id) => self.applied(id),
            SimEvent::FormationStored(id, founders) => self.formation_stored(id, founders),
            SimEvent::StatePersisted(id) => self.state_persisted(id),
            SimEvent::Transfer(id) => self.transfer(id),
            SimEvent::Installed(id, state) => self.installed(id, state),
            SimEvent::Fetched(id, fetch) => self.fetched(id, *fetch),
            SimEvent::Space(id) => self.space(id),
            SimEvent::Probed(id) => self.probed(id),
            SimEvent::StateDropped(id) => {
                self.deliver(id, raftmap_replica::Event::StateDropped);
                Ok(())
            }
            SimEvent::Scrub(id) => self.scrub(id),
            SimEvent::Read(id, attempt) => self.read(id, attempt),
            SimEvent::Start(id) => self.start(id),
            SimEvent::CheckCopy(id) => self.check_copy(id),
            SimEvent::Twin(number) => self.step_twin(number),
            SimEvent::Upgrade(id) => self.upgrade(id),
            SimEvent::Resume(id, incarnation) => self.resume(id, incarnation),
            SimEvent::Fault(index) => self.inject(index),
            SimEvent::FaultEnd(end) => self.end_fault(end),
            SimEvent::ClientTimer(client, token) => self.handle_client_timer(client, token),
            SimEvent::Request(id, attempt) => self.receive_request(id, attempt),
            SimEvent::Reply(client, ctx, reply) => self.receive_reply(client, ctx, reply),
            SimEvent::Watch(index) => self.watch(index),
            SimEvent::WatchVersioned(index) => self.watch_versioned(index),
            SimEvent::EtcdCall => self.call_as_etcd(),
            SimEvent::LargeWrite => self.continue_large_writes(),
            SimEvent::Turn => self.continue_turns(),
            SimEvent::RangeTxn(nth, timer) => self.continue_range_txn(nth, timer),
            SimEvent::RangeWrite => self.write_to_ranges(),
            SimEvent::EndFaults => self.end_faults(),
        }
    }

    fn resume(&mut self, id: NodeId, incarnation: u64) -> Checked {
        let server = self.server(id);
        if server.incarnation != incarnation || !std::mem::replace(&mut server.paused, false) {
            return Ok(());
        }
        self.trace.event(self.now, "resume", &[id.0], || format!("server {id} resumes"));
        for (incarnation, event) in self.deferred.get_mut(&id).map(std::mem::take).unwrap_or_default() {
            self.dispatch(incarnation, event)?;
        }
        Ok(())
    }

    pub(crate) fn server(&mut self, id: NodeId) -> &mut Server {
        self.servers.get_mut(&id).expect("it is a server")
    }
}

/// Runs a plan until its end, or until a guarantee is broken.
pub fn run(plan: Plan, trace: Trace) -> Outcome {
    World::new(plan, trace).run()
}

fn message_of(panic: &(dyn std::any::Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("a panic without a message").to_owned()
}
