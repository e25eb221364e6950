//! The thread of a server's state machine.

use fastrand::Rng;
use raftmap_lincheck::Response;
use raftmap_raft::{Entry, NodeId};
use raftmap_replica::Event;
use raftmap_state::{GetAnswer, Outcome};

use crate::clients::{Attempt, RESPONSE_BYTES_MAX, ReadRequest, Reply, recorded_record};
use crate::events::SimEvent;
use crate::oracle::{Checked, Violation, broken};
use crate::world::World;

impl World {
    pub(crate) fn start_apply(&mut self, id: NodeId, entries: Vec<Entry>) -> Checked {
        self.oracle.applies(id, &entries)?;
        let is_new = |entry: &&Entry| entry.index.0 > self.committed.len() as u64;
        let new: Vec<Entry> = entries.iter().filter(is_new).cloned().collect();
        if let Some(ledger) = &mut self.ledger {
            new.iter().try_for_each(|entry| ledger.commit(entry, self.times.proposed_at(entry)))?;
        }
        if let Some(calls) = &mut self.etcd_calls {
            new.iter().try_for_each(|entry| calls.commit(entry))?;
        }
        if let Some(writes) = &mut self.large_writes {
            new.iter().try_for_each(|entry| writes.commit(entry))?;
        }
        if let Some(txns) = &mut self.range_txns {
            new.iter().try_for_each(|entry| txns.commit(entry))?;
        }
        for entry in &new {
            match self.turn_takers.as_mut().map(|takers| takers.commit(entry)).transpose()?.flatten() {
                Some(true) => self.count_repair("keys that a leader finds unwritten"),
                Some(false) => self.count_repair("keys that a leader cannot confirm"),
                None => {}
            }
        }
        self.committed.extend(new);
        if let Some(running) = &mut self.server(id).running {
            running.applying = entries;
        }
        let delay = self.plan.environment.apply.draw(&mut self.rng) + self.servers[&id].apply_delay();
        self.schedule(delay, SimEvent::Applied(id));
        Ok(())
    }

    pub(crate) fn applied(&mut self, id: NodeId) -> Checked {
        let Some(running) = &mut self.server(id).running else { return Ok(()) };
        let mut entries = std::mem::take(&mut running.applying);
        let key_to_corrupt = self.row_to_corrupt(id, &entries);
        let was_wrong = self.budget.is_state_wrong(id);
        let is_misapplied = key_to_corrupt.is_none() && self.misapply(id, &mut entries);
        let mut outcomes = self.apply(id, &entries, was_wrong && !is_misapplied)?;
        let is_wrong = self.budget.is_state_wrong(id);
        let Some(running) = &mut self.server(id).running else { return Ok(()) };
        running.had_wrong_state |= is_wrong;
        let view = running.worker.view();
        self.server(id).applied_max = self.servers[&id].applied_max.max(view.applied);
        self.trace.event(self.now, "applied", &[id.0, view.applied.0], || {
            format!("server {id} has applied all up to {}", view.applied)
        });
        if let Some(key) = key_to_corrupt {
            self.corrupt_row(id, &key);
        }
        self.check_state(id)?;
        // As if these results were large.
        let early = Vec::from_iter(outcomes.extract_if(.., |it| it.index.0 % 8 == 0 && it.result.is_ok()));
        if !early.is_empty() {
            self.deliver(id, Event::Answered(early));
        }
        self.deliver(id, Event::Applied { outcomes, view });
        self.clean(id)?;
        self.scan(id)
    }

    /// Sometimes runs the cleaner of the server's value files.
    fn clean(&mut self, id: NodeId) -> Checked {
        if self.rng.u32(..50) > 0 {
            return Ok(());
        }
        let Some(engine) = self.servers[&id].engines.values().next() else { return Ok(()) };
        let bytes_before = engine.value_file_bytes();
        if let Err(error) = engine.clean() {
            return broken!("the cleaner of server {id} fails: {error}: {}", error.source);
        }
        if engine.value_file_bytes() < bytes_before {
            self.count_repair("passes of the cleaner that freed space");
        }
        Ok(())
    }

    /// Applies entries. With `one_by_one`, checks the state after each entry, to see whether a wrong state has become
    /// correct again: the digests of other servers are known only at the indexes where their batches ended.
    fn apply(&mut self, id: NodeId, entries: &[Entry], one_by_one: bool) -> Result<Vec<Outcome>, Violation> {
        let mut outcomes = Vec::new();
        for part in entries.chunks(if one_by_one { 1 } else { entries.len().max(1) }) {
            let Some(running) = &mut self.server(id).running else { break };
            match running.worker.apply(part) {
                Ok(Event::Applied { outcomes: of_part, view: _ }) => outcomes.extend(of_part),
                Ok(other) => return broken!("the state machine of server {id} applies entries to {other:?}"),
                Err(error) => return broken!("the state machine of server {id} fails: {error}"),
            }
            if one_by_one {
                self.check_state(id)?;
            }
        }
        Ok(outcomes)
    }

    pub(crate) fn read(&mut self, id: NodeId, attempt: Attempt) -> Checked {
        if self.budget.is_state_wrong(id) {
            self.reply_to_client(id, attempt.ctx, Reply::Broken);
            return Ok(());
        }
        let Some(running) = &self.servers[&id].running else { return Ok(()) };
        let failed = |error: &dyn std::fmt::Display| Violation(format!("server {id} cannot read: {error}"));
        let map = self.clients.recorded_map();
        let response = match &attempt.read {
            None => return broken!("a write ended like a read"),
            Some(ReadRequest::Versioned { seed }) => {
                let view = running.state.open_versioned_view()?;
                if let Some(ledger) = &mut self.ledger {
                    ledger.check_reads(&view, &mut Rng::with_seed(*seed))?;
                }
                self.reply_to_client(id, attempt.ctx, Reply::VersionedRead(view.index()));
                return Ok(());
            }
            Some(ReadRequest::Get(get)) => {
                let view = running.state.open_view().map_err(|error| failed(&error))?;
                got(&view.get_in(map, get, RESPONSE_BYTES_MAX).map_err(|error| failed(&error))?)
            }
            Some(ReadRequest::FromMaps(gets)) => {
                let view = running.state.open_view().map_err(|error| failed(&error))?;
                got(&view.get_from_maps(gets, RESPONSE_BYTES_MAX).map_err(|error| failed(&error))?)
            }
            Some(ReadRequest::Scan(scan)) => {
                let mut cursor = running.state.scan_map(map, scan).map_err(|error| failed(&error))?;
                let page = cursor.next_page(u64::MAX).map_err(|error| failed(&error))?;
                let record = |record: &raftmap_state::Record| (record.key.clone(), recorded_record(record));
                Response::Scanned {
                    revision: page.revision.0,
                    records: page.records.iter().map(record).collect(),
                }
            }
        };
        self.reply_to_read(id, attempt.ctx, response);
        Ok(())
    }
}

fn got(answer: &GetAnswer) -> Response {
    let records = answer.records.iter().map(|record| record.as_ref().map(recorded_record)).collect();
    Response::Got { revision: answer.revision.0, records }
}
