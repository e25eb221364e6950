//! Transactions that wait until their conditions hold.
//!
//! They wait at the leader. After each batch of entries, its state machine reports which conditions hold
//! ([`Awaited`]). The leader proposes the waiting transactions before any later request, so also before requests of
//! clients that already know of the change.
//!
//! A *subscription* asks the state machine to report when conditions hold, or when a transaction was applied. To *try*
//! a transaction is to propose or forward it; if its conditions fail when it is applied, it waits again.
//!
//! Waits are only kept in memory. A server drops them when it loses leadership, the connection to the forwarding
//! server, or the client.
//!
//! With a watch on each server, the next write could be applied before the conditions are checked. Proposing after each
//! relevant write would miss nothing, but each failed attempt would be a log entry.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use foldhash::fast::FixedState;
use raftmap_raft::{Ctx, NodeId};
use raftmap_state::{Awaited, Body, Condition, MapName, Operation, TraceContext, Txn, Write, WriteRequest};

use crate::interface::event::Effect;

#[derive(Debug)]
pub(crate) struct Wait {
    pub(crate) body: Body,
    pub(crate) trace: Option<TraceContext>,
    /// When the transaction runs even if its conditions do not hold.
    pub(crate) until_ms: u64,
    /// The order of arrival, in which transactions with the same conditions are tried.
    arrival: u64,
    /// The server that forwarded it, with that server's sequence number.
    peer: Option<(NodeId, u64)>,
    location: Location,
}

/// Where a transaction waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Location {
    /// Not decided yet: there is no leader, or the transaction has not been sent to it.
    Unassigned,
    /// At the leader, which is another server.
    AtLeader,
    Here {
        group: u64,
        outcome: Option<u64>,
        is_tried: bool,
    },
}

/// Transactions that wait on this server for the same conditions.
#[derive(Debug, Default)]
struct Group {
    map: MapName,
    conditions: Vec<Condition>,
    size: usize,
    /// Transactions that change a key of their conditions, in order of arrival. They are tried one at a time, since the
    /// next one may have to continue to wait.
    exclusive: BTreeMap<u64, Ctx>,
    exclusive_running: Option<Ctx>,
    /// All other transactions, in order of arrival. They can be tried at the same time.
    shared: BTreeMap<u64, Ctx>,
}

/// All waiting transactions, and their subscriptions at the state machine.
#[derive(Debug, Default)]
pub(crate) struct Waits {
    all: BTreeMap<Ctx, Wait>,
    /// By the number of the subscription to the conditions.
    groups: BTreeMap<u64, Group>,
    by_conditions: HashMap<(MapName, Vec<Condition>), u64, FixedState>,
    /// By the number of the subscription that reports that the transaction was already applied.
    outcomes: BTreeMap<u64, Ctx>,
    /// The numbers of the subscriptions that hold, as last reported by the state machine.
    satisfied: Vec<u64>,
    unassigned: BTreeSet<Ctx>,
    /// Transactions that wait on this server and are not being tried.
    here: BTreeSet<Ctx>,
    /// Transactions that other servers forwarded, by their sequence numbers.
    of_peers: BTreeMap<(NodeId, u64), Ctx>,
    ends: BTreeSet<(u64, Ctx)>,
    tried: usize,
    bytes: usize,
    next_number: u64,
    next_arrival: u64,
    effects: Vec<Effect>,
}

fn txn(body: &Body) -> Option<&Txn> {
    match body {
        Body::Write(Write { request: WriteRequest::Txn(txn), .. }) => Some(txn),
        _ => None,
    }
}

/// The estimated memory of a condition or an operation without its key and value, in this crate and in the state
/// machine.
const ITEM_BYTES: usize = 256;

fn held_bytes(body: &Body) -> usize {
    body.size_bytes() + ITEM_BYTES * txn(body).map_or(0, |txn| txn.conditions.len() + txn.then.len())
}

/// Whether the transaction changes a key of its conditions, so that others with the same conditions may have to
/// continue to wait.
fn changes_awaited_keys(txn: &Txn) -> bool {
    let changes = |operation: &&Operation| !matches!(operation, Operation::Get(_));
    txn.then.iter().filter(changes).any(|operation| txn.conditions.iter().any(|it| it.key == operation.key()))
}

impl Waits {
    /// Adds a transaction, whose location is not decided yet. `peer` is the server that forwarded it, if any, with its
    /// sequence number.
    pub(crate) fn add(
        &mut self,
        ctx: Ctx,
        body: Body,
        trace: Option<TraceContext>,
        until_ms: u64,
        peer: Option<(NodeId, u64)>,
    ) {
        self.bytes += held_bytes(&body);
        self.of_peers.extend(peer.map(|peer| (peer, ctx)));
        self.unassigned.insert(ctx);
        self.ends.insert((until_ms, ctx));
        let (arrival, location) = (self.next_arrival, Location::Unassigned);
        self.all.insert(ctx, Wait { body, trace, until_ms, arrival, peer, location });
        self.next_arrival += 1;
    }

    /// The number of transactions for which there is nothing to do at the moment.
    pub(crate) fn idle(&self) -> usize {
        self.all.len() - self.unassigned.len() - self.tried
    }

    pub(crate) fn len(&self) -> usize {
        self.all.len()
    }

    /// The estimated memory of all waiting transactions.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The transactions that have no server to wait at yet.
    pub(crate) fn unassigned(&self) -> Vec<Ctx> {
        self.unassigned.iter().copied().collect()
    }

    pub(crate) fn waiting_here(&self) -> Vec<Ctx> {
        self.here.iter().copied().collect()
    }

    pub(crate) fn all(&self) -> Vec<Ctx> {
        self.all.keys().copied().collect()
    }

    pub(crate) fn of_peer(&self, peer: NodeId) -> Vec<Ctx> {
        self.of_peers.range((peer, 0)..=(peer, u64::MAX)).map(|(_, ctx)| *ctx).collect()
    }

    pub(crate) fn forwarded_as(&self, peer: NodeId, sequence: u64) -> Option<Ctx> {
        self.of_peers.get(&(peer, sequence)).copied()
    }

    pub(crate) fn is_at_leader(&self, ctx: Ctx) -> bool {
        self.all.get(&ctx).is_some_and(|wait| wait.location == Location::AtLeader)
    }

    /// Lets a transaction wait on this server.
    pub(crate) fn wait_here(&mut self, ctx: Ctx) {
        let Some(wait) = self.all.get_mut(&ctx).filter(|wait| wait.location == Location::Unassigned) else {
            return;
        };
        let Body::Write(Write { map, request: WriteRequest::Txn(txn), session, .. }) = &wait.body else {
            return;
        };
        let mut subscribe = |awaited| {
            self.next_number += 1;
            self.effects.push(Effect::Subscribe { number: self.next_number, awaited });
            self.next_number
        };
        let condition_set = (map.clone(), txn.conditions.clone());
        let number = match self.by_conditions.get(&condition_set) {
            Some(number) => *number,
            None => {
                let (map, conditions) = condition_set.clone();
                let group = Group { map: map.clone(), conditions: conditions.clone(), ..Group::default() };
                let number = subscribe(Awaited::Conditions { map, conditions });
                self.by_conditions.insert(condition_set, number);
                self.groups.insert(number, group);
                number
            }
        };
        let outcome = session.map(|tag| subscribe(Awaited::Outcome(tag)));
        self.outcomes.extend(outcome.map(|outcome| (outcome, ctx)));
        wait.location = Location::Here { group: number, outcome, is_tried: false };
        let is_exclusive = changes_awaited_keys(txn);
        let arrival = wait.arrival;
        if let Some(group) = self.groups.get_mut(&number) {
            group.size += 1;
            group.queue(is_exclusive).insert(arrival, ctx);
        }
        self.unassigned.remove(&ctx);
        self.here.insert(ctx);
    }

    /// Lets a transaction wait at the leader, which then enforces its timeout.
    pub(crate) fn move_to_leader(&mut self, ctx: Ctx) {
        if let Some(wait) = self.all.get_mut(&ctx) {
            wait.location = Location::AtLeader;
            self.unassigned.remove(&ctx);
            self.ends.remove(&(wait.until_ms, ctx));
        }
    }

    /// Ends the wait at the present location, so that the transaction can wait at another one.
    pub(crate) fn unassign(&mut self, ctx: Ctx) {
        self.leave(ctx);
        if let Some(wait) = self.all.get_mut(&ctx) {
            wait.location = Location::Unassigned;
            self.unassigned.insert(ctx);
            self.ends.insert((wait.until_ms, ctx));
        }
    }

    /// Removes a transaction.
    pub(crate) fn remove(&mut self, ctx: Ctx) -> Option<Wait> {
        self.leave(ctx);
        let wait = self.all.remove(&ctx)?;
        self.bytes -= held_bytes(&wait.body);
        self.unassigned.remove(&ctx);
        self.ends.remove(&(wait.until_ms, ctx));
        if let Some(peer) = wait.peer {
            self.of_peers.remove(&peer);
        }
        Some(wait)
    }

    fn leave(&mut self, ctx: Ctx) {
        let Some(Wait { location: Location::Here { group: number, outcome, is_tried }, arrival, .. }) =
            self.all.get(&ctx)
        else {
            return;
        };
        let (number, outcome, arrival) = (*number, *outcome, *arrival);
        self.here.remove(&ctx);
        self.tried -= usize::from(*is_tried);
        if let Some(outcome) = outcome {
            self.outcomes.remove(&outcome);
            self.effects.push(Effect::Unsubscribe { number: outcome });
        }
        let Some(group) = self.groups.get_mut(&number) else { return };
        group.size -= 1;
        group.exclusive.remove(&arrival);
        group.shared.remove(&arrival);
        group.exclusive_running.take_if(|exclusive_running| *exclusive_running == ctx);
        if group.size == 0
            && let Some(Group { map, conditions, .. }) = self.groups.remove(&number)
        {
            self.by_conditions.remove(&(map, conditions));
            self.effects.push(Effect::Unsubscribe { number });
        }
    }

    /// Stores the numbers of all subscriptions that hold.
    pub(crate) fn set_satisfied(&mut self, satisfied: Vec<u64>) {
        self.satisfied = satisfied;
    }

    /// The transactions to try now, in order. Each of them ends, or returns with [`Self::failed`].
    pub(crate) fn take_ready(&mut self) -> Vec<Ctx> {
        // Exclusive transactions go last, since they may change the conditions of the others.
        let (mut shared, mut exclusive) = (Vec::new(), Vec::new());
        for number in &self.satisfied {
            if let Some(group) = self.groups.get(number) {
                shared.extend(&group.shared);
                exclusive
                    .extend(group.exclusive.first_key_value().filter(|_| group.exclusive_running.is_none()));
            } else if let Some((ctx, wait)) =
                self.outcomes.get(number).and_then(|ctx| self.all.get_key_value(ctx))
            {
                shared.push((&wait.arrival, ctx));
            }
        }
        shared.sort_unstable();
        exclusive.sort_unstable();
        let ready: Vec<Ctx> = shared.into_iter().chain(exclusive).map(|(_, ctx)| *ctx).collect();
        ready.into_iter().filter(|ctx| self.try_now(*ctx)).collect()
    }

    /// Marks a transaction as being tried. Returns false if it already is.
    fn try_now(&mut self, ctx: Ctx) -> bool {
        let Some(Wait { location: Location::Here { group, is_tried, .. }, arrival, until_ms, .. }) =
            self.all.get_mut(&ctx)
        else {
            return false;
        };
        if std::mem::replace(is_tried, true) {
            return false;
        }
        self.tried += 1;
        self.here.remove(&ctx);
        self.ends.remove(&(*until_ms, ctx));
        if let Some(group) = self.groups.get_mut(group) {
            group.shared.remove(arrival);
            if group.exclusive.remove(arrival).is_some() {
                group.exclusive_running = Some(ctx);
            }
        }
        true
    }

    pub(crate) fn get(&self, ctx: Ctx) -> Option<&Wait> {
        self.all.get(&ctx)
    }

    /// Returns a transaction to waiting, because its conditions did not hold when it was applied.
    pub(crate) fn failed(&mut self, ctx: Ctx) {
        let Some(wait) = self.all.get_mut(&ctx) else { return };
        let Location::Here { group: number, is_tried: is_tried @ true, .. } = &mut wait.location else {
            return;
        };
        *is_tried = false;
        self.tried -= 1;
        self.here.insert(ctx);
        self.ends.insert((wait.until_ms, ctx));
        // The change that made it fail may not be applied on this server yet, so wait for the next report of the
        // state machine.
        self.satisfied.retain(|satisfied| satisfied != number);
        let is_exclusive = txn(&wait.body).is_some_and(changes_awaited_keys);
        if let Some(group) = self.groups.get_mut(number) {
            group.exclusive_running.take_if(|exclusive_running| *exclusive_running == ctx);
            group.queue(is_exclusive).insert(wait.arrival, ctx);
        }
    }

    /// Removes and returns the transactions whose wait is over.
    pub(crate) fn take_ended(&mut self, now_ms: u64) -> Vec<(Ctx, Wait)> {
        let mut ended = Vec::new();
        while let Some(&(until_ms, ctx)) = self.ends.first()
            && until_ms <= now_ms
        {
            self.ends.pop_first();
            ended.extend(self.remove(ctx).map(|wait| (ctx, wait)));
        }
        ended
    }

    /// When the next wait ends.
    pub(crate) fn next_end_ms(&self) -> Option<u64> {
        self.ends.first().map(|(until_ms, _)| *until_ms)
    }

    /// The conditions for which a transaction waits on this server and could be tried next.
    pub(crate) fn untried(&self) -> Vec<(&MapName, &[Condition])> {
        let is_untried = |group: &&Group| {
            !group.shared.is_empty() || (group.exclusive_running.is_none() && !group.exclusive.is_empty())
        };
        self.groups.values().filter(is_untried).map(|group| (&group.map, &group.conditions[..])).collect()
    }

    pub(crate) fn take_effects(&mut self) -> Vec<Effect> {
        std::mem::take(&mut self.effects)
    }

    /// Each transaction has one location, and leaves nothing behind.
    pub(crate) fn check_invariants(&self) {
        let located = self.tried.saturating_add(self.unassigned.len() + self.here.len());
        assert!(located <= self.len(), "{located} of {} transactions have a location", self.len());
        if self.all.is_empty() {
            assert!(self.bytes == 0, "no transaction waits, but {} bytes are counted", self.bytes);
            debug_assert!(
                self.groups.is_empty() && self.outcomes.is_empty(),
                "a subscription outlasts its waits"
            );
        }
    }
}

impl Group {
    fn queue(&mut self, is_exclusive: bool) -> &mut BTreeMap<u64, Ctx> {
        if is_exclusive { &mut self.exclusive } else { &mut self.shared }
    }
}
