//! Checks that a restarted server does not answer reads from a state much older than one that it has served.

use raftmap_raft::{LogPosition, NodeId};

use crate::oracle::{Checked, broken};
use crate::served::Served;
use crate::world::World;

/// These delay or undo the record of what was applied.
const EXCUSES: [&str; 3] = ["slow disks", "pauses", "writes lost or misplaced"];

impl World {
    pub(crate) fn record_applied(&mut self, id: NodeId, position: LogPosition) -> Checked {
        let Some(running) = &mut self.server(id).running else { return Ok(()) };
        match running.log.record_applied(position) {
            Ok(()) => Ok(()),
            Err(error) => self.disk_failed(id, &error.to_string()),
        }
    }

    /// Called for each read.
    pub(crate) fn check_recovered(&mut self, id: NodeId) -> Checked {
        let (now, is_excused) = (self.now, EXCUSES.iter().any(|fault| self.faults.contains_key(fault)));
        let server = self.server(id);
        let Some(running) = &server.running else { return Ok(()) };
        let (applied, Served { recent, floor }) =
            (running.worker.machine().applied().index, &mut server.served);
        if applied < *floor && !is_excused {
            return broken!("server {id} reads at {applied}, but has served {floor} long before its restart");
        }
        if recent.back().is_none_or(|(_, last)| *last < applied) {
            recent.push_back((now, applied));
        }
        Ok(())
    }
}
