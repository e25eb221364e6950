//! The states that a server has read, and how far back it may go when it restarts.

use std::collections::VecDeque;

use raftmap_raft::LogIndex;

use crate::time::Time;

/// How much of the time before its stop a server may forget.
const FORGOTTEN_MAX: Time = Time::secs(2);

#[derive(Default)]
pub(crate) struct Served {
    /// Since its last start, with the time of the first read.
    pub(crate) recent: VecDeque<(Time, LogIndex)>,
    pub(crate) floor: LogIndex,
}

impl Served {
    pub(crate) fn stopped(&mut self, now: Time) {
        let early = self.recent.drain(..).filter(|(at, _)| *at + FORGOTTEN_MAX <= now);
        self.floor = early.map(|(_, index)| index).fold(self.floor, LogIndex::max);
    }
}
