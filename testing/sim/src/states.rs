//! Servers with a wrong state, and what they may do until that is detected.
//!
//! No server can know that its state is wrong before it is compared with others. The simulator checks that the wrong
//! state is detected, that the server then stops serving it and fetches a correct one, and that nothing is lost. Until
//! then, responses from the wrong state are dropped, and no server copies it. At the end of a run, all states must be
//! equal.

use bytes::Bytes;
use raftmap_raft::{Entry, LogIndex, NodeId, Payload};
use raftmap_replica::{Event, PeerBatch, PeerMessage, StateDigest, StateHealth};
use raftmap_state::{Body, Command, Engine, LEVEL_OF_SCANS, Snapshot, Write, WriteRequest};

use crate::events::SimEvent;
use crate::oracle::{Checked, broken};
use crate::server::CorruptedRow;
use crate::time::Time;
use crate::world::World;

/// The time that correct servers need to agree.
const AGREEMENT_TIME: Time = Time::ms(20_000);

impl World {
    /// Changes the value of a put in `entries`, if the server's state is to become wrong. Returns whether it did.
    pub(crate) fn misapply(&mut self, id: NodeId, entries: &mut [Entry]) -> bool {
        if !self.servers[&id].misapplies {
            return false;
        }
        let already_misapplied = &self.misapplied;
        let mut candidates = entries.iter_mut().filter(|entry| !already_misapplied.contains(&entry.index));
        let Some(entry) = candidates.find_map(|entry| Some((altered(entry)?, entry))) else { return false };
        if !self.others_can_verify(id, entry.1.index.previous()) || !self.budget.make_state_wrong(id) {
            return false;
        }
        entry.1.payload = entry.0;
        self.misapplied.insert(entry.1.index);
        self.server(id).misapplies = false;
        self.server(id).doubtful_states.clear();
        self.count("states that went wrong");
        self.trace.text(self.now, || format!("server {id} applies entry {} incorrectly", entry.1.index));
        true
    }

    /// Selects a key of a put in `entries` whose row is then corrupted, as another way in which a state becomes wrong.
    pub(crate) fn row_to_corrupt(&mut self, id: NodeId, entries: &[Entry]) -> Option<Bytes> {
        let server = &self.servers[&id];
        // Only one row at a time, since a second one could hide or undo the first.
        let last = entries.last().filter(|_| server.misapplies && server.corrupted_row.is_none())?;
        let key = entries.iter().find_map(key_that_is_put)?;
        (self.rng.bool() && self.others_can_verify(id, last.index)).then_some(key)
    }

    /// Corrupts the row of a key, also on the disk.
    pub(crate) fn corrupt_row(&mut self, id: NodeId, key: &[u8]) {
        /// The revision and the expiry time precede the value.
        const VALUE_AT: usize = 16;
        let Some(engine) = self.servers[&id].engines.values().next().cloned() else { return };
        let row_key = Bytes::from([&[2], key].concat());
        let Ok(Some(value)) = engine.snapshot().get(&row_key) else { return };
        if value.len() <= VALUE_AT || !self.budget.make_state_wrong(id) {
            return;
        }
        let mut corrupted_row = value.to_vec();
        // Rows of different servers are corrupted differently. Otherwise, the corrupted servers could agree and form a
        // majority.
        corrupted_row[VALUE_AT] ^= id.0.to_le_bytes()[0];
        let row = (row_key, Bytes::from(corrupted_row));
        let written =
            engine.commit(vec![(row.0.clone(), Some(row.1.clone()))]).and_then(|()| engine.persist());
        let server = self.server(id);
        server.misapplies = false;
        server.doubtful_states.clear();
        server.corrupted_row = written.is_ok().then_some(CorruptedRow { row, scanned: false });
        self.count("rows that rotted");
        self.trace.text(self.now, || format!("server {id}: a row is corrupted"));
    }

    /// Whether a scan has reported the corrupted row to the others, even if the row was overwritten later.
    pub(crate) fn has_scanned_corruption(&self, id: NodeId) -> bool {
        self.servers[&id].corrupted_row.as_ref().is_some_and(|corrupted_row| corrupted_row.scanned)
    }

    /// Whether a server's feature level has scans. It cannot rise while a member has exited for good, and then nothing
    /// finds a corrupted row.
    pub(crate) fn can_scan(&self, id: NodeId) -> bool {
        self.servers[&id]
            .running
            .as_ref()
            .is_some_and(|running| running.worker.view().level >= LEVEL_OF_SCANS)
    }

    /// Runs the scan that the state machine has requested. Sometimes skips it, like a server whose previous scan is
    /// still running.
    pub(crate) fn scan(&mut self, id: NodeId) -> Checked {
        let scan = self.server(id).running.as_mut().and_then(|running| running.worker.take_integrity_scan());
        let Some(mut scan) = scan else { return Ok(()) };
        // Once the faults have ended, no scan is skipped, so that the cluster settles in time.
        if !self.faults_ended && self.rng.u8(..8) == 0 {
            return Ok(());
        }
        let index = scan.at().index;
        let Ok(Some(digest)) = scan.advance(u64::MAX) else {
            return broken!("server {id} cannot scan its state");
        };
        // Later entries may have overwritten the row.
        if let Some(corrupted_row) = &mut self.server(id).corrupted_row {
            corrupted_row.scanned = true;
        }
        self.count_repair("scans");
        self.trace.event(self.now, "scanned", &[id.0, index.0], || {
            format!("server {id} scans at {index}: {digest}")
        });
        self.deliver(id, Event::IntegrityScanDone(StateDigest { index, digest: digest.0 }));
        Ok(())
    }

    /// Whether all other members are running with a complete state machine and the log up to `index`. If one of them
    /// had to copy the state of another, the servers could not determine which state is correct, and would need an
    /// operator.
    fn others_can_verify(&self, id: NodeId, index: LogIndex) -> bool {
        let members = self.servers[&id].running.as_ref().map(|running| running.replica.status().membership);
        let others = members.unwrap_or_default().all().into_iter().filter(|other| *other != id);
        others.map(|other| &self.servers[&other]).all(|server| {
            let status = server.running.as_ref().map(|running| running.replica.status().raft);
            status.is_some_and(|raft| !raft.state_lost && !raft.damaged && raft.durable >= index)
                && !server.paused
        })
    }

    /// Compares a server's state with that of the others.
    pub(crate) fn check_state(&mut self, id: NodeId) -> Checked {
        let Some(running) = &self.servers[&id].running else { return Ok(()) };
        let (view, state_lost) = (running.worker.view(), running.replica.status().raft.state_lost);
        if !self.budget.is_state_wrong(id) {
            return self.oracle.applied(id, view.applied, view.digest);
        }
        if self.servers[&id].has_corrupted_row() {
            return Ok(());
        }
        // A discarded state stays wrong until a snapshot replaces it.
        if !state_lost {
            let mut doubtful_states = std::mem::take(&mut self.server(id).doubtful_states);
            doubtful_states.push((view.applied, view.digest));
            if doubtful_states.iter().any(|(index, digest)| self.oracle.has_state(*index, *digest)) {
                self.budget.state_is_correct_again(id);
                // The incorrect entry had no effect, for example because the put was rejected anyway.
                if let Some(running) = &mut self.server(id).running {
                    running.had_wrong_state = false;
                }
            } else {
                self.server(id).doubtful_states = doubtful_states;
            }
        }
        Ok(())
    }

    /// Whether the servers correctly report that they cannot determine which state is correct: no quorum has the
    /// correct state at the last index, and the other servers would have to copy a doubtful one.
    pub(crate) fn needs_operator(&self) -> bool {
        let Some(membership) = self.membership() else { return false };
        let running = |id: NodeId| self.servers[&id].running.as_ref();
        let reports_mismatch = |id: NodeId| {
            running(id).is_some_and(|running| running.replica.status().state == StateHealth::StatesDiffer)
        };
        let last = self.oracle.committed() as u64;
        let is_right = |id: NodeId| {
            let at_end = running(id).is_some_and(|running| running.worker.view().applied.0 >= last);
            at_end && !self.budget.is_state_wrong(id)
        };
        self.budget.any_state_was_wrong()
            && membership.all().into_iter().any(reports_mismatch)
            && !membership.is_quorum(is_right)
    }

    /// Restarts all running servers. Those with a wrong state stay down until the others have had time to agree. An
    /// operator does this during a membership change, since no server can be removed then.
    pub(crate) fn restart_correct_servers_first(&mut self) {
        self.count_repair("clusters that their operator restarted");
        for id in self.ids() {
            if self.servers[&id].is_up() {
                let pause = if self.budget.is_state_wrong(id) { AGREEMENT_TIME } else { Time::ms(100) };
                self.stop_server(id, false, false);
                self.schedule(pause, SimEvent::Start(id));
            }
        }
    }

    /// Checks that a server does not read a state that it knows to be wrong.
    pub(crate) fn check_may_read(&self, id: NodeId) -> Checked {
        match &self.servers[&id].running {
            Some(running) if !running.serves.reads => {
                broken!("server {id} reads a state that it does not trust")
            }
            _ => Ok(()),
        }
    }

    /// Drops the responses of a server with a wrong state to forwarded commands.
    pub(crate) fn drop_wrong_replies(&self, id: NodeId, mut batch: PeerBatch) -> PeerBatch {
        if self.budget.is_state_wrong(id) {
            batch.messages.retain(|message| !matches!(message, PeerMessage::ForwardReply(_)));
        }
        batch
    }
}

fn key_that_is_put(entry: &Entry) -> Option<Bytes> {
    let Payload::Command(bytes) = &entry.payload else { return None };
    let command = Command::decode(bytes.clone()).ok()?.command;
    let Body::Write(Write { request: WriteRequest::Put(put), .. }) = command.body else { return None };
    Some(put.entries.first()?.key.clone())
}

/// The command with another value, if it is a put.
fn altered(entry: &Entry) -> Option<Payload> {
    let Payload::Command(bytes) = &entry.payload else { return None };
    let mut command = Command::decode(bytes.clone()).ok()?.command;
    let Body::Write(Write { request: WriteRequest::Put(put), .. }) = &mut command.body else { return None };
    put.entries.first_mut()?.value = Bytes::from_static(b"wrong");
    Some(Payload::Command(command.encode_as_leader(None, Command::holds_expiry(bytes))))
}
