//! Starts servers, and checks what they have recovered from their disks.

use raftmap_raft::{LogIndex, NodeId};
use raftmap_replica::ReplicaStatus;

use crate::copy_model::Age;
use crate::events::SimEvent;
use crate::oracle::{Checked, broken};
use crate::server::{StartFailure, Started};
use crate::time::Time;
use crate::world::World;

impl World {
    pub(crate) fn start(&mut self, id: NodeId) -> Checked {
        if self.servers[&id].is_up() || self.servers[&id].retired {
            return Ok(());
        }
        // The other servers now notice that the server was down.
        for other in self.ids().into_iter().filter(|other| *other != id) {
            self.disconnect(id, other);
        }
        let (now, environment, plan_voters) = (self.now, self.plan.environment.clone(), self.plan.voters);
        let server = self.server(id);
        let started = server.start(&environment, now);
        let Started { base, entries } = match started {
            Ok(started) => started,
            Err(StartFailure::Disk(reason)) => return self.disk_failed(id, &reason),
            Err(StartFailure::Data(reason)) => return broken!("server {id} cannot start: {reason}"),
        };
        // The server may have stopped at the moment when its first snapshot was complete.
        if id.0 > plan_voters && base.index > LogIndex(0) {
            server.installed.get_or_insert(base.index);
        }
        let Some(running) = &server.running else { return Ok(()) };
        // It may have opened a snapshot whose installation was interrupted.
        server.applied_max = server.applied_max.max(running.worker.view().applied);
        let ReplicaStatus { raft: status, formation_wait, .. } = running.replica.status();
        let hard_state =
            raftmap_raft::HardState { term: status.term, vote: status.vote, damaged: status.damaged };
        self.trace.event(now, "start", &[id.0, entries.len() as u64], || {
            format!("server {id} starts with {} entries, {hard_state:?}", entries.len())
        });
        // A corrupted row comes back if it was overwritten only in memory.
        if self.servers[&id].has_corrupted_row() {
            self.budget.state_is_wrong_again(id);
        }
        if status.state_lost && !self.budget.is_damaged(id) {
            return broken!("server {id} reports that its state machine is lost, but it was not damaged");
        }
        self.budget.disk_was_read(id);
        if status.damaged && formation_wait.is_none() && !self.budget.is_damaged(id) {
            if !self.oracle.is_marked_damaged(id) {
                return broken!("server {id} reports that its disk is damaged, but it was not");
            }
            self.budget.joined_incomplete(id);
        }
        let copy = self.servers[&id].copy;
        if copy.is_some() {
            self.schedule(Time(3), SimEvent::CheckCopy(id));
        }
        if (!status.damaged || formation_wait.is_some()) && !status.state_lost && copy != Some(Age::Old) {
            self.budget.mark_intact(id);
        }
        self.oracle.started(id, base.index, &entries, hard_state)?;
        if self.budget.is_state_wrong(id) {
            self.check_state(id)?;
        }
        self.schedule(Time(1), SimEvent::Space(id));
        // The first tick, with the first effects of the replica.
        self.schedule(Time(2), SimEvent::Timer(id, 0));
        Ok(())
    }
}
