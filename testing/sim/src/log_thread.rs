//! The log thread of a server, and its disk.

use raftmap_raft::{NodeId, Write};
use raftmap_replica::Event;
use raftmap_state::DiskSpace;

use crate::events::{Fetch, SimEvent};
use crate::oracle::Checked;
use crate::time::Time;
use crate::world::World;

/// The time without writes after which the log is idle.
const IDLE_AFTER: Time = Time::ms(50);

const SPACE_INTERVAL: Time = Time::secs(1);

/// The free space of a disk that is not nearly full, and the space that must remain free.
const RESERVE_BYTES: u64 = 1 << 20;

impl World {
    pub(crate) fn queue_write(&mut self, id: NodeId, write: Write) -> Checked {
        self.trace.text(self.now, || format!("server {id} writes {}", summary(&write)));
        self.check_level(id, &write)?;
        self.oracle.appends(id, &write)?;
        let known_time = self.servers[&id].running.as_ref().and_then(|running| running.known_time);
        self.times.appended(&write, self.now, known_time.map(|(_, ahead_ms)| ahead_ms));
        if let Some(running) = &mut self.server(id).running {
            running.waiting.push_back(write);
        }
        self.write_next(id);
        Ok(())
    }

    /// Writes everything that is queued, with one sync, unless the log thread is busy.
    fn write_next(&mut self, id: NodeId) {
        let Some(running) = &mut self.server(id).running else { return };
        if !running.writing.is_empty() || running.waiting.is_empty() {
            return;
        }
        running.writing = running.waiting.drain(..).collect();
        let delay = self.plan.environment.disk.draw(&mut self.rng) + self.servers[&id].disk_delay;
        self.schedule(delay, SimEvent::Written(id));
    }

    pub(crate) fn written(&mut self, id: NodeId) -> Checked {
        let Some(running) = &mut self.server(id).running else { return Ok(()) };
        let writes = std::mem::take(&mut running.writing);
        let changes_log =
            |write: &Write| !write.entries.is_empty() || write.truncate_to.is_some() || write.base.is_some();
        let is_batch = writes.iter().any(changes_log);
        let has_silent_error =
            is_batch && writes.iter().all(|write| write.hard_state.is_none()) && self.inject_silent_error(id);
        let Some(running) = &mut self.server(id).running else { return Ok(()) };
        let result = running.log.write(&writes).and_then(|last| {
            // In production, another thread prepares the next segment, unless the log needs it earlier.
            match running.log.prepare()? {
                Some(preparation) if running.writes % 2 == 0 => preparation.run()?,
                _ => {}
            }
            // The same thread removes segments that are not needed any more.
            match running.log.cut()? {
                Some(cut) if running.writes % 3 == 0 => cut.run()?,
                _ => {}
            }
            Ok(last)
        });
        running.writes += 1;
        let (count, written_bytes) = (running.writes, running.log.written_bytes());
        let last = match result {
            Ok(last) => last,
            Err(error) => return self.disk_failed(id, &error.to_string()),
        };
        self.trace.event(self.now, "written", &[id.0, last.0], || {
            format!("server {id} has on disk all up to {last:?}")
        });
        for write in &writes {
            self.oracle.durable(id, write);
        }
        if is_batch && !has_silent_error {
            self.budget.write_succeeded(id);
        }
        self.deliver(id, Event::Persisted(last, written_bytes));
        self.schedule(IDLE_AFTER, SimEvent::LogIdle(id, count));
        self.write_next(id);
        Ok(())
    }

    pub(crate) fn log_idle(&mut self, id: NodeId, writes: u64) -> Checked {
        let Some(running) = &mut self.server(id).running else { return Ok(()) };
        if running.writes != writes || !running.writing.is_empty() {
            return Ok(());
        }
        if let Err(error) = running.log.mark() {
            return self.disk_failed(id, &error.to_string());
        }
        self.budget.write_succeeded(id);
        Ok(())
    }

    pub(crate) fn space(&mut self, id: NodeId) -> Checked {
        let free_bytes = self.servers[&id].free_bytes();
        let space = DiskSpace { free_bytes, reserve_bytes: RESERVE_BYTES, upkeep_bytes: 0 };
        self.deliver(id, Event::Space(space));
        self.schedule(SPACE_INTERVAL, SimEvent::Space(id));
        Ok(())
    }

    pub(crate) fn fetched(&mut self, id: NodeId, fetch: Fetch) -> Checked {
        if !self.budget.may_stop(id) {
            // The read would find the silent write error, and stop the server.
            self.schedule(IDLE_AFTER, SimEvent::Fetched(id, Box::new(fetch)));
            return Ok(());
        }
        let Some(running) = &mut self.server(id).running else { return Ok(()) };
        let Fetch { purpose, from, to, max_bytes } = fetch;
        match Event::fetched(purpose, running.reader.entries(from, to, max_bytes)) {
            Ok(fetched) => self.deliver(id, fetched),
            Err(error) => return self.disk_failed(id, &error.to_string()),
        }
        Ok(())
    }
}

fn summary(write: &Write) -> String {
    let mut text = String::new();
    if let Some(hard_state) = write.hard_state {
        text += &format!("{hard_state:?} ");
    }
    if let Some(to) = write.truncate_to {
        text += &format!("truncate to {to} ");
    }
    if let Some(base) = &write.base {
        text += &format!("start after {:?}, state {} ", base.position, base.state);
    }
    if let (Some(first), Some(last)) = (write.entries.first(), write.entries.last()) {
        text += &format!("entries {} to {} of term {}", first.index, last.index, last.term);
    }
    text
}
