//! The latest writes in a leader's log. They are decoded only if a condition asks for them.

use std::collections::VecDeque;

use bytes::Bytes;
use raftmap_raft::LogIndex;
use raftmap_state::{Command, Unwritten, Written};

/// A condition on an earlier revision fails, and its transaction takes a turn.
const WRITES_MAX: usize = 4096;
const BYTES_MAX: usize = 4 << 20;

#[derive(Debug)]
struct RecentWrite {
    index: LogIndex,
    command: Bytes,
    written: Option<Written>,
}

#[derive(Debug)]
pub(super) struct Recent {
    /// It has all writes after this entry.
    known_after: LogIndex,
    writes: VecDeque<RecentWrite>,
    bytes: usize,
}

impl Recent {
    pub(super) fn new(last: LogIndex) -> Self {
        Self { known_after: last, writes: VecDeque::new(), bytes: 0 }
    }

    pub(super) fn add(&mut self, index: LogIndex, command: Bytes) {
        self.bytes += command.len();
        self.writes.push_back(RecentWrite { index, command, written: None });
        while (self.writes.len() > WRITES_MAX || self.bytes > BYTES_MAX)
            && let Some(oldest) = self.writes.pop_front()
        {
            self.bytes -= oldest.command.len();
            self.known_after = oldest.index;
        }
    }

    /// Whether the condition is known to hold.
    pub(super) fn is_unwritten(&mut self, Unwritten { since, scope }: &Unwritten) -> bool {
        let mut later = self.writes.iter_mut().rev().take_while(|write| write.index > *since);
        self.known_after <= *since && !later.any(|write| scope.is_hit_by(write.written()))
    }
}

impl RecentWrite {
    fn written(&mut self) -> &Written {
        self.written.get_or_insert_with(|| {
            let decoded = Command::decode(self.command.clone());
            decoded.map_or(Written::Anything, |decoded| Written::by(&decoded.command.body))
        })
    }
}
