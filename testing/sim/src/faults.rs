//! Injects the faults of a plan, and checks the cluster at the end of a run.
//!
//! The *budget* (`budget.rs`) allows only as much disk damage as a cluster can survive. `budget.damage(id)` marks a disk
//! as damaged if that is allowed, and returns whether it did.

use std::collections::BTreeSet;
use std::path::Path;

use raftmap_log::mem_disk::Fault as DiskFault;
use raftmap_raft::NodeId;
use raftmap_replica::{Event, ReplicaStatus, StateHealth};

use crate::clients::Reply;
use crate::events::{FaultEnd, SimEvent};
use crate::oracle::{Checked, Violation, broken};
use crate::plan::{Crash, Fault, Spread, Target};
use crate::time::Time;
use crate::world::World;

/// The downtime of a server after a disk failure.
const FAILURE_DOWNTIME: Spread = Spread(Time::ms(50), Time::secs(2));
/// The maximum time until other servers notice that a server has lost power.
const DETECTION_MAX: Time = Time::secs(4);
const BLOCK_BYTES: usize = 4096;
/// The atomic write size of a disk that can tear blocks.
const SECTOR_BYTES: usize = 512;

impl World {
    pub(crate) fn resolve(&self, target: Target) -> NodeId {
        match target {
            Target::Server(id) => id,
            Target::Leader => self.leader().unwrap_or(NodeId(1)),
        }
    }

    pub(crate) fn leader(&self) -> Option<NodeId> {
        self.servers
            .values()
            .filter_map(|server| Some(server.running.as_ref()?.replica.status().raft))
            .filter(|raft| raft.leader == Some(raft.id))
            .max_by_key(|raft| raft.term)
            .map(|raft| raft.id)
    }

    pub(crate) fn count(&mut self, kind: &'static str) {
        *self.faults.entry(kind).or_default() += 1;
    }

    pub(crate) fn count_repair(&mut self, kind: &'static str) {
        *self.repairs.entry(kind).or_default() += 1;
    }

    pub(crate) fn inject(&mut self, nth: usize) -> Checked {
        let fault = self.plan.faults[nth].fault.clone();
        self.trace.event(self.now, "fault", &[nth as u64], || format!("FAULT {nth}: {fault}"));
        match fault {
            Fault::Crash { target, how, down } => {
                let id = self.resolve(target);
                self.crash(id, how, down);
            }
            Fault::CrashAll { how, down } => {
                self.count("crashes of all servers");
                for id in self.ids() {
                    let later = Time(self.rng.u64(..=down.0 / 2));
                    self.crash(id, how, down + later);
                }
            }
            Fault::LogCorruption { target, scrubbed_after } => {
                self.corrupt_running_log(target, scrubbed_after)
            }
            Fault::SilentWriteError { target, blocks } => self.plan_silent_error(target, blocks),
            Fault::DiskError { target, operation, short } => self.plan_disk_error(target, operation, short),
            Fault::SlowDisk { target, by, duration } => {
                let id = self.resolve(target);
                self.count("slow disks");
                let delay = self.server(id).disk_delay + by;
                self.server(id).disk_delay = delay;
                self.schedule(duration, SimEvent::FaultEnd(FaultEnd::DiskDelay(id, by)));
            }
            Fault::FullDisk { target, duration } => {
                let id = self.resolve(target);
                self.count("full disks");
                self.server(id).disk_full += 1;
                self.schedule(duration, SimEvent::FaultEnd(FaultEnd::DiskSpace(id)));
            }
            Fault::Handicap { target, handicap, duration } => {
                let id = self.resolve(target);
                self.count("handicaps");
                self.begin_handicap(id, handicap);
                self.schedule(duration, SimEvent::FaultEnd(FaultEnd::Handicap(id, handicap)));
            }
            Fault::Partition { links, duration } => {
                self.count("partitions");
                links.iter().for_each(|link| self.cut(*link));
                self.schedule(duration, SimEvent::FaultEnd(FaultEnd::Links(links)));
            }
            Fault::Disconnect { a, b } if a != b => {
                self.count("broken connections");
                self.disconnect(a, b);
            }
            Fault::Disconnect { .. } => {}
            Fault::Pause { target, duration } => {
                let id = self.resolve(target);
                if self.servers[&id].is_up() && !self.servers[&id].paused {
                    self.count("pauses");
                    self.server(id).paused = true;
                    self.schedule(duration, SimEvent::Resume(id, self.servers[&id].incarnation));
                }
            }
            Fault::ClockJump { target, by_ms } => {
                self.count("clock jumps");
                let target = target.map(|target| self.resolve(target));
                for server in
                    self.servers.values_mut().filter(|server| target.is_none_or(|id| id == server.id))
                {
                    server.clock.offset_ms += by_ms;
                }
            }
            Fault::TransferLeadership { target, to } => {
                let id = self.resolve(target);
                self.count("handovers");
                self.deliver(id, Event::TransferLeadership { to });
            }
            Fault::Misapply { target } => {
                let id = self.resolve(target);
                self.server(id).misapplies = true;
            }
            Fault::Members(change) => self.change_members(change),
            Fault::Wipe { target, down } => self.wipe(target, down),
            Fault::Twins { target, age, start } => self.plan_twins(target, age, start),
            Fault::CopyAll { down } => self.copy_cluster(down),
            Fault::Upgrade { server } => return self.upgrade(server),
            Fault::ClientsCut { target, duration } => {
                let id = self.resolve(target);
                self.count("servers without clients");
                self.server(id).clients_cut += 1;
                self.schedule(duration, SimEvent::FaultEnd(FaultEnd::Clients(id)));
            }
        }
        Ok(())
    }

    pub(crate) fn end_fault(&mut self, end: FaultEnd) -> Checked {
        match end {
            FaultEnd::Links(links) => {
                for link in links {
                    for (at, packet) in self.network.restore(&mut self.rng, link, self.now) {
                        let delay = at - self.now;
                        self.schedule(delay, SimEvent::Arrive(packet));
                    }
                }
            }
            FaultEnd::DiskDelay(id, by) => {
                let delay = self.server(id).disk_delay - by;
                self.server(id).disk_delay = delay;
            }
            FaultEnd::DiskSpace(id) => self.server(id).disk_full -= 1,
            FaultEnd::Handicap(id, handicap) => return self.end_handicap(id, handicap),
            FaultEnd::Clients(id) => self.server(id).clients_cut -= 1,
        }
        Ok(())
    }

    fn crash(&mut self, id: NodeId, how: Crash, down: Time) {
        if !self.servers[&id].is_up() || !self.budget.may_stop(id) {
            return;
        }
        self.count(if how.power { "power cuts" } else { "kills" });
        if how.power && self.plan.environment.tears_blocks {
            let atomic_bytes = if self.budget.damage(id) { SECTOR_BYTES } else { BLOCK_BYTES };
            self.server(id).disk.set_atomic_bytes(atomic_bytes);
        }
        let was_writing = how.mid_write && self.interrupt_write(id, how.power);
        // A compacted log cannot rebuild the state machine, so losing the state machine then counts as damage.
        let engine_lost =
            how.engine_lost && (!self.servers[&id].has_compacted_log() || self.budget.damage(id));
        self.stop_server(id, how.power, engine_lost);
        if engine_lost {
            self.count("state machines lost");
        }
        if how.corrupts_block && self.budget.damage(id) {
            self.corrupt_log(id, !was_writing);
        }
        self.schedule(down, SimEvent::Start(id));
    }

    /// Interrupts the server in the middle of a pending write. Returns whether there was one.
    fn interrupt_write(&mut self, id: NodeId, power: bool) -> bool {
        let roll = self.rng.u64(..8);
        let server = self.server(id);
        let Some(running) = &mut server.running else { return false };
        if running.writing.is_empty() {
            return false;
        }
        let fault = if power { DiskFault::PowerCut } else { DiskFault::Kill };
        server.disk.set_fault(server.disk.operations() + roll, fault);
        // The write either fails at the fault or completes before it. The server stops before it sees the result.
        let _result = running.log.write(&std::mem::take(&mut running.writing));
        server.disk.clear_faults();
        self.count("writes that a crash cut short");
        true
    }

    pub(crate) fn stop_server(&mut self, id: NodeId, power: bool, engine_lost: bool) {
        self.trace.event(self.now, "down", &[id.0], || format!("server {id} is down"));
        self.is_disturbed = true;
        self.deferred.insert(id, Vec::new());
        let (mut rng, now) = (self.rng.fork(), self.now);
        let server = self.server(id);
        server.served.stopped(now);
        let requests = server.running.as_mut().map(|running| std::mem::take(&mut running.requests));
        server.stop(power, engine_lost, &mut rng);
        server.disk.clear_faults();
        server.error_armed = None;
        server.silent_error = None;
        self.oracle.stopped(id);
        for other in self.ids().into_iter().filter(|other| *other != id) {
            if power && self.network.is_connected(id, other) && self.rng.bool() {
                let delay = Time(self.rng.u64(..DETECTION_MAX.0));
                self.lose_connection(id, other, delay);
            } else {
                self.disconnect(id, other);
            }
        }
        for ctx in requests.unwrap_or_default().into_keys() {
            self.reply_to_client(id, ctx, Reply::Broken);
        }
    }

    /// Stops a server because its disk failed, and restarts it later.
    pub(crate) fn disk_failed(&mut self, id: NodeId, reason: &str) -> Checked {
        let server = &self.servers[&id];
        if server.error_armed.is_none() && !self.budget.is_damaged(id) {
            return broken!(
                "server {id} exits because of a disk failure, but its disk did not fail: {reason}"
            );
        }
        self.trace.text(self.now, || format!("server {id} exits: {reason}"));
        self.count("failed disks");
        self.stop_server(id, false, false);
        let delay = FAILURE_DOWNTIME.draw(&mut self.rng);
        self.schedule(delay, SimEvent::Start(id));
        Ok(())
    }

    fn plan_disk_error(&mut self, target: Target, operation: u64, short: bool) {
        let id = self.resolve(target);
        let server = &self.servers[&id];
        if !server.is_up() || server.silent_error.is_some() || !self.budget.may_stop(id) {
            return;
        }
        let kind = [std::io::ErrorKind::Other, std::io::ErrorKind::StorageFull][self.rng.usize(..2)];
        let server = self.server(id);
        let at = server.disk.operations() + operation;
        server.disk.set_fault(at, if short { DiskFault::ShortWrite } else { DiskFault::Error(kind) });
        server.error_armed = Some(at);
    }

    /// The next write is misdirected by this many `blocks`, or lost if that is `None`.
    fn plan_silent_error(&mut self, target: Target, blocks: Option<i64>) {
        let id = self.resolve(target);
        let server = &self.servers[&id];
        if !server.is_up() || server.error_armed.is_some() || !self.budget.damage(id) {
            return;
        }
        let silent_error = blocks.map_or(DiskFault::LostWrite, DiskFault::MisdirectedWrite);
        self.server(id).silent_error = Some(silent_error);
    }

    /// Applies a planned silent error to the batch that is about to be written. Returns whether there is one.
    pub(crate) fn inject_silent_error(&mut self, id: NodeId) -> bool {
        let server = self.server(id);
        let Some(silent_error) = server.silent_error.take() else { return false };
        // Other servers may have been damaged since the error was planned.
        if !self.budget.allow_silent_error(id) {
            return false;
        }
        let server = self.server(id);
        server.disk.set_fault(server.disk.operations(), silent_error);
        self.count("writes lost or misplaced");
        true
    }

    /// Flips a bit in the written part of the log or the hard state.
    pub(crate) fn corrupt_log(&mut self, id: NodeId, hard_state_too: bool) {
        let files = self.servers[&id].log_files();
        let hard_state = hard_state_too && self.rng.u32(..5) == 0;
        let is_hard_state = |path: &Path| path.ends_with("hard-state");
        let files: Vec<_> = files.into_iter().filter(|(path, _)| is_hard_state(path) == hard_state).collect();
        if files.is_empty() {
            return;
        }
        let (path, _) = &files[self.rng.usize(..files.len())];
        let disk = self.servers[&id].disk.clone();
        let bytes = disk.disk_bytes(path).unwrap_or_default();
        // Blocks of a reused segment that have an old segment number count as never written.
        let segment = segment_number(path);
        let is_written = |block: &[u8]| segment.is_none_or(|number| block[8..16] == number.to_le_bytes());
        let written: Vec<usize> = bytes
            .chunks(BLOCK_BYTES)
            .enumerate()
            .filter(|(_, block)| is_written(block))
            .map(|(nth, _)| nth)
            .collect();
        if written.is_empty() {
            return;
        }
        let block = written[self.rng.usize(..written.len())];
        let bit = (block * BLOCK_BYTES * 8) as u64 + self.rng.u64(..BLOCK_BYTES as u64 * 8);
        if disk.flip_bit(path, bit).is_ok() {
            self.count("corrupted blocks");
            self.trace.text(self.now, || format!("server {id}: bit {bit} of {} is flipped", path.display()));
        }
    }

    /// Ends all faults. Clients finish their requests, and write once more.
    pub(crate) fn end_faults(&mut self) -> Checked {
        self.trace.event(self.now, "heal", &[], || "faults end");
        self.network.stop_chaos();
        self.clients.close();
        self.faults_ended = true;
        for server in self.servers.values_mut() {
            server.misapplies = false;
            server.clock.offset_ms = 0;
        }
        Ok(())
    }

    pub(crate) fn is_settled(&self) -> bool {
        self.faults_ended && self.clients.all_finished() && self.unsettled_reason().is_none()
    }

    /// Why the cluster is not settled yet.
    pub(crate) fn unsettled_reason(&self) -> Option<String> {
        if self.clients.awaits_lock() {
            return Some("a client does not acquire an abandoned lock".to_owned());
        }
        if !self.clients.all_finished() {
            return Some("clients are still waiting".to_owned());
        }
        let Some(membership) = self.settled_membership() else {
            return Some("members are changing".to_owned());
        };
        let mut last_indexes = Vec::new();
        let members = self.lasting_members(&membership);
        for server in self.servers.values().filter(|server| members.contains(&server.id)) {
            let id = server.id;
            let Some(running) = &server.running else { return Some(format!("server {id} is down")) };
            let ReplicaStatus { raft, waits, .. } = running.replica.status();
            if waits > 0 {
                return Some(format!("server {id}: {waits} transactions wait, and no client does"));
            }
            // The feature level rises only when all members are running.
            if members.len() == membership.all().len() && !self.has_highest_level(id) {
                return Some(format!("server {id}: the feature level has not risen"));
            }
            if raft.damaged || raft.leader.is_none() {
                return Some(format!("server {id}: {raft:?}"));
            }
            last_indexes.push((raft.applied, raft.last.index, raft.durable));
        }
        if let Some(id) =
            members.iter().find(|id| self.servers[id].has_corrupted_row() && self.can_scan(**id))
        {
            return Some(format!("no scan has found the corrupted row of server {id}"));
        }
        let states: Vec<_> = self.states(&members).collect();
        if states
            .iter()
            .any(|(status, _)| !status.state.is_usable() || status.state == StateHealth::StatesDiffer)
            || states.iter().any(|(_, digest)| *digest != states[0].1)
        {
            return Some(format!("a server lags or has another state: {states:?}"));
        }
        if let Some(wrong_ms) = membership.all().into_iter().find_map(|id| self.wrong_cluster_time_ms(id)) {
            return Some(format!("clients see times that are {wrong_ms} ms ahead of the clocks"));
        }
        let (applied, last, durable) = last_indexes[0];
        let are_in_sync =
            last_indexes.iter().all(|end| *end == last_indexes[0]) && applied == last && applied == durable;
        if !are_in_sync {
            return Some(format!("the servers are not at the same index: {last_indexes:?}"));
        }
        let garbage = self.large_writes.as_ref().and_then(|writes| writes.garbage());
        garbage.or_else(|| self.ledger.as_ref()?.unfinished_work())
    }

    fn states(&self, members: &BTreeSet<NodeId>) -> impl Iterator<Item = (ReplicaStatus, u128)> {
        let running = members.iter().filter_map(|id| self.servers[id].running.as_ref());
        running.map(|running| (running.replica.status(), running.worker.view().digest))
    }

    /// Checks a settled cluster: all servers have the same data, and the history is linearizable.
    pub(crate) fn check_end(&mut self) -> Checked {
        let members = self.lasting_members(&self.settled_membership().unwrap_or_default());
        let mut digests = Vec::new();
        for server in self.servers.values().filter(|server| members.contains(&server.id)) {
            let Some(running) = &server.running else { continue };
            if server.has_corrupted_row() && !self.can_scan(server.id) {
                continue;
            }
            let failed = |error: &dyn std::fmt::Display| {
                Violation(format!("cannot read the state of server {}: {error}", server.id))
            };
            let mut content = running.state.content_digest().map_err(|error| failed(&error))?;
            digests.push(content.advance(u64::MAX).map_err(|error| failed(&error))?);
        }
        if digests.iter().any(|digest| *digest != digests[0]) {
            return broken!("the servers have different rows at the same index: {digests:?}");
        }
        self.trace.event(
            self.now,
            "judge",
            &[self.clients.history().len() as u64],
            || "the cluster has settled",
        );
        if let Some(ledger) = &mut self.ledger {
            ledger.count_end();
        }
        self.check_watchers()?;
        self.clients.locks.check()?;
        self.check_times()?;
        self.clients.check_history()
    }
}

fn segment_number(path: &Path) -> Option<u64> {
    path.file_name()?.to_str()?.strip_prefix("segment-")?.parse().ok()
}
