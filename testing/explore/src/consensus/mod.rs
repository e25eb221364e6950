//! A cluster of real [`raftmap_raft::Raft`] nodes as a model.
//!
//! Messages wait in one queue, in the order of their sending. The first one arrives, is lost, or is *delayed*. Once the
//! queue is empty, any delayed message can arrive, or any event can happen that the scenario's limits still allow. For
//! example, with one delay:
//!
//! ```text
//! n1 campaigns        queue: vote 1→2, vote 1→3
//! delay vote 1→2      queue: vote 1→3              delayed: vote 1→2
//! lose vote 1→3       queue:                       delayed: vote 1→2
//! n2 campaigns        queue: vote 2→1, vote 2→3    delayed: vote 1→2
//! ```
//!
//! A server has far fewer states than the cluster. So the real code runs once for each state of a server and each
//! event, and the search then looks up the result.

mod disk;
mod history;
mod scenario;
pub(crate) mod scenarios;
mod server;

use std::hash::Hash;

use foldhash::HashMap;
use raftmap_raft::{Body, Input, Membership, Message};

use self::disk::Disk;
use self::history::History;
use self::scenario::{Event, Goal, LIMITS, Setup};
pub(crate) use self::scenario::{Limit, Scenario};
use self::server::{Output, Route, Server, Stepping};
use crate::search::{Model, Violation};
use crate::table::Table;

const SERVERS_MAX: usize = 5;

/// A list of the numbers of messages.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Messages<const MAX: usize>([u16; MAX]);

impl<const MAX: usize> Messages<MAX> {
    const NONE: u16 = u16::MAX;
    const EMPTY: Self = Self([Self::NONE; MAX]);

    fn len(&self) -> usize {
        self.0.iter().take_while(|number| **number != Self::NONE).count()
    }

    fn push(&mut self, number: u16) {
        let free = self.0.iter_mut().find(|slot| **slot == Self::NONE);
        *free.expect("the scenario has more messages at once than a state can hold") = number;
    }

    fn remove(&mut self, place: usize) -> u16 {
        let number = self.0[place];
        self.0.copy_within(place + 1.., place);
        self.0[MAX - 1] = Self::NONE;
        number
    }

    fn pop_first(&mut self) -> u16 {
        self.remove(0)
    }
}

/// The cluster, as numbers in the tables of [`Consensus`].
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Cluster {
    servers: [u32; SERVERS_MAX],
    history: u32,
    queue: Messages<16>,
    delayed: Messages<4>,
}

#[derive(Clone, Copy)]
pub(crate) struct State {
    cluster: Cluster,
    /// How many more events of each [`Limit`] can happen.
    left: [u8; LIMITS],
}

#[derive(Clone, Copy)]
pub(crate) enum Step {
    DeliverFirst,
    LoseFirst,
    DelayFirst,
    Deliver {
        delayed: usize,
        stays: bool,
    },
    /// At the server with this place in the list.
    At(usize, Event),
}

/// The result of an event in one state of a server.
struct Transition {
    server: u32,
    sent: Box<[u16]>,
    /// `None` if neither the history nor the disk changes, so that the invariants still hold.
    output: Option<Box<Output>>,
}

pub(crate) struct Consensus<'a> {
    scenario: &'a Scenario,
    founders: Membership,
    /// See [`Event::LoseDisk`].
    copies: [Disk; SERVERS_MAX],
    servers: Table<Server>,
    messages: Table<(Route, Message)>,
    histories: Table<History>,
    transitions: HashMap<(u32, Event), Transition>,
    missed_goals: Vec<Goal>,
}

fn place_of(id: u64) -> usize {
    usize::try_from(id - 1).expect("there are few servers")
}

fn small(count: usize) -> u8 {
    u8::try_from(count).expect("the bounds are small")
}

impl<'a> Consensus<'a> {
    pub(crate) fn new(scenario: &'a Scenario) -> Self {
        Self {
            scenario,
            founders: scenario.founders(),
            copies: Default::default(),
            servers: Table::new(),
            messages: Table::new(),
            histories: Table::new(),
            transitions: HashMap::default(),
            missed_goals: Vec::new(),
        }
    }

    fn message(&self, number: u16) -> &(Route, Message) {
        &self.messages[number.into()]
    }

    fn receiver(&self, number: u16) -> usize {
        place_of(self.message(number).0.to.0)
    }

    /// Runs the real code.
    fn compute(&mut self, place: usize, number: u32, event: Event) -> Transition {
        let before = &self.servers[number];
        let mut server = Stepping::of(before, self.scenario);
        match event {
            Event::Campaign => {
                if !server.campaign() {
                    server = Stepping::of(before, self.scenario);
                }
            }
            Event::Heartbeat => server.step(Input::Tick),
            Event::Propose => server.propose(),
            Event::Read { committed } => server.read(committed.into()),
            Event::Change(change) => {
                let (voters, learners) = self.scenario.changes[usize::from(change)];
                server.change_members(voters, learners);
            }
            Event::Sync => server.sync(),
            Event::Restart => server.restart(),
            Event::RestartInAWrite => server.restart_in_a_write(),
            Event::LoseEntriesAfter(kept) => {
                server.restart_with_entries(before.disk.entries[..kept.into()].to_vec())
            }
            Event::LoseTruncation => {
                server.restart_with_entries(before.disk.before_truncation.clone().unwrap_or_default())
            }
            Event::LoseDisk => server.restart_on(&self.copies[place]),
            Event::Receive(message) => {
                let (route, message) = self.message(message).clone();
                server.step(Input::Receive { from: route.from, message });
            }
        }
        let (mut server, mut output) = server.finish();
        if !self.scenario.lose_entries.contains(&server.raft.id().0) {
            server.disk.before_truncation = None;
        }
        self.missed_goals.retain(|goal| !output.goals.contains(goal));
        let matters = server.disk != before.disk || output.has_history();
        let sent = std::mem::take(&mut output.sent).into_iter().map(|message| self.messages.number(message));
        let sent =
            sent.map(|number| u16::try_from(number).expect("there are few distinct messages")).collect();
        Transition { server: self.servers.number(server), sent, output: matters.then(|| Box::new(output)) }
    }

    fn happen(&mut self, cluster: &mut Cluster, place: usize, event: Event) -> Result<(), Violation> {
        let key = (cluster.servers[place], event);
        let Some(transition) = self.transitions.get(&key) else {
            let transition = self.compute(place, key.0, event);
            self.transitions.insert(key, transition);
            return self.happen(cluster, place, event);
        };
        cluster.servers[place] = transition.server;
        transition.sent.iter().for_each(|number| cluster.queue.push(*number));
        let Some(output) = &transition.output else { return Ok(()) };
        if let Some(history) = self.histories[cluster.history].after(output)? {
            cluster.history = self.histories.number(history);
        }
        let servers = cluster.servers[..=place_of(self.scenario.servers)].iter();
        self.histories[cluster.history].check(servers.map(|number| &self.servers[*number]), &self.founders)
    }

    /// Runs an event of the setup, and then all syncs and the messages that `arrives` selects.
    fn run(
        &mut self,
        cluster: &mut Cluster,
        id: u64,
        event: Event,
        arrives: impl Fn(Route, &Body) -> bool,
    ) -> Result<(), Violation> {
        self.happen(cluster, place_of(id), event)?;
        self.settle(cluster, place_of(id), arrives)
    }

    /// `place` is that of the server that has taken the last step.
    fn settle(
        &mut self,
        cluster: &mut Cluster,
        mut place: usize,
        arrives: impl Fn(Route, &Body) -> bool,
    ) -> Result<(), Violation> {
        loop {
            while !self.servers[cluster.servers[place]].unsynced.is_empty() {
                self.happen(cluster, place, Event::Sync)?;
            }
            if cluster.queue == Messages::EMPTY {
                return Ok(());
            }
            let number = cluster.queue.pop_first();
            let (route, message) = self.message(number);
            if arrives(*route, &message.body) {
                place = self.receiver(number);
                self.happen(cluster, place, Event::Receive(number))?;
            }
        }
    }

    /// Passes each event that can happen to a server, whatever the limits, to `add`.
    fn events(&self, server: &Server, history: &History, mut add: impl FnMut(Event)) {
        let Server { raft, disk, unsynced, .. } = server;
        if raft.is_leader() {
            add(Event::Heartbeat);
            add(Event::Propose);
            (0..small(self.scenario.changes.len())).map(Event::Change).for_each(&mut add);
        } else {
            add(Event::Campaign);
        }
        if raft.leader().is_some() {
            add(Event::Read { committed: small(history.committed.len()) });
        }
        add(Event::Restart);
        if let Some(write) = unsynced.front() {
            add(Event::Sync);
            if write.hard_state.is_some() && !write.entries.is_empty() {
                add(Event::RestartInAWrite);
            }
        }
        if self.scenario.lose_entries.contains(&raft.id().0) {
            (0..small(disk.entries.len())).map(Event::LoseEntriesAfter).for_each(&mut add);
            if disk.before_truncation.is_some() {
                add(Event::LoseTruncation);
            }
        }
        if self.scenario.lose_disks.contains(&raft.id().0) {
            add(Event::LoseDisk);
        }
    }

    fn describe_message(&self, number: u16) -> String {
        let (Route { from, to }, Message { term, body }) = self.message(number);
        format!("n{from} → n{to} t{term} {body:?}")
    }
}

impl Model for Consensus<'_> {
    type State = State;
    type Step = Step;

    fn key(state: &State) -> impl Hash {
        state.cluster
    }

    fn covers(state: &State, other: &State) -> bool {
        state.cluster == other.cluster
            && state.left.iter().zip(other.left).all(|(left, other)| *left >= other)
    }

    fn start(&mut self) -> Result<State, Violation> {
        let history = self.histories.number(History::default());
        let mut cluster =
            Cluster { servers: [0; SERVERS_MAX], history, queue: Messages::EMPTY, delayed: Messages::EMPTY };
        for id in self.scenario.ids() {
            let (server, _) = Stepping::first_start(id, self.scenario).finish();
            cluster.servers[place_of(id.0)] = self.servers.number(server);
        }
        for setup in self.scenario.setup {
            match *setup {
                Setup::Run(id, event, others) => {
                    self.run(&mut cluster, id, event, |route, _| {
                        route.to.0 == id || others.contains(&route.to.0)
                    })?;
                }
                Setup::Elect(id, voters) => self.run(&mut cluster, id, Event::Campaign, |route, body| {
                    matches!(body, Body::VoteReply(_))
                        || (matches!(body, Body::Vote(_)) && voters.contains(&route.to.0))
                })?,
                Setup::Ask(id, voter, late) => {
                    self.happen(&mut cluster, place_of(id), Event::Campaign)?;
                    let to_late = (0..cluster.queue.len())
                        .find(|at| self.receiver(cluster.queue.0[*at]) == place_of(late));
                    cluster
                        .delayed
                        .push(cluster.queue.remove(to_late.expect("the candidate asks all voters")));
                    self.settle(&mut cluster, place_of(id), |route, _| [id, voter].contains(&route.to.0))?;
                }
                Setup::CopyDisks => {
                    self.copies = cluster.servers.map(|number| self.servers[number].disk.clone())
                }
            }
        }
        // Goals count when a transition is computed, and those of the setup do not count.
        self.transitions.clear();
        self.missed_goals = self.scenario.goals.to_vec();
        Ok(State { cluster, left: self.scenario.limits })
    }

    fn steps(&self, state: &State, steps: &mut Vec<Step>) {
        let State { cluster, left } = state;
        if cluster.queue != Messages::EMPTY {
            steps.extend([Step::LoseFirst, Step::DeliverFirst]);
            if left[Limit::Delays as usize] > 0 {
                steps.push(Step::DelayFirst);
            }
            return;
        }
        for delayed in 0..cluster.delayed.len() {
            steps.push(Step::Deliver { delayed, stays: false });
            if left[Limit::Repeats as usize] > 0 {
                steps.push(Step::Deliver { delayed, stays: true });
            }
        }
        for place in self.scenario.ids().map(|id| place_of(id.0)) {
            self.events(&self.servers[cluster.servers[place]], &self.histories[cluster.history], |event| {
                if event.limit().is_none_or(|limit| left[limit as usize] > 0) {
                    steps.push(Step::At(place, event));
                }
            });
        }
    }

    fn take(&mut self, state: &State, step: Step) -> Result<State, Violation> {
        let State { mut cluster, mut left } = *state;
        match step {
            Step::DeliverFirst => {
                let number = cluster.queue.pop_first();
                self.happen(&mut cluster, self.receiver(number), Event::Receive(number))?;
            }
            Step::LoseFirst => {
                cluster.queue.pop_first();
            }
            Step::DelayFirst => {
                left[Limit::Delays as usize] -= 1;
                cluster.delayed.push(cluster.queue.pop_first());
                cluster.delayed.0.sort_unstable();
            }
            Step::Deliver { delayed, stays } => {
                left[Limit::Repeats as usize] -= u8::from(stays);
                let number = if stays { cluster.delayed.0[delayed] } else { cluster.delayed.remove(delayed) };
                self.happen(&mut cluster, self.receiver(number), Event::Receive(number))?;
            }
            Step::At(place, event) => {
                if let Some(limit) = event.limit() {
                    left[limit as usize] -= 1;
                }
                self.happen(&mut cluster, place, event)?;
            }
        }
        Ok(State { cluster, left })
    }

    fn describe(&self, state: &State, step: Step) -> Option<String> {
        let first = || self.describe_message(state.cluster.queue.0[0]);
        match step {
            Step::DeliverFirst => Some(format!("  {}", first())),
            Step::LoseFirst => None,
            Step::DelayFirst => Some(format!("  delayed: {}", first())),
            Step::Deliver { delayed, .. } => {
                Some(format!("late: {}", self.describe_message(state.cluster.delayed.0[delayed])))
            }
            Step::At(place, event) => Some(format!("n{}: {event:?}", place + 1)),
        }
    }

    fn missed_goals(&self) -> Vec<String> {
        self.missed_goals.iter().map(|goal| format!("{goal:?}")).collect()
    }
}
