//! Unequal servers: one has a smaller disk, reads that are slow or hang, or applies slowly.
//!
//! Such runs also check that no server's memory grows with its lag, that none gives up a state which the cluster needs,
//! and in the end that one server with a lasting handicap does not stop the others.

use raftmap_raft::NodeId;
use raftmap_replica::{Event, StateSize};
use raftmap_state::MemoryEngine;

use crate::driver::PERSIST_TIME;
use crate::events::SimEvent;
use crate::oracle::{Checked, broken};
use crate::plan::Handicap;
use crate::server::Server;
use crate::time::Time;
use crate::world::World;

const FREE_BYTES: u64 = 1 << 30;
/// The size that each state has in these runs.
const STATE_BYTES: u64 = FREE_BYTES / 8;

impl Server {
    /// The additional time for a read.
    pub(crate) fn read_delay(&self) -> Time {
        self.delay(|handicap| if let Handicap::SlowReads(by) = handicap { *by } else { Time(0) })
    }

    /// The additional time to apply a batch, which reads, too.
    pub(crate) fn apply_delay(&self) -> Time {
        self.read_delay()
            + self.delay(|handicap| if let Handicap::SlowApplying(by) = handicap { *by } else { Time(0) })
    }

    fn delay(&self, of: impl Fn(&Handicap) -> Time) -> Time {
        self.handicaps.iter().map(of).fold(Time(0), |sum, by| sum + by)
    }

    /// Whether an event waits for reads that hang.
    pub(crate) fn hangs_at(&self, event: &SimEvent) -> bool {
        let reads = matches!(
            event,
            SimEvent::Applied(_) | SimEvent::Probed(_) | SimEvent::Fetched(..) | SimEvent::Read(..)
        );
        reads && self.handicaps.contains(&Handicap::HangingReads)
    }

    /// A small disk has room for one and a half states.
    pub(crate) fn free_bytes(&self) -> u64 {
        if self.disk_full > 0 || self.handicaps.contains(&Handicap::FullDisk) {
            1
        } else if self.handicaps.contains(&Handicap::SmallDisk) {
            STATE_BYTES / 2 + if self.has_dropped_state { STATE_BYTES } else { 0 }
        } else {
            FREE_BYTES
        }
    }
}

impl World {
    pub(crate) fn begin_handicap(&mut self, id: NodeId, handicap: Handicap) {
        let server = self.server(id);
        server.had_full_disk |= handicap == Handicap::FullDisk;
        server.handicaps.push(handicap);
    }

    pub(crate) fn end_handicap(&mut self, id: NodeId, handicap: Handicap) -> Checked {
        let server = self.server(id);
        if let Some(nth) = server.handicaps.iter().position(|other| *other == handicap) {
            server.handicaps.remove(nth);
        }
        std::mem::take(&mut server.hanging)
            .into_iter()
            .try_for_each(|(incarnation, event)| self.dispatch(incarnation, event))
    }

    pub(crate) fn probed(&mut self, id: NodeId) -> Checked {
        let has_size = self.plan.environment.are_unequal && !self.servers[&id].has_dropped_state;
        let bytes = if has_size { STATE_BYTES } else { 0 };
        self.deliver(id, Event::Probed(StateSize { copy_bytes: bytes, files_bytes: bytes }));
        Ok(())
    }

    /// Deletes a server's state to make room for a snapshot.
    pub(crate) fn drop_state(&mut self, id: NodeId) -> Checked {
        let Some(running) = &self.servers[&id].running else { return Ok(()) };
        let (own, membership) = (running.worker.view().applied, running.replica.status().membership);
        let is_better =
            |other| other != id && self.servers.get(&other).is_some_and(|other| other.applied_max >= own);
        if !self.budget.is_damaged(id) && !membership.is_quorum(is_better) {
            return broken!(
                "server {id} gives up its state at {own}, which no majority of the others has reached"
            );
        }
        self.count_repair("states given up for their space");
        self.budget.joined_incomplete(id);
        let server = self.server(id);
        server.has_dropped_state = true;
        server.corrupted_row = None;
        server.engines.values_mut().take(1).for_each(|engine| *engine = MemoryEngine::new());
        let delay = PERSIST_TIME.draw(&mut self.rng);
        self.schedule(delay, SimEvent::StateDropped(id));
        Ok(())
    }

    /// Checks that the entries which a server has on its disk take limited memory, however far applying lags.
    pub(crate) fn check_memory(&self, id: NodeId) -> Checked {
        let (environment, running) = (&self.plan.environment, self.servers[&id].running.as_ref());
        let bytes = running.filter(|_| environment.are_unequal).map_or(0, |it| it.replica.evictable_bytes());
        if bytes > environment.cache_bytes + environment.window_bytes {
            return broken!("server {id} keeps {bytes} bytes of committed entries in memory");
        }
        Ok(())
    }

    /// The handicap that one server of a settled cluster gets until a client has written again, if a majority remains.
    pub(crate) fn begin_last_handicap(&mut self) -> Option<(NodeId, Handicap)> {
        let (target, handicap) = self.plan.last_handicap?;
        let (id, membership) = (self.resolve(target), self.settled_membership()?);
        let lasting = self.lasting_members(&membership);
        membership.is_quorum(|other| other != id && lasting.contains(&other)).then(|| {
            self.trace.text(self.now, || format!("server {id} {handicap}, until a client has the lock"));
            self.begin_handicap(id, handicap);
            (id, handicap)
        })
    }
}
