//! Transfers of leadership: on request, and from a leader whose disk is [unfit](crate::fitness).

use raftmap_raft::{FollowerStatus, Input, LogIndex, NodeId};

use super::Replica;
use crate::event::{Notice, Now};
use crate::fitness::GaveWay;
use crate::peer::PeerMessage;

/// How long the status shows why this server gave way.
const SHOWN_MS: u64 = 600_000;

impl Replica {
    /// Transfers leadership to `to` or, if that is `None`, to the connected voter with the most complete log.
    pub(super) fn transfer_leadership(&mut self, to: Option<NodeId>) {
        if let Some(to) = to.or_else(|| self.possible_leaders().first().map(|(id, _)| *id)) {
            self.raft.step(Input::TransferLeadership { to });
        }
    }

    /// The followers that can lead, with their last entries; the most complete log first.
    fn possible_leaders(&self) -> Vec<(NodeId, LogIndex)> {
        let is_ready = |follower: &FollowerStatus| {
            !follower.damaged
                && self.peers.is_connected(follower.id)
                && self.state.may_become_leader(follower.id)
                && self.raft.membership().is_voter(follower.id)
        };
        let ready = self.raft.status().followers.into_iter().filter(is_ready);
        let mut ready: Vec<_> = ready.map(|follower| (follower.id, follower.matched)).collect();
        ready.sort_by_key(|(id, matched)| (std::cmp::Reverse(*matched), *id));
        ready
    }

    /// Called with each tick.
    pub(super) fn check_fitness(&mut self, now: Now) {
        self.gave_way.take_if(|gave_way| now.monotonic_ms >= gave_way.at_ms + SHOWN_MS);
        if !self.raft.is_leader() || self.raft.transfer_target().is_some() {
            return;
        }
        if !self.health().is_usable() {
            return self.transfer_leadership(None);
        }
        self.fitness.compare(self.raft.durable(), now.monotonic_ms);
        if self.fitness.asks(self.limits.is_space_low(), self.raft.commit(), now.monotonic_ms) {
            for (follower, _) in self.possible_leaders() {
                self.outbox.send(follower, PeerMessage::AskRoom);
            }
        }
    }

    /// A follower without room does not answer.
    pub(super) fn answer_room_question(&mut self, from: NodeId) {
        if self.limits.has_room_to_lead() && self.health().is_usable() {
            self.outbox.send(from, PeerMessage::HasRoom);
        }
    }

    pub(super) fn follower_has_room(&mut self, now: Now, follower: NodeId) {
        if !self.raft.is_leader() || self.raft.transfer_target().is_some() {
            return;
        }
        self.fitness.has_room(follower);
        let (own, ready) =
            ((self.raft.id(), self.limits.is_space_low()), self.possible_leaders().into_iter());
        let at_ms = now.monotonic_ms;
        if let Some((to, reason)) = self.fitness.successor(own, ready, self.raft.membership(), at_ms) {
            self.gave_way = Some(GaveWay { to, reason, at_ms });
            self.outbox.notice(Notice::GivingWay { to, reason });
            self.raft.step(Input::TransferLeadership { to });
        }
    }
}
