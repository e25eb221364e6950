//! Linearizable reads at a leader (dissertation, section 6.4). Waiting reads share one round of heartbeats.

use crate::ids::{Ctx, LogIndex, NodeId};

/// Where a read comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reader {
    /// A read on this node.
    Here(Ctx),
    /// The [`crate::ReadIndex`] request `id` of a follower.
    At { node: NodeId, id: u64 },
}

/// Pending reads. Reads that arrive during a round wait for the next one.
#[derive(Debug, Default)]
pub(crate) struct Reads {
    waiting: Vec<Reader>,
    confirming: Option<Confirming>,
}

#[derive(Debug)]
struct Confirming {
    round: u64,
    /// The commit index when the round began.
    index: LogIndex,
    readers: Vec<Reader>,
    /// Ticks since the round began.
    age: u32,
}

impl Reads {
    /// Adds a read, unless `max` reads are pending. A repeated request of a follower is not added twice.
    pub(crate) fn add(&mut self, reader: Reader, max: usize) -> bool {
        let confirming = self.confirming.as_ref().map_or(0, |confirming| confirming.readers.len());
        if self.waiting.len() + confirming >= max {
            return false;
        }
        if matches!(reader, Reader::Here(_)) || !self.waiting.contains(&reader) {
            self.waiting.push(reader);
        }
        true
    }

    /// Whether reads wait for a round and none is in progress.
    pub(crate) fn wants_round(&self) -> bool {
        self.confirming.is_none() && !self.waiting.is_empty()
    }

    /// Assigns all waiting reads to `round`, which begins now. `index` is the commit index.
    pub(crate) fn begin(&mut self, round: u64, index: LogIndex) {
        assert!(self.confirming.is_none(), "one round of reads at a time");
        let readers = std::mem::take(&mut self.waiting);
        self.confirming = Some(Confirming { round, index, readers, age: 0 });
    }

    /// Whether a read of this follower waits for the next round.
    pub(crate) fn has_waiting_read_from(&self, id: NodeId) -> bool {
        self.waiting.iter().any(|reader| matches!(reader, Reader::At { node, .. } if *node == id))
    }

    pub(crate) fn is_confirming(&self) -> bool {
        self.confirming.is_some()
    }

    /// Counts a tick. Returns `true` if the round has taken too long, but only once per round.
    pub(crate) fn tick(&mut self) -> bool {
        self.confirming.as_mut().is_some_and(|confirming| {
            confirming.age = confirming.age.saturating_add(1);
            confirming.age == 2
        })
    }

    /// Ends a confirmed round, and returns its reads with the index to read at.
    pub(crate) fn confirmed(&mut self, round: u64) -> impl Iterator<Item = (Reader, LogIndex)> + use<> {
        let done = self.confirming.take_if(|confirming| confirming.round <= round);
        done.into_iter()
            .flat_map(|confirmed| confirmed.readers.into_iter().map(move |reader| (reader, confirmed.index)))
    }

    /// All pending reads, to fail them.
    pub(crate) fn into_readers(self) -> impl Iterator<Item = Reader> {
        self.confirming.into_iter().flat_map(|confirming| confirming.readers).chain(self.waiting)
    }
}
