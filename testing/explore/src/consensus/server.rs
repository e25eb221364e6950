//! One server: the real [`Raft`], its disk, and a state machine that applies entries at once.

use std::collections::VecDeque;

use bytes::Bytes;
use raftmap_raft::{
    Action, Body, Config, Ctx, Entry, Event, Input, LogIndex, LogPosition, Message, NodeId, Raft, RoleName,
    Term, VoteReply, VoteRequest, Write,
};

use super::disk::Disk;
use super::scenario::{Goal, Scenario, ids};

#[derive(Clone, Hash)]
pub(super) struct Server {
    pub(super) raft: Raft,
    pub(super) disk: Disk,
    pub(super) unsynced: VecDeque<Write>,
    /// Seeds the IDs of damage, which must differ at each start.
    damaged_starts: u64,
    /// Numbers the requests for a read index.
    reads: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Route {
    pub(super) from: NodeId,
    pub(super) to: NodeId,
}

/// What the other servers and the invariants see of a step.
#[derive(Default)]
pub(super) struct Output {
    pub(super) sent: Vec<(Route, Message)>,
    pub(super) elected: Option<Term>,
    /// If the server has learned of a commit: its term, and all entries that it takes for committed.
    pub(super) committed: Option<(Term, Vec<Entry>)>,
    /// The index of each confirmed read, after the commit index of the cluster when the read began.
    pub(super) reads: Vec<(LogIndex, LogIndex)>,
    pub(super) goals: Vec<Goal>,
}

impl Output {
    pub(super) fn has_history(&self) -> bool {
        self.elected.is_some() || self.committed.is_some() || !self.reads.is_empty()
    }
}

/// The context of a read has the cluster's commit index, and below that the number of the read.
const READ_NUMBER_BITS: u32 = 8;

fn start_raft(id: NodeId, seed: u64, disk: &Disk, applied: LogIndex, scenario: &Scenario) -> Raft {
    let config = Config {
        // Each tick of a leader sends heartbeats, and no other timer expires.
        heartbeat_ticks: 1,
        max_append_bytes: if scenario.sends_single_entries { 1 } else { usize::MAX },
        max_follower_lag: 0,
        cache_bytes: 0,
        ..Config::new(id, seed)
    };
    Raft::new(config, disk.restored(&scenario.founders(), applied))
}

/// A server in the middle of a step.
pub(super) struct Stepping<'a> {
    scenario: &'a Scenario,
    server: Server,
    output: Output,
}

impl<'a> Stepping<'a> {
    pub(super) fn of(server: &Server, scenario: &'a Scenario) -> Self {
        Self { scenario, server: server.clone(), output: Output::default() }
    }

    /// A founder starts after the formation. Any other server is new, and starts as damaged.
    pub(super) fn first_start(id: NodeId, scenario: &'a Scenario) -> Self {
        let mut disk = Disk::default();
        disk.hard_state.damaged = !scenario.founders().is_voter(id);
        let raft = start_raft(id, 0, &disk, LogIndex(0), scenario);
        let server = Server { raft, disk, unsynced: VecDeque::new(), damaged_starts: 0, reads: 0 };
        let mut this = Self { scenario, server, output: Output::default() };
        this.act();
        this
    }

    pub(super) fn finish(mut self) -> (Server, Output) {
        self.server.raft.canonicalize(self.server.reads);
        (self.server, self.output)
    }

    pub(super) fn step(&mut self, input: Input) {
        let commit = self.server.raft.commit();
        self.server.raft.step(input);
        let next = self.act();
        if self.server.raft.commit() > commit {
            self.report_commit();
        }
        next.into_iter().for_each(|input| self.step(input));
        if !self.scenario.slow_disks.contains(&self.server.raft.id().0) {
            self.sync();
        }
    }

    /// Carries out the actions, and returns the inputs that report their results.
    fn act(&mut self) -> Vec<Input> {
        let mut next = Vec::new();
        for action in self.server.raft.take_actions() {
            match action {
                Action::Write(write) => self.server.unsynced.push_back(write),
                Action::Send { to, message } => self.send(to, message),
                Action::Apply { entries, .. } => {
                    next.extend(entries.last().map(|it| Input::Applied(it.index)))
                }
                Action::Fetch { purpose, from, to, max_bytes } => {
                    let entries = self.server.disk.read(from, to).take(max_bytes).cloned().collect();
                    next.push(Input::Fetched { purpose, entries });
                }
                Action::ReadReady { ctx, index } => {
                    self.output.reads.push((LogIndex(ctx.0 >> READ_NUMBER_BITS), index));
                    let is_leader = self.server.raft.is_leader();
                    self.output.goals.push(if is_leader { Goal::LeaderRead } else { Goal::FollowerRead });
                }
                Action::Event(event) => self.note(&event),
                Action::Failed { .. } => {}
                action => panic!("the search does not compact logs: {action:?}"),
            }
        }
        next
    }

    fn send(&mut self, to: NodeId, mut message: Message) {
        match &mut message.body {
            // See `campaign`.
            Body::PreVote(_) | Body::PreVoteReply(_) => return,
            // It only sets a timer.
            Body::Heartbeat(heartbeat) => heartbeat.rank = 0,
            Body::VoteReply(VoteReply { granted: true }) if self.server.damaged_starts > 0 => {
                self.output.goals.push(Goal::VoteAfterRepair);
            }
            _ => {}
        }
        message.validate().expect("a server sends only valid messages");
        self.output.sent.push((Route { from: self.server.raft.id(), to }, message));
    }

    fn note(&mut self, event: &Event) {
        let is_joint = self.server.raft.membership().is_joint();
        match event {
            Event::Leading { term, .. } => {
                self.output.elected = Some(*term);
                self.output.goals.push(if is_joint { Goal::JointElection } else { Goal::Election });
            }
            // Every loss that a scenario causes is noticed, so no leader may lack a committed entry.
            Event::Contradicted { by } => {
                panic!("{by} contradicts a committed entry, or the leader of its term")
            }
            Event::Truncated { .. } => self.output.goals.push(Goal::Truncation),
            Event::Repaired { .. } => {
                self.output.goals.push(if is_joint { Goal::JointRepair } else { Goal::Repair });
                // Its commit index may have been beyond its log until now.
                self.report_commit();
            }
            _ => {}
        }
    }

    fn report_commit(&mut self) {
        let Server { raft, disk, unsynced, .. } = &self.server;
        let mut log = disk.clone();
        unsynced.iter().for_each(|write| log.write(write.clone()));
        let entries = log.read(LogIndex(1), raft.commit()).cloned().collect();
        self.output.committed = Some((raft.term(), entries));
        self.output.goals.push(Goal::Commit);
        let mut committed = log.memberships().filter(|(index, _)| *index <= raft.commit());
        if committed.any(|(_, it)| it.is_joint()) && committed.any(|(_, it)| !it.is_joint()) {
            self.output.goals.push(Goal::FinishedChange);
        }
    }

    /// Completes the oldest write.
    pub(super) fn sync(&mut self) {
        if let Some(write) = self.server.unsynced.pop_front() {
            let id = write.id;
            self.server.disk.write(write);
            self.step(Input::Persisted(id));
        }
    }

    /// Starts an election, if the server ever could in this state: all pre-votes are granted, and a non-voter has
    /// denied one. No invariant may depend on pre-votes, because a leadership transfer skips them. Returns whether the
    /// server is a candidate.
    pub(super) fn campaign(&mut self) -> bool {
        let term = self.server.raft.term();
        let id = self.server.raft.id();
        let others: Vec<_> = self.scenario.ids().filter(|other| *other != id).collect();
        let receive = |from, body| Input::Receive { from, message: Message { term, body } };
        self.step(Input::Campaign);
        if self.server.raft.status().role == RoleName::Follower {
            let from = self.server.raft.leader().unwrap_or(others[0]);
            self.step(receive(from, Body::PreVote(VoteRequest { last: LogPosition::default() })));
            self.step(Input::Campaign);
        }
        for from in others {
            if self.server.raft.term() == term {
                self.step(receive(from, Body::PreVoteReply(VoteReply { granted: true })));
            }
        }
        self.server.raft.term() > term
    }

    pub(super) fn propose(&mut self) {
        self.step(Input::Propose { ctx: Ctx(0), command: Bytes::new() });
    }

    /// `committed` is the commit index of the cluster.
    pub(super) fn read(&mut self, committed: u64) {
        self.step(Input::Read { ctx: Ctx(committed << READ_NUMBER_BITS | self.server.reads) });
        self.server.reads += 1;
    }

    pub(super) fn change_members(&mut self, voters: &[u64], learners: &[u64]) {
        self.step(Input::ChangeMembers { ctx: Ctx(0), voters: ids(voters), learners: ids(learners) });
    }

    /// Loses the unsynced writes and the state machine's progress.
    pub(super) fn restart(&mut self) {
        self.start(LogIndex(0));
    }

    /// The hard state has a file of its own, so it can be durable without the entries of the same write. The state
    /// machine survives.
    pub(super) fn restart_in_a_write(&mut self) {
        let hard_state = self.server.unsynced.front().and_then(|write| write.hard_state);
        self.server.disk.write(Write { hard_state, ..Write::default() });
        self.start(self.server.raft.status().applied);
    }

    /// Restarts with these entries and the damaged flag. The hard state and the state machine survive.
    pub(super) fn restart_with_entries(&mut self, entries: Vec<Entry>) {
        let mut hard_state = self.server.disk.hard_state;
        hard_state.damaged = true;
        self.server.disk = Disk { hard_state, entries, before_truncation: None };
        self.start(self.server.raft.status().applied);
    }

    /// Restarts on an old or empty disk, which it has recognized as such.
    pub(super) fn restart_on(&mut self, disk: &Disk) {
        self.server.disk = disk.clone();
        self.server.disk.hard_state.damaged = true;
        self.restart();
    }

    fn start(&mut self, applied: LogIndex) {
        let Server { raft, disk, unsynced, damaged_starts, .. } = &mut self.server;
        unsynced.clear();
        *damaged_starts += u64::from(disk.hard_state.damaged);
        *raft = start_raft(raft.id(), *damaged_starts, disk, applied, self.scenario);
        self.act();
    }
}
