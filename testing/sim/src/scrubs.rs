//! Logs that are corrupted while their servers run, and the scrubs that detect it.
//!
//! The simulator checks that a server discards the corrupted part and continues, and that nothing is lost. Its disk
//! counts as damaged until a restart, since the server can stop before it has compacted the corrupted part away.

use raftmap_log::ScrubStep;
use raftmap_raft::NodeId;
use raftmap_replica::Event;

use crate::events::SimEvent;
use crate::oracle::{Checked, broken};
use crate::plan::Target;
use crate::time::Time;
use crate::world::World;

/// The delay before another scrub, after one that found corruption.
const RESCRUB_DELAY: Time = Time::ms(1_000);

impl World {
    /// Corrupts the log of a running server, and schedules a scrub.
    pub(crate) fn corrupt_running_log(&mut self, target: Target, scrubbed_after: Time) {
        let id = self.resolve(target);
        // `damage` marks the disk as damaged, unless the cluster would not survive that.
        if self.servers[&id].is_up() && self.budget.damage(id) {
            self.corrupt_log(id, false);
            self.schedule(scrubbed_after, SimEvent::Scrub(id));
        }
    }

    /// Reads the log of a server again, to find corruption.
    pub(crate) fn scrub(&mut self, id: NodeId) -> Checked {
        let Some(running) = &self.servers[&id].running else { return Ok(()) };
        let mut scrub = running.log.scrubber().scrub();
        let step = loop {
            match scrub.advance() {
                Ok((_, ScrubStep::More)) => {}
                Ok((_, step)) => break step,
                Err(error) => return self.disk_failed(id, &error.to_string()),
            }
        };
        let ScrubStep::Corrupted(corruption) = step else { return Ok(()) };
        if !self.budget.is_damaged(id) {
            return broken!("server {id} finds corruption in its log, which was not damaged: {corruption:?}");
        }
        self.count_repair("scrubs that found corruption");
        self.trace.event(self.now, "scrubbed", &[id.0, corruption.segment, corruption.offset], || {
            format!("server {id} finds corruption: {corruption:?}")
        });
        let reason =
            format!("segment {}, offset {}: {}", corruption.segment, corruption.offset, corruption.reason);
        self.deliver(id, Event::LogCorrupted { last: corruption.last, reason });
        self.schedule(RESCRUB_DELAY, SimEvent::Scrub(id));
        Ok(())
    }
}
