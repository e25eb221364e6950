//! Snapshot transfers between servers. Each has its own connection, which can be lost and established again while both
//! servers run.

use raftmap_raft::{GroupId, LogIndex, Membership, NodeId, Snapshot, StateId};
use raftmap_replica::Event;
use raftmap_state::{MemoryEngine, MemoryIngest, SnapshotInstall};

use crate::events::SimEvent;
use crate::oracle::{Checked, Violation, broken};
use crate::plan::Spread;
use crate::time::Time;
use crate::transfer::{Stream, Transfer};
use crate::world::World;

/// The time to connect to the sender, and the delay before another attempt.
const CONNECT_TIME: Spread = Spread(Time::ms(1), Time::ms(300));
/// The maximum number of failed attempts in a row.
const ATTEMPTS_MAX: u32 = 20;
/// The percentage of chunks before which the connection is lost.
const DISCONNECT_PERCENT: u32 = 3;
/// A chunk of this size holds a whole state.
const FAST_CHUNK_BYTES: usize = 1 << 20;

impl World {
    pub(crate) fn fetch_snapshot(&mut self, id: NodeId, from: NodeId, at_least: LogIndex) -> Checked {
        self.check_snapshot_needed(id, from)?;
        let from = self.replaced_sender.filter(|(wrong, _)| *wrong == from).map_or(from, |(_, other)| other);
        if let Some(running) = &mut self.server(id).running {
            running.transfer = Some(Transfer { from, at_least, failures: 0, stream: None });
        }
        let delay = CONNECT_TIME.draw(&mut self.rng);
        self.schedule(delay, SimEvent::Transfer(id));
        Ok(())
    }

    /// Checks that a server needs a snapshot at all. While the log is kept for all servers, only a new server needs
    /// one, and only once.
    fn check_snapshot_needed(&self, id: NodeId, from: NodeId) -> Checked {
        let (server, leader) = (&self.servers[&id], &self.servers[&from]);
        let is_new = id.0 > self.plan.voters && server.installed.is_none();
        let logs_were_cut = self.budget.any_damage()
            || self.faults.contains_key("full disks")
            || self.servers.values().any(|server| server.had_full_disk);
        if !self.plan.environment.keeps_all() || is_new || logs_were_cut {
            return Ok(());
        }
        let Some(status) = leader.running.as_ref().map(|running| running.replica.status()) else {
            return Ok(());
        };
        // The log of a new server begins at its snapshot, and no log is kept for removed servers.
        let last = server.running.as_ref().map(|running| running.replica.status().raft.last.index);
        if leader.installed.is_some_and(|installed| last < Some(installed))
            || !status.membership.all().contains(&id)
        {
            return Ok(());
        }
        broken!("server {id} needs a snapshot of server {from}, though the log was to be kept for it")
    }

    pub(crate) fn cancel_snapshot(&mut self, id: NodeId) {
        let transfer = self.server(id).running.as_mut().and_then(|running| running.transfer.take());
        // Without a transfer, the snapshot has already arrived.
        if transfer.is_some() {
            self.count_repair("snapshots that became useless");
            self.are_copies_too_slow |= self.faults_ended;
            self.snapshot_fails(id, "the leader has compacted the entries that follow it");
        }
    }

    /// Raises the snapshot transfer rate once, as an operator would, if a server has reported that the log reached its
    /// size limit during a transfer. Even an idle cluster writes enough entries to reach a tiny limit. Returns whether
    /// the rate was raised.
    pub(crate) fn speed_up_slow_copies(&mut self) -> bool {
        let environment = &mut self.plan.environment;
        if !self.are_copies_too_slow || environment.keeps_all() || environment.chunk_bytes == FAST_CHUNK_BYTES
        {
            return false;
        }
        environment.chunk_bytes = FAST_CHUNK_BYTES;
        self.count_repair("copies that their operator sped up");
        true
    }

    /// A real leader sends its state although that is wrong, but here it must not (see [`crate::budget`]). If it needs the
    /// receivers for a majority, it cannot commit the check that would expose it. So, once, a correct server takes its
    /// place as the sender. Returns whether one has.
    pub(crate) fn replace_wrong_sender(&mut self) -> bool {
        let serving = self.servers.values().filter_map(|server| {
            let running = server.running.as_ref().filter(|running| running.serves.snapshots)?;
            Some((server.id, running.replica.status().raft))
        });
        let (wrong, correct): (Vec<_>, Vec<_>) = serving.partition(|(id, _)| self.budget.is_state_wrong(*id));
        let leader = wrong.iter().find(|(id, status)| status.leader == Some(*id));
        let other = correct.iter().max_by_key(|(_, status)| status.applied);
        let Some(((leader, _), (other, _))) = leader.zip(other).filter(|_| self.replaced_sender.is_none())
        else {
            return false;
        };
        self.replaced_sender = Some((*leader, *other));
        true
    }

    /// Continues a transfer with the next chunk, or with another attempt to connect.
    pub(crate) fn transfer(&mut self, id: NodeId) -> Checked {
        let Some(mut transfer) = self.server(id).running.as_mut().and_then(|running| running.transfer.take())
        else {
            return Ok(());
        };
        let sender = &self.servers[&transfer.from];
        let reached = sender.is_up() && !sender.paused && self.network.is_open((id, transfer.from));
        if !reached || self.rng.u32(..100) < DISCONNECT_PERCENT {
            transfer.failures += 1;
            if transfer.failures > ATTEMPTS_MAX {
                self.snapshot_fails(id, "the sender is unreachable");
                return Ok(());
            }
            let delay = CONNECT_TIME.draw(&mut self.rng);
            return self.continue_transfer(id, transfer, delay);
        }
        transfer.failures = 0;
        let delay = self.plan.environment.network.draw(&mut self.rng);
        match &mut transfer.stream {
            None => match self.start_stream(id, &transfer)? {
                Some(stream) => {
                    let position = stream.install.header().applied.position.index;
                    self.deliver(id, Event::SnapshotBegun(position));
                    transfer.stream = Some(stream);
                    self.continue_transfer(id, transfer, delay)
                }
                None => {
                    self.snapshot_fails(id, "the sender has no snapshot that is new enough");
                    Ok(())
                }
            },
            Some(_) if sender.running.as_ref().is_some_and(|running| !running.serves.snapshots) => {
                self.snapshot_fails(id, "the sender does not trust its state");
                Ok(())
            }
            Some(stream) if stream.incarnation != sender.incarnation => {
                self.snapshot_fails(id, "the sender has restarted");
                Ok(())
            }
            Some(stream) => {
                let token = stream.install.token();
                let chunk = stream.reader.resume(&token, self.plan.environment.chunk_bytes);
                let chunk = chunk.ok().and_then(|mut chunks| chunks.next()).and_then(Result::ok);
                let taken = chunk.map(|chunk| stream.install.take(&chunk));
                if !matches!(taken, Some(Ok(()))) {
                    return broken!("server {id} rejects the next chunk: {taken:?}");
                }
                if stream.install.is_complete() {
                    return self.snapshot_received(id, transfer);
                }
                let pause = self.plan.environment.chunk_pause.draw(&mut self.rng);
                self.continue_transfer(id, transfer, delay + pause)
            }
        }
    }

    fn continue_transfer(&mut self, id: NodeId, transfer: Transfer, delay: Time) -> Checked {
        if let Some(running) = &mut self.server(id).running {
            running.transfer = Some(transfer);
        }
        self.schedule(delay, SimEvent::Transfer(id));
        Ok(())
    }

    /// Takes a snapshot at the sender. `None` if it would be too old, or must not be used.
    fn start_stream(&self, id: NodeId, transfer: &Transfer) -> Result<Option<Stream>, Violation> {
        let sender = &self.servers[&transfer.from];
        let Some(running) = &sender.running else { return Ok(None) };
        let Ok(reader) = running.state.snapshot() else {
            return broken!("server {} cannot read its state", transfer.from);
        };
        if !running.serves.snapshots || self.budget.is_state_wrong(transfer.from) {
            return Ok(None);
        }
        // An older version rejects the header of this snapshot.
        if reader.header().applied.level > self.servers[&id].level {
            return Ok(None);
        }
        let reaches_log_start = reader.header().applied.position.index >= running.log.base().index;
        if !reaches_log_start || reader.header().applied.position.index < transfer.at_least {
            return Ok(None);
        }
        match SnapshotInstall::new(GroupId::DEFAULT, reader.header_bytes(), MemoryIngest::default()) {
            Ok(install) => Ok(Some(Stream { incarnation: sender.incarnation, reader, install })),
            Err(error) => broken!("the header of a snapshot is rejected: {error}"),
        }
    }

    fn snapshot_fails(&mut self, id: NodeId, reason: &str) {
        self.count_repair("snapshots given up");
        self.trace.text(self.now, || format!("server {id} gets no snapshot: {reason}"));
        self.deliver(id, Event::SnapshotFailed);
    }

    fn snapshot_received(&mut self, id: NodeId, transfer: Transfer) -> Checked {
        let Some(Stream { install, .. }) = transfer.stream else { return Ok(()) };
        let header = install.header().clone();
        let engine: MemoryEngine = match install.finish() {
            Ok(machine) => machine.into_engine(),
            Err(error) => return broken!("a complete snapshot is rejected by server {id}: {error}"),
        };
        let position = header.applied.position;
        self.trace.event(self.now, "snapshot", &[id.0, position.index.0], || {
            format!("server {id} has a snapshot of {} up to {}", transfer.from, position.index)
        });
        let initial = Membership::of_voters((1..=self.plan.voters).map(NodeId));
        let membership = header.membership.map_or(initial, |(_, membership)| membership);
        let server = self.server(id);
        let state = server.engines.last_key_value().map_or(StateId(0), |(last, _)| StateId(last.0 + 1));
        server.engines.insert(state, engine);
        self.deliver(id, Event::SnapshotReady(Snapshot { position, membership, state }));
        Ok(())
    }

    /// Handles a state machine that has become durable.
    pub(crate) fn state_persisted(&mut self, id: NodeId) -> Checked {
        let Some(running) = &mut self.server(id).running else { return Ok(()) };
        match running.worker.machine().persist() {
            Ok(position) => self.deliver(id, Event::StatePersisted(position.index)),
            Err(error) => return broken!("the store of server {id} fails: {error}"),
        }
        Ok(())
    }

    /// Installs a snapshot in place of a server's state machine.
    pub(crate) fn installed(&mut self, id: NodeId, state: StateId) -> Checked {
        let server = self.server(id);
        let machine = match server.open_state(state) {
            Ok(machine) => machine,
            Err(refused) => return broken!("server {id} cannot open its snapshot: {refused:?}"),
        };
        server.engines.retain(|kept, _| *kept == state);
        server.corrupted_row = None;
        let Some(running) = &mut server.running else { return Ok(()) };
        running.state = machine.reader();
        running.had_wrong_state = false;
        let event = match running.worker.install(machine) {
            Ok(event) => event,
            Err(error) => return broken!("the snapshot of server {id} fails: {error}"),
        };
        let view = running.worker.view();
        server.installed = Some(view.applied);
        (server.has_dropped_state, server.applied_max) = (false, server.applied_max.max(view.applied));
        self.count_repair("snapshots installed");
        self.trace.event(self.now, "installed", &[id.0, view.applied.0], || {
            format!("server {id} has installed a snapshot, up to {}", view.applied)
        });
        self.check_state(id)?;
        self.deliver(id, event);
        self.end_damage_if_complete(id);
        Ok(())
    }

    /// Stops counting a server as damaged once its log and state machine are both complete.
    pub(crate) fn end_damage_if_complete(&mut self, id: NodeId) {
        let status = self.servers[&id].running.as_ref().map(|running| running.replica.status().raft);
        if status.is_some_and(|status| !status.damaged && !status.state_lost) {
            self.budget.mark_intact(id);
        }
    }
}
