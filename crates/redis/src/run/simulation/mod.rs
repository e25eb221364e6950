//! Runs lanes, overlapping drafts, blocked commands and forwarding on several servers, under faults that a seed decides.
//!
//! Transactions are delayed, reordered, repeated and lost, servers lag, links break, leaders change, waiters leave, and
//! all use the same keys. Whenever a batch succeeds, a model runs its commands one by one at that point of the log. The
//! replies must be the same, each client must be told what its command did, and no command may be stuck.

mod call;
mod clients;
mod commands;
mod server;
mod store;

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::Duration;

use fastrand::Rng;
use futures::FutureExt;
use futures::future::LocalBoxFuture;
use raftmap::state::live::Body;
use raftmap::state::{Answer, LEVEL, SessionLimits};
use raftmap_raft::LogIndex;
use raftmap_redis_data::draft::KeyState;

use self::call::Call;
use self::clients::{of_client, run_here, wait_here, wait_of};
use self::commands::{any_command, any_queue_command, reads_of_all_keys, unit};
use self::server::{Batch, Message, Server};
use self::store::Store;
use crate::relay::simulated::{Forwarded, SimulatedLink};

const STEPS: usize = 1200;

/// A link from one server to another.
#[derive(Clone)]
struct Connection {
    to: usize,
    link: Rc<RefCell<SimulatedLink<Rc<Call>>>>,
}

/// How often the cases have occurred that the simulation is for.
#[derive(Debug, Default)]
struct Counts {
    /// Batches that had read what an uncommitted one had written, and have succeeded.
    overlapped: usize,
    forwarded: usize,
    served: usize,
    left: usize,
    /// Commands that have run, but whose answer was lost.
    unknown: usize,
}

struct World<'a> {
    rng: Rng,
    log: Store,
    model: Store,
    servers: Vec<Rc<RefCell<Server>>>,
    /// The server that takes forwarded units, if any does.
    leader: Option<usize>,
    connections: Vec<Connection>,
    network: Vec<(Rc<Batch>, Message)>,
    calls: Vec<Rc<Call>>,
    /// Each works for one call.
    tasks: Vec<(Rc<Call>, LocalBoxFuture<'static, ()>)>,
    /// In how many of a hundred cases a message meets a fault, and a command is one for queues.
    faults: u8,
    queue_commands: u8,
    counts: &'a mut Counts,
}

impl<'a> World<'a> {
    fn new(seed: u64, counts: &'a mut Counts) -> Self {
        let (mut rng, mut log, mut model) = (Rng::with_seed(seed), Store::new(), Store::new());
        log.apply(Body::RaiseLevel(LEVEL));
        model.apply(Body::RaiseLevel(LEVEL));
        let server = |_| {
            let Some(Answer::SessionOpened(opened)) = log.apply(Body::OpenSession(SessionLimits::default()))
            else {
                panic!("there is room for a session")
            };
            let mut store = Store::new();
            store.catch_up(&log, log.applied());
            Rc::new(RefCell::new(Server::new(store, opened.session_id)))
        };
        Self {
            servers: (0..rng.usize(1..=3)).map(server).collect(),
            leader: (rng.u8(..3) > 0).then_some(0),
            faults: [0, 5, 30][rng.usize(..3)],
            queue_commands: [0, 30, 100][rng.usize(..3)],
            connections: Vec::new(),
            network: Vec::new(),
            calls: Vec::new(),
            tasks: Vec::new(),
            rng,
            log,
            model,
            counts,
        }
    }

    fn has_fault(&mut self) -> bool {
        self.rng.u8(..100) < self.faults
    }

    fn call(&mut self, server: Rc<RefCell<Server>>) {
        let any = if self.rng.u8(..100) < self.queue_commands { any_queue_command } else { any_command };
        let call = Call::new(unit(&any(&mut self.rng)), self.rng.bool());
        let of_task = Rc::clone(&call);
        let task =
            of_client(server, Rc::clone(&call)).map(move |result| drop(of_task.result.replace(Some(result))));
        self.tasks.push((Rc::clone(&call), task.boxed_local()));
        self.calls.push(call);
    }

    fn run_tasks(&mut self) {
        self.tasks.retain_mut(|(call, task)| {
            let is_pending = task.poll_unpin(&mut Context::from_waker(Waker::noop())).is_pending();
            self.connections.iter().for_each(|it| it.link.borrow_mut().collect(call));
            is_pending
        });
    }

    /// Lets the log take a transaction, or a check.
    fn deliver(&mut self) {
        if self.network.is_empty() {
            return;
        }
        let nth = if self.has_fault() { self.rng.usize(..self.network.len()) } else { 0 };
        let (batch, message) = self.network.remove(nth);
        let revision = match &message {
            _ if self.has_fault() => None,
            Message::Commit(commit) => {
                let txn = self.log.apply(Body::Commit(commit.clone().into())).map(Answer::into_txn);
                let revision = txn.filter(|txn| txn.succeeded).map(|txn| txn.revision);
                self.counts.overlapped += usize::from(
                    revision.is_some() && commit.predecessors.iter().any(|it| !it.keys.is_empty()),
                );
                if self.has_fault() {
                    self.network.push((Rc::clone(&batch), Message::Commit(commit.clone())));
                }
                revision
            }
            Message::Verify(states) => {
                states.iter().all(|(key, state)| self.log.state_of(key) == *state).then_some(LogIndex(0))
            }
        };
        if batch.revision.get().is_none() {
            batch.revision.set(Some(revision));
            for (call, replies) in batch.calls.iter().filter(|_| revision.is_some()) {
                let command = call.unit.steps().next().map(|it| (it.command.name, &it.words[0]));
                assert_eq!(*replies, self.model.run(&call.unit), "{command:?}");
                call.effects.borrow_mut().push(replies.clone());
            }
        }
    }

    /// Delivers one message in each direction of a link, or breaks it.
    fn forward(&mut self) {
        self.connections.retain(|it| !it.link.borrow().is_over());
        let Some(Connection { to, link }) = self.rng.choice(&self.connections).cloned() else { return };
        if self.has_fault() && self.rng.u8(..4) == 0 {
            return link.borrow_mut().break_off();
        }
        link.borrow_mut().deliver_answer();
        let request = link.borrow_mut().deliver_request();
        let Some(Forwarded { number, unit, leave, owner }) = request else { return };
        let (server, call) = (Rc::clone(&self.servers[to]), Rc::clone(&owner));
        let task = async move {
            let result = match leave {
                Some(leave) => wait_here(&server, &call, &unit, &leave).await,
                None => Ok(run_here(&server, Some(&call), &unit).await),
            };
            link.borrow_mut().answer(number, result);
        };
        self.tasks.push((owner, task.boxed_local()));
        self.counts.forwarded += 1;
    }

    /// A follower learns late that its link has broken, or that another server leads.
    fn follow_leader(&mut self, nth: usize) {
        if self.leader.is_some() && self.has_fault() {
            self.leader = Some(self.rng.usize(..self.servers.len()));
        }
        let mut server = self.servers[nth].borrow_mut();
        let is_own = |it: &&Connection| {
            server.link.as_ref().is_some_and(|link| Arc::ptr_eq(link, &it.link.borrow().link))
        };
        match self.connections.iter().find(is_own) {
            Some(own) if Some(own.to) == self.leader && !own.link.borrow().is_broken() => return,
            own => own.into_iter().for_each(|own| own.link.borrow().drain()),
        }
        let new = self
            .leader
            .filter(|to| *to != nth)
            .map(|to| Connection { to, link: Rc::new(SimulatedLink::new().into()) });
        server.link = new.as_ref().map(|new| Arc::clone(&new.link.borrow().link));
        self.connections.extend(new);
    }

    /// Ends the time of a blocking command. At the end of a run, that is only done if it has nothing to take.
    fn leave(&mut self, has_clients: bool) {
        let Some((call, _)) = self.rng.choice(&self.tasks) else { return };
        let Some(wait) = wait_of(&call.unit) else { return };
        if has_clients || wait.keys.iter().all(|key| self.log.state_of(key) == KeyState::default()) {
            call.leave.cancel();
        }
    }

    fn step(&mut self, has_clients: bool) {
        let nth = self.rng.usize(..self.servers.len());
        let server = Rc::clone(&self.servers[nth]);
        server.borrow_mut().now += Duration::from_millis(self.rng.u64(..20));
        let worker = self.rng.choice(server.borrow().workers());
        match (self.rng.u8(..24), worker) {
            (0..=1, _) if has_clients => self.call(server),
            (2..=6, Some(worker)) => {
                self.network.extend(server.borrow_mut().start(worker, self.rng.usize(1..4)))
            }
            (7..=10, Some(worker)) => server.borrow_mut().land(worker, &self.log),
            (11 | 12, _) => {
                let to = LogIndex(self.rng.u64(..=self.log.applied().0 + 9)).min(self.log.applied());
                server.borrow_mut().store.catch_up(&self.log, to);
                server.borrow_mut().notice_changes();
            }
            (13..=16, _) => self.deliver(),
            (17..=19, _) => self.run_tasks(),
            (20 | 21, _) => self.forward(),
            (22, _) => self.follow_leader(nth),
            (23, _) => self.leave(has_clients),
            _ => {}
        }
    }

    fn run(&mut self) {
        (0..STEPS).for_each(|_| self.step(true));
        self.faults = 0;
        for _ in 0..100 * STEPS {
            if !self.tasks.is_empty() {
                self.step(false);
            }
        }
        assert_eq!(self.tasks.len(), 0, "commands are stuck");
        for call in &self.calls {
            call.check();
            let (result, has_run) = (call.result.take(), !call.effects.borrow().is_empty());
            self.counts.served += usize::from(has_run && wait_of(&call.unit).is_some());
            self.counts.left += usize::from(matches!(result, Some(Ok(None))));
            self.counts.unknown += usize::from(has_run && matches!(result, Some(Err(_))));
        }
        reads_of_all_keys().for_each(|read| assert_eq!(self.log.run(&read), self.model.run(&read)));
    }
}

/// `LANE_SEEDS=FIRST..END` chooses other seeds.
#[test]
fn commands_reply_as_if_they_ran_one_by_one() {
    let seeds = std::env::var("LANE_SEEDS").unwrap_or_else(|_| "0..100".to_owned());
    let (first, end) = seeds.split_once("..").unwrap();
    let (seeds, mut counts) = (first.parse::<u64>().unwrap()..end.parse().unwrap(), Counts::default());
    for seed in seeds.clone() {
        // The output of a failed test ends with its seed.
        println!("seed {seed}");
        World::new(seed, &mut counts).run();
    }
    let Counts { overlapped, forwarded, served, left, unknown } = counts;
    println!("{counts:?}");
    // Fewer seeds may lack a case by chance.
    assert!(
        seeds.count() < 50 || ![overlapped, forwarded, served, left, unknown].iter().any(|count| *count < 10)
    );
}
