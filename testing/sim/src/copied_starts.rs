//! Servers that start on a copy of their data directory, in place of the original. The oracle checks that no
//! acknowledged write is lost to them.

use raftmap_raft::NodeId;
use raftmap_replica::copies::{CopyStart, Report, Standing, decide_start};
use raftmap_replica::{Event, ReplicaStatus};

use crate::copy_model::{Age, Image};
use crate::events::SimEvent;
use crate::network::{RECONNECT_DELAY, pair};
use crate::oracle::Checked;
use crate::served::Served;
use crate::time::Time;
use crate::world::World;

impl World {
    /// Replaces the directory of a server by an earlier copy, if the budget allows it.
    pub(crate) fn put_back(&mut self, Image { member, disk, engines, members }: Image) {
        let id = member.node_id;
        // A copy that knows no current member needs an operator.
        let has_same_members =
            self.membership().as_ref().unwrap_or(self.oracle.latest_membership()).all() == members;
        let is_other_server = self.servers[&id].retired || self.faults.contains_key("lost disks");
        if is_other_server || !has_same_members || self.budget.any_state_was_wrong() {
            return;
        }
        if !self.budget.may_stop(id) || !self.budget.damage(id) {
            return;
        }
        self.count("old copies in place of the original");
        if self.servers[&id].is_up() {
            self.stop_server(id, false, false);
        }
        self.oracle.wiped(id);
        let server = self.server(id);
        (server.disk, server.engines, server.copy) = (disk, engines, Some(Age::Old));
        (server.served, server.has_dropped_state) = (Served::default(), false);
        self.schedule(Time(1), SimEvent::Start(id));
    }

    /// Stops all servers, and starts them on copies of what they had then.
    pub(crate) fn copy_cluster(&mut self, down: Time) {
        self.count("clusters that were copied as a whole");
        for id in self.ids() {
            if self.servers[&id].is_up() && self.budget.may_stop(id) {
                self.stop_server(id, false, false);
                self.server(id).copy = Some(Age::Current);
                let delay = Time(self.rng.u64(..=down.0));
                self.schedule(delay, SimEvent::Start(id));
            }
        }
    }

    /// Lets a server on a copy ask the other members, and take part if it may.
    pub(crate) fn check_copy(&mut self, id: NodeId) -> Checked {
        let Some(running) = &self.servers[&id].running else { return Ok(()) };
        let ReplicaStatus { raft, membership, .. } = running.replica.status();
        let ask = |are_voters: bool| -> Vec<_> {
            let is_asked = |other: &NodeId| *other != id && membership.is_voter(*other) == are_voters;
            membership.all().into_iter().filter(is_asked).map(|other| self.report(other, id)).collect()
        };
        let (voters, learners) = (ask(true), ask(false));
        let last = running.as_copy.map(|own| own.last);
        let is_ahead = |voter: Standing| !voter.is_copy && Some(voter.last) > last;
        // If a voter is gone or damaged, or is an original with a longer log, only the operator knows that a copy lacks nothing.
        let is_confirmed = self.faults_ended
            && self.servers[&id].copy == Some(Age::Current)
            && (self.budget.any_damage()
                || self.plan.nodes > self.plan.voters
                || voters.iter().any(|it| it.standing.is_none_or(is_ahead))
                || running.as_copy.is_none());
        match decide_start(running.as_copy, &voters, &learners) {
            _ if raft.damaged => {}
            // A removed server exits either way: here, once it has connected and the others have refused it.
            CopyStart::Repair | CopyStart::Removed => {
                self.count_repair("copies that a leader repairs");
                self.budget.joined_incomplete(id);
                self.deliver(id, Event::MayBeOldCopy);
                self.wake(id)?;
            }
            CopyStart::Start => {
                self.count_repair("copies that start together");
                self.server(id).copy = None;
            }
            CopyStart::Wait | CopyStart::Differ(_) if is_confirmed => self.server(id).copy = None,
            CopyStart::Wait | CopyStart::Differ(_) => {
                let delay = RECONNECT_DELAY.draw(&mut self.rng);
                self.schedule(delay, SimEvent::CheckCopy(id));
                return Ok(());
            }
        }
        if let Some(running) = &mut self.server(id).running {
            running.is_held = false;
        }
        Ok(())
    }

    /// What server `id` tells the copy `to`.
    fn report(&self, id: NodeId, to: NodeId) -> Report {
        let is_reached = self.responds(id) && self.network.is_open(pair(id, to));
        let Some(running) = self.servers[&id].running.as_ref().filter(|_| is_reached) else {
            return Report::default();
        };
        let ReplicaStatus { raft, membership, .. } = running.replica.status();
        let confirms = |other: NodeId| {
            let running = self.servers[&other].running.as_ref().filter(|_| self.responds(other));
            let status = running.map(|running| running.replica.status().raft);
            status.is_some_and(|it| (it.term, it.leader) == (raft.term, raft.leader) && !it.damaged)
        };
        let has_leader = raft.leader.is_some_and(confirms) && membership.is_quorum(confirms);
        let is_asker_removed = !membership.all().contains(&to);
        Report { has_leader, standing: Standing::current(&raft, running.as_copy), is_asker_removed }
    }
}
