//! Requests that have been neither proposed nor forwarded, and therefore certainly not applied.

use std::collections::VecDeque;

use raftmap_raft::{Ctx, LogIndex};
use raftmap_state::{Body, Command, TraceContext};

/// The minimum size of a batch that is proposed while another one is uncommitted. Smaller ones wait for more
/// commands, since a batch costs the servers as much time as about 15 commands.
const OVERLAPPING_COMMANDS_MIN: usize = 64;
const OVERLAPPING_BYTES_MIN: usize = 256 << 10;

/// The queue of a replica. Reads have their own queue, since they need no space in the log.
#[derive(Debug, Default)]
pub(crate) struct Queue {
    commands: VecDeque<(Ctx, Command)>,
    command_bytes: usize,
    reads: VecDeque<(Ctx, LogIndex)>,
}

impl Queue {
    pub(crate) fn push_command(&mut self, ctx: Ctx, body: Body, trace: Option<TraceContext>) {
        self.command_bytes += body.size_bytes();
        self.commands.push_back((ctx, Command { stamped_time_ms: None, trace, body }));
    }

    pub(crate) fn pop_command(&mut self) -> Option<(Ctx, Command)> {
        let (ctx, command) = self.commands.pop_front()?;
        self.command_bytes -= command.body.size_bytes();
        Some((ctx, command))
    }

    pub(crate) fn push_read(&mut self, ctx: Ctx, min_revision: LogIndex) {
        self.reads.push_back((ctx, min_revision));
    }

    pub(crate) fn pop_read(&mut self) -> Option<(Ctx, LogIndex)> {
        self.reads.pop_front()
    }

    pub(crate) fn commands(&self) -> usize {
        self.commands.len()
    }

    pub(crate) fn reads(&self) -> usize {
        self.reads.len()
    }

    /// Whether the queue is large enough for a batch while another one is uncommitted.
    pub(crate) fn may_overlap(&self) -> bool {
        self.commands.len() >= OVERLAPPING_COMMANDS_MIN || self.command_bytes >= OVERLAPPING_BYTES_MIN
    }

    /// The size of the queued keys and values.
    pub(crate) fn command_bytes(&self) -> usize {
        self.command_bytes
    }

    /// Removes and returns all requests.
    pub(crate) fn drain(&mut self) -> Vec<Ctx> {
        let queue = std::mem::take(self);
        let reads = queue.reads.into_iter().map(|read| read.0);
        queue.commands.into_iter().map(|(ctx, _)| ctx).chain(reads).collect()
    }
}

/// Uncommitted batches of proposals. If there are too many, commands wait for the next batch, so that batches grow
/// with the load.
#[derive(Debug)]
pub(crate) struct Batches {
    max: usize,
    /// The last index of each batch.
    last: VecDeque<LogIndex>,
}

impl Batches {
    pub(crate) fn new(max: usize) -> Self {
        Self { max, last: VecDeque::new() }
    }

    /// Whether the queue may be proposed as another batch. `commit` is the commit index.
    pub(crate) fn have_room(&mut self, commit: LogIndex, queue: &Queue) -> bool {
        self.last.retain(|last| *last > commit);
        self.last.is_empty() || (self.last.len() < self.max && queue.may_overlap())
    }

    pub(crate) fn proposed(&mut self, last: LogIndex) {
        self.last.push_back(last);
    }

    /// Called when this server becomes leader. Batches of an earlier term may have been replaced, and would then
    /// never be committed.
    pub(crate) fn clear(&mut self) {
        self.last.clear();
    }
}
