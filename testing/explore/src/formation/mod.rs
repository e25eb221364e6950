//! The real formation of a cluster as a model, with restarts and wiped directories.
//!
//! A server can connect to the current directory of another one at any time. It can then receive any message that this
//! directory has ever had, even after a wipe: that covers loss, repetition and any order. The model leaves out
//! consensus. Instead, any server that votes can act as a leader and accept a new one.
//!
//! The incarnations of server 2 are 20, 21 and so on.

mod directory;

use std::fmt;
use std::hash::Hash;

use foldhash::HashMap;
use raftmap_raft::NodeId;
use raftmap_replica::FormationMessage;

use self::directory::Directory;
use crate::search::{Model, Violation};
use crate::table::Table;

const FOUNDERS_MAX: usize = 4;
const WIPES_MAX: usize = 3;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Scenario {
    pub(crate) name: &'static str,
    founders: u8,
    /// For all servers together.
    wipes: u8,
}

pub(crate) const SHORT: [Scenario; 2] = [
    Scenario { name: "formation", founders: 3, wipes: 2 },
    Scenario { name: "formation-four", founders: 4, wipes: 0 },
];

pub(crate) const LONG: [Scenario; 2] = [
    Scenario { name: "formation-wipes", founders: 3, wipes: 3 },
    Scenario { name: "formation-four-wipe", founders: 4, wipes: 1 },
];

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "servers={} wipes={}", self.founders, self.wipes)
    }
}

/// Numbers in the table of directories.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct State {
    current: [u32; FOUNDERS_MAX],
    wiped: [Option<u32>; WIPES_MAX],
}

/// Something that happens to one directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Event {
    Connect {
        to: u64,
        incarnation: u8,
    },
    /// The number of a message of each connected server. Messages only matter once they lead to a list, and they can
    /// arrive again, so they arrive together.
    Receive([Option<u8>; FOUNDERS_MAX]),
    FinishStoring,
    /// With the number of the leader's directory.
    Accept(u32),
    Restart,
    LoseEntries,
    Wipe,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Goal {
    AllVote,
    Acceptance,
    Refusal,
    FormationAfterAWipe,
}

pub(crate) struct Formation {
    scenario: Scenario,
    directories: Table<Directory>,
    messages: Vec<FormationMessage>,
    transitions: HashMap<(u32, Event), u32>,
    /// What remains of a directory after a wipe.
    remains: HashMap<u32, u32>,
    missed_goals: Vec<Goal>,
}

impl Formation {
    pub(crate) fn new(scenario: Scenario) -> Self {
        let mut missed_goals = vec![Goal::AllVote, Goal::Acceptance];
        if scenario.wipes > 0 {
            missed_goals.extend([Goal::Refusal, Goal::FormationAfterAWipe]);
        }
        Self {
            scenario,
            directories: Table::new(),
            messages: Vec::new(),
            transitions: HashMap::default(),
            remains: HashMap::default(),
            missed_goals,
        }
    }

    fn reached(&mut self, goal: Goal) {
        self.missed_goals.retain(|missed| *missed != goal);
    }

    fn current(&self, state: &State) -> impl Iterator<Item = (u32, &Directory)> + Clone {
        let numbers = state.current.into_iter().take(self.scenario.founders.into());
        numbers.map(|number| (number, &self.directories[number]))
    }

    fn senders(
        &self,
        messages: [Option<u8>; FOUNDERS_MAX],
    ) -> impl Iterator<Item = (NodeId, &FormationMessage)> {
        (1..)
            .zip(messages)
            .filter_map(|(id, number)| Some((NodeId(id), &self.messages[usize::from(number?)])))
    }

    /// Notes the message that a directory has for the others, and returns the directory's number.
    fn add(&mut self, mut directory: Directory) -> u32 {
        let message = directory.founder.message();
        let number = self.messages.iter().position(|known| *known == message).unwrap_or_else(|| {
            self.messages.push(message);
            self.messages.len() - 1
        });
        directory.said.insert(u8::try_from(number).expect("there are few lists"));
        self.directories.number(directory)
    }

    /// Runs the real code.
    fn compute(&mut self, number: u32, event: Event) -> Result<u32, Violation> {
        let mut directory = self.directories[number].clone();
        match event {
            Event::Connect { to, incarnation } => {
                directory.founder.connect(NodeId(to), incarnation.into());
            }
            Event::Receive(messages) => {
                let has_list =
                    self.senders(messages).any(|(from, message)| directory.receive(from, message.clone()));
                if !has_list {
                    return Ok(number);
                }
            }
            Event::FinishStoring => directory.finish_storing(),
            Event::Accept(leader) => {
                let leader = &self.directories[leader];
                let cluster = leader.cluster.clone().expect("a leader belongs to a cluster");
                let id = directory.id();
                if !leader.founder.clone().connect(id, directory.incarnation()) {
                    self.reached(Goal::Refusal);
                    return Ok(number);
                }
                if leader.has_list() && cluster.incarnations.get(&id) != Some(&directory.incarnation()) {
                    return Err(format!("wiped directory: n{} has the list, but accepts n{id}", leader.id()));
                }
                directory.accept(leader.id(), cluster);
                self.reached(Goal::Acceptance);
            }
            Event::Restart => directory.restart(),
            Event::LoseEntries => {
                directory.lose_entries();
                directory.restart();
            }
            Event::Wipe => {
                let incarnation = u64::try_from(directory.incarnation() + 1).expect("incarnations are small");
                directory = Directory::new(directory.id(), incarnation, self.scenario.founders.into());
            }
        }
        directory.observe()?;
        if directory.has_list() && directory.earlier_wipes() > 0 {
            self.reached(Goal::FormationAfterAWipe);
        }
        Ok(self.add(directory))
    }

    /// All ways to choose one message of each directory that is connected to `receiver`.
    fn arrivals(&self, state: &State, receiver: &Directory) -> Vec<Event> {
        let wiped = state.wiped.into_iter().flatten().map(|number| (number, &self.directories[number]));
        let mut choices = vec![[None; FOUNDERS_MAX]];
        for (_, sender) in self.current(state).chain(wiped) {
            if sender.id() != receiver.id() && is_connected(receiver, sender) {
                let with = |mut choice: [_; FOUNDERS_MAX], message| {
                    choice[place_of(sender)] = Some(message);
                    choice
                };
                choices = sender
                    .said
                    .iter()
                    .flat_map(|message| choices.iter().map(move |choice| with(*choice, *message)))
                    .collect();
            }
        }
        choices.into_iter().map(Event::Receive).collect()
    }
}

fn place_of(directory: &Directory) -> usize {
    usize::try_from(directory.id().0 - 1).expect("there are few servers")
}

fn is_connected(directory: &Directory, to: &Directory) -> bool {
    directory.founder.incarnation_of(to.id()) == Some(to.incarnation())
}

impl Model for Formation {
    type State = State;
    type Step = (usize, Event);

    fn key(state: &State) -> impl Hash {
        *state
    }

    fn covers(state: &State, other: &State) -> bool {
        state == other
    }

    fn start(&mut self) -> Result<State, Violation> {
        let founders = self.scenario.founders.into();
        let mut state = State { current: [0; FOUNDERS_MAX], wiped: [None; WIPES_MAX] };
        for (id, number) in (1..=founders).zip(&mut state.current) {
            *number = self.add(Directory::new(NodeId(id), 10 * id, founders));
        }
        Ok(state)
    }

    fn steps(&self, state: &State, steps: &mut Vec<Self::Step>) {
        let wipes: u128 = self.current(state).map(|(_, directory)| directory.earlier_wipes()).sum();
        let wiped_servers =
            self.current(state).filter(|(_, directory)| directory.earlier_wipes() > 0).count();
        for (_, directory) in self.current(state) {
            let mut add = |event| steps.push((place_of(directory), event));
            if directory.is_waiting() {
                for (number, other) in self.current(state).filter(|(_, other)| other.id() != directory.id()) {
                    if !is_connected(directory, other) {
                        let incarnation = u8::try_from(other.incarnation()).expect("incarnations are small");
                        add(Event::Connect { to: other.id().0, incarnation });
                    } else if other.cluster.is_some() {
                        add(Event::Accept(number));
                    }
                }
                self.arrivals(state, directory).into_iter().for_each(&mut add);
            }
            if directory.storing.is_some() {
                add(Event::FinishStoring);
            }
            add(Event::Restart);
            if directory.has_entries() {
                add(Event::LoseEntries);
            }
            // The servers are alike, so they are wiped for the first time in the order of their IDs.
            if wipes < self.scenario.wipes.into() && place_of(directory) <= wiped_servers {
                add(Event::Wipe);
            }
        }
    }

    fn take(&mut self, state: &State, (place, event): Self::Step) -> Result<State, Violation> {
        let before = state.current[place];
        let after = match self.transitions.get(&(before, event)) {
            Some(after) => *after,
            None => {
                let after = self.compute(before, event)?;
                self.transitions.insert((before, event), after);
                after
            }
        };
        if after == before {
            return Ok(*state);
        }
        let mut next = *state;
        next.current[place] = after;
        if event == Event::Wipe {
            // `None` sorts first.
            let remains = self
                .remains
                .entry(before)
                .or_insert_with(|| self.directories.number(self.directories[before].wiped()));
            next.wiped[0] = Some(*remains);
        }
        // The messages of a wiped directory matter only to a server that is still connected to it.
        next.wiped = next.wiped.map(|wiped| {
            wiped.filter(|wiped| {
                self.current(&next)
                    .any(|(_, it)| it.is_waiting() && is_connected(it, &self.directories[*wiped]))
            })
        });
        next.wiped.sort_unstable();
        let Some(cluster) = self.directories[after].cluster.as_ref() else {
            return Ok(next);
        };
        let differs = |other: &Directory| other.cluster.as_ref().is_some_and(|other| other != cluster);
        if let Some((_, other)) = self.current(&next).find(|(_, other)| differs(other)) {
            return Err(format!("two clusters: n{} and n{} vote in different ones", place + 1, other.id()));
        }
        if self.current(&next).all(|(_, directory)| directory.cluster.is_some()) {
            self.reached(Goal::AllVote);
        }
        Ok(next)
    }

    fn describe(&self, _: &State, (place, event): Self::Step) -> Option<String> {
        let event = match event {
            Event::Receive(messages) => {
                let describe = |(from, message)| format!("{message:?} from n{from}");
                self.senders(messages).map(describe).collect::<Vec<_>>().join(", ")
            }
            Event::Accept(leader) => format!("accepted by n{}", self.directories[leader].id()),
            event => format!("{event:?}"),
        };
        Some(format!("n{}: {event}", place + 1))
    }

    fn missed_goals(&self) -> Vec<String> {
        self.missed_goals.iter().map(|goal| format!("{goal:?}")).collect()
    }
}
