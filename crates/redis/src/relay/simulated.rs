//! A link for the simulation of lanes, which decides when its messages arrive and when it breaks.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use tokio::sync::mpsc::UnboundedReceiver;
use tokio_util::sync::CancellationToken;

use super::link::Link;
use super::messages::{ToFollower, ToLeader};
use super::transport::Outbox;
use super::units::Receiver;
use crate::unit::{Unit, UnitResult};

/// Each request travels with a `T`, which tells the simulation whose it is.
pub(crate) struct SimulatedLink<T> {
    pub(crate) link: Arc<Link>,
    sent: UnboundedReceiver<Vec<u8>>,
    requests: VecDeque<(Vec<u8>, T)>,
    answers: VecDeque<Vec<u8>>,
    receiver: Receiver,
    waiting: BTreeMap<u64, CancellationToken>,
    ended: CancellationToken,
}

/// A request that has reached the leader.
pub(crate) struct Forwarded<T> {
    pub(crate) number: u64,
    pub(crate) unit: Arc<Unit>,
    /// Ends the wait of a blocking command.
    pub(crate) leave: Option<CancellationToken>,
    pub(crate) owner: T,
}

impl<T: Clone> SimulatedLink<T> {
    pub(crate) fn new() -> Self {
        let (outbox, sent) = Outbox::with_queue();
        Self {
            link: Arc::new(Link::new(outbox)),
            sent,
            requests: VecDeque::new(),
            answers: VecDeque::new(),
            receiver: Receiver::default(),
            waiting: BTreeMap::new(),
            ended: CancellationToken::new(),
        }
    }

    /// Call this after `owner` has had a turn.
    pub(crate) fn collect(&mut self, owner: &T) {
        while let Ok(request) = self.sent.try_recv() {
            self.requests.push_back((request, owner.clone()));
        }
    }

    pub(crate) fn deliver_request(&mut self) -> Option<Forwarded<T>> {
        let (request, owner) = self.requests.pop_front()?;
        let (number, request) = ToLeader::decode(request.into(), &mut self.receiver).unwrap();
        let (unit, leave) = match request {
            ToLeader::Run(_, mut units) => (units.remove(0), None),
            ToLeader::Wait(_, unit) => {
                (unit, Some(self.waiting.entry(number).or_insert(self.ended.child_token()).clone()))
            }
            ToLeader::Leave => {
                self.waiting.remove(&number)?.cancel();
                return None;
            }
        };
        Some(Forwarded { number, unit, leave, owner })
    }

    pub(crate) fn answer(&mut self, number: u64, result: UnitResult) {
        if !self.is_broken() {
            self.answers.push_back(ToFollower::Done(number, vec![result]).encode());
        }
    }

    pub(crate) fn deliver_answer(&mut self) {
        if let Some(answer) = self.answers.pop_front() {
            let Some(ToFollower::Done(number, results)) = ToFollower::decode(answer.into()) else {
                panic!("only answers are sent")
            };
            self.link.answer(number, results);
        }
    }

    /// What a follower does when another server leads.
    pub(crate) fn drain(&self) {
        self.link.drain();
    }

    /// Loses all messages that are under way.
    pub(crate) fn break_off(&mut self) {
        self.sent.close();
        self.requests.clear();
        self.answers.clear();
        self.ended.cancel();
        self.link.close();
    }

    pub(crate) fn is_broken(&self) -> bool {
        self.ended.is_cancelled()
    }

    /// Whether it will never carry another message.
    pub(crate) fn is_over(&self) -> bool {
        self.is_broken() || self.link.is_drained()
    }
}
