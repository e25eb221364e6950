//! Log time: how this server learns it, and continues it as leader.

use raftmap_raft::{LogIndex, LogPosition, NodeId, Term};
use raftmap_state::{Body, LEVEL_OF_OUTAGES};

use super::Replica;
use crate::interface::event::{Notice, Now};
use crate::interface::peer::PeerBatch;

impl Replica {
    /// The time by which clients see keys expire, in milliseconds since the Unix epoch. `None` if this server has
    /// started recently and does not know it yet.
    pub fn cluster_time_ms(&self, now: Now) -> Option<u64> {
        self.clock.log_time_ms(now).map(|log_time_ms| self.view.time_offset.cluster_time_ms(log_time_ms))
    }

    /// Compares the clocks at each tick, and reports wrong ones to the operator.
    pub(super) fn compare_clocks(&mut self, now: Now) {
        let members = self.raft.membership().all();
        let own = self.clock.tick(self.view.time_offset, &members, now);
        let of_cluster = if self.raft.is_leader() { self.clock.lead(now) } else { None };
        own.into_iter().chain(of_cluster).for_each(|notice| self.outbox.notice(notice));
    }

    /// The log time to send and to stamp. A leader has none until it has chosen that of its term. A follower sends none
    /// that is older than the stamps that it has applied, since others judge its time by those.
    pub(super) fn log_time_to_send_ms(&self, now: Now) -> Option<u64> {
        if self.raft.is_leader() {
            return self.clock.log_time_of_ms(self.raft.term(), now);
        }
        let known = self.clock.term()?;
        let is_current =
            known >= self.view.applied_term || known >= self.last_possible_stamp(self.view.applied).1;
        self.clock.log_time_ms(now).filter(|_| is_current)
    }

    /// Handles the log time of another server, 0 if that server does not know it, after the messages that came with it.
    /// `led` is the term in which the sender led, if they show that: a late batch can be from before its election.
    pub(super) fn receive_log_time(&mut self, now: Now, from: NodeId, batch: &PeerBatch, led: Option<Term>) {
        let PeerBatch { log_time_ms, applied, .. } = *batch;
        let (leader, term) = (self.raft.leader(), self.raft.term());
        match log_time_ms {
            0 => {}
            _ if leader == Some(from) && led == Some(term) => {
                self.clock.update_from_leader(term, log_time_ms, now)
            }
            _ if leader.is_none() => self.clock.record_peer_time(from, log_time_ms, applied, now),
            _ if self.raft.is_leader() && self.log_time_to_send_ms(now).is_none() => {
                self.clock.record_follower_time(from, log_time_ms, applied, now);
            }
            _ => {}
        }
    }

    /// At a leader: whether it knows the log time of its term, which it stamps on commands. Chooses it if possible.
    pub(super) fn knows_log_time(&mut self, now: Now) -> bool {
        let term = self.raft.term();
        if self.clock.log_time_of_ms(term, now).is_some() {
            return true;
        }
        let mut earlier = (self.raft.base().index.0..=self.raft.last_index().0).rev().map(LogIndex);
        let end =
            earlier.find(|index| self.raft.term_at(*index) != Some(term)).unwrap_or(self.raft.base().index);
        let (last, stamped) = self.last_possible_stamp(end);
        // The first entry of a term can arrive before its leader knows log time.
        let has_followed = |applied: LogIndex| {
            applied >= last || self.raft.term_at(LogIndex(applied.0.saturating_sub(1))) == Some(stamped)
        };
        // A later leader that lacked the stamps has continued another time, which may be ahead. It had them if they are
        // committed, or if its own entries follow them.
        let last_heir =
            if has_followed(self.raft.commit()) { term } else { self.raft.term_at(end).unwrap_or(stamped) };
        if self.clock.inherit(term, stamped..=last_heir, has_followed, now) {
            return true;
        }
        // Entries that are not applied yet may have a later time.
        if self.view.applied_term != term || self.raft.transfer_target().is_some() {
            return false;
        }
        let mut others = self.raft.membership().all();
        others.remove(&self.raft.id());
        let resumed = self.clock.resume(term, self.view.log_time_ms, self.view.time_offset, &others, now);
        let Some(notice) = resumed else { return false };
        // This entry comes before the one that raises the level of old data.
        let may_have_leases = self.view.level >= LEVEL_OF_OUTAGES && self.view.next_deadline_ms.is_some();
        if may_have_leases && matches!(notice, Notice::TimeResumed { .. }) {
            self.propose_own(now, Body::Outage);
            self.outage = Some(LogPosition { term, index: self.raft.last_index() });
        }
        self.outbox.notice(notice);
        true
    }

    /// A time from the wall clocks must not reach the log without the entry that protects leases from it. So a leader
    /// sends it only once that entry is committed, and forgets it if it is deposed before.
    pub(super) fn settle_outage(&mut self) {
        let Some(LogPosition { term, index }) = self.outage else { return };
        let still_leads = self.raft.is_leader() && self.raft.term() == term;
        if !still_leads {
            self.clock.forget_term(term);
        }
        if !still_leads || self.raft.commit() >= index {
            self.outage = None;
        }
    }

    /// The last entry up to `end` that may have a stamp, and its term. The first entry of a term has none.
    fn last_possible_stamp(&self, end: LogIndex) -> (LogIndex, Term) {
        let base = self.raft.base();
        let term_at = |index| self.raft.term_at(LogIndex(index));
        let mut indexes = (base.index.0 + 1..=end.0).rev();
        let found = indexes.find_map(|index| {
            let term = term_at(index)?;
            (term_at(index - 1) == Some(term)).then_some((LogIndex(index), term))
        });
        found.unwrap_or((base.index, base.term))
    }
}
