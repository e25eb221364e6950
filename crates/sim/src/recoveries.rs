//! Checks that a restarted server does not answer reads from a state much older than one that it has served.

use std::collections::VecDeque;

use raftmap_raft::{LogIndex, LogPosition, NodeId};

use crate::oracle::{Checked, broken};
use crate::time::Time;
use crate::world::World;

/// How much of the time before its stop a server may forget.
const FORGOTTEN_MAX: Time = Time::secs(2);
/// These delay or undo the record of what was applied.
const EXCUSES: [&str; 3] = ["slow disks", "pauses", "writes lost or misplaced"];

/// The states that a server has read.
#[derive(Default)]
pub(crate) struct Served {
    /// Since its last start, with the time of the first read.
    recent: VecDeque<(Time, LogIndex)>,
    floor: LogIndex,
}

impl Served {
    pub(crate) fn stopped(&mut self, now: Time) {
        let early = self.recent.drain(..).filter(|(at, _)| *at + FORGOTTEN_MAX <= now);
        self.floor = early.map(|(_, index)| index).fold(self.floor, LogIndex::max);
    }
}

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
