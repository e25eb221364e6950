//! Writes streams with their consumer groups.

use std::io::{self, Write};
use std::ops::RangeInclusive;

use bytes::Bytes;

use super::listpack::Listpack;
use super::{Key, Writer, ensure_intact};
use crate::collection::{Entry, Group, Stream, StreamId};
use crate::dump::streams::SAME_FIELDS;
use crate::dump::target::{
    Target, VERSION_OF_ACTIVE_TIMES, VERSION_OF_COUNTS, VERSION_OF_SHORT_SIZES, VERSION_OF_STREAMS,
};

const ALL: RangeInclusive<StreamId> = 0..=StreamId::MAX;

/// A node is full at one of these limits, which are the defaults of Redis.
const NODE_LEN_MAX: usize = 100;
const NODE_BYTES_MAX: usize = 4096;

/// The time and the sequence number.
fn split(id: StreamId) -> [u64; 2] {
    [id >> u64::BITS, id & StreamId::from(u64::MAX)].map(|half| u64::try_from(half).unwrap_or(u64::MAX))
}

/// The least size of an entry in a node, which may share its fields.
fn value_bytes(words: &[Bytes]) -> usize {
    words.iter().skip(1).step_by(2).map(|value| 2 + value.len()).sum()
}

/// Divides the entries into nodes.
fn nodes(stream: &Stream) -> impl Iterator<Item = Vec<Entry>> {
    let mut entries = stream.range(ALL, false);
    std::iter::from_fn(move || {
        let (mut node, mut bytes) = (Vec::new(), 0);
        while node.len() < NODE_LEN_MAX
            && bytes < NODE_BYTES_MAX
            && let Some(entry) = entries.next()
        {
            bytes += entry.1.iter().map(Bytes::len).sum::<usize>();
            node.push(entry);
        }
        (!node.is_empty()).then_some(node)
    })
}

/// The lowest version that holds all of a stream. Servers that load an older one derive what it lacks.
fn version_of(stream: &Stream) -> u16 {
    let has_active_times = |group| stream.consumers(&group).any(|it| it.active_ms != Some(it.seen_ms));
    let head = stream.head();
    if stream.groups().any(has_active_times) {
        VERSION_OF_ACTIVE_TIMES
    } else if head.max_deleted_id != 0 || head.added != head.len as u64 || stream.groups().next().is_some() {
        VERSION_OF_COUNTS
    } else {
        VERSION_OF_STREAMS
    }
}

impl<W: Write> Writer<W> {
    pub(super) fn stream(&mut self, key: Option<Key<'_>>, stream: &Stream) -> io::Result<()> {
        let (head, needed) = (stream.head(), version_of(stream));
        let version = needed.min(self.target.version());
        self.written.simplified_streams += u64::from(version < needed);
        let code = match version {
            VERSION_OF_STREAMS => 15,
            VERSION_OF_COUNTS => 19,
            _ => 21,
        };
        self.begin(key, code, version)?;
        let count = self.count_nodes(stream)?;
        self.each(count, nodes(stream), |this, node| this.node(&node))?;
        self.number(head.len as u64)?;
        self.id(head.last_id)?;
        if version >= VERSION_OF_COUNTS {
            self.id(head.first_id)?;
            self.id(head.max_deleted_id)?;
            self.number(head.added)?;
        }
        self.each(stream.groups().count(), stream.groups(), |this, group| this.group(stream, &group, version))
    }

    /// The count precedes the nodes, so the entries are read twice. Keeping them would take unlimited memory.
    fn count_nodes(&self, stream: &Stream) -> io::Result<usize> {
        let (mut count, mut len, mut bytes) = (0, 0, 0);
        for node in nodes(stream) {
            bytes += node.iter().map(|(_, words)| value_bytes(words)).sum::<usize>();
            self.budget.check(bytes)?;
            (count, len) = (count + 1, len + node.len());
        }
        ensure_intact(len == stream.head().len).map(|()| count)
    }

    fn id(&mut self, id: StreamId) -> io::Result<()> {
        split(id).into_iter().try_for_each(|half| self.number(half))
    }

    /// The first entry is the *master*: the IDs are relative to its ID, and entries with its fields only have values.
    fn node(&mut self, entries: &[Entry]) -> io::Result<()> {
        let (master_id, master) = &entries[0];
        let master_fields = || master.iter().step_by(2);
        let mut pack = Listpack::new(self.target.pads_sizes());
        let (deleted, terminator) = (0, 0);
        [entries.len(), deleted, master.len() / 2].into_iter().for_each(|count| pack.count(count));
        master_fields().for_each(|field| pack.string(field));
        pack.count(terminator);
        for (id, words) in entries {
            ensure_intact(!words.is_empty() && words.len().is_multiple_of(2))?;
            let has_same_fields = words.iter().step_by(2).eq(master_fields());
            pack.integer(if has_same_fields { SAME_FIELDS.cast_signed() } else { 0 });
            for (half, base) in split(*id).into_iter().zip(split(*master_id)) {
                pack.integer(half.wrapping_sub(base).cast_signed());
            }
            // An entry ends with the number of its elements, which include the flags and the ID.
            if has_same_fields {
                words.iter().skip(1).step_by(2).for_each(|value| pack.string(value));
                pack.count(3 + words.len() / 2);
            } else {
                pack.count(words.len() / 2);
                words.iter().for_each(|word| pack.string(word));
                pack.count(4 + words.len());
            }
        }
        self.written.has_disputed_size |= pack.is_disputed;
        if pack.is_disputed && self.target == Target::Redis8_8 {
            self.written.version = self.written.version.max(VERSION_OF_SHORT_SIZES);
        }
        self.string(&master_id.to_be_bytes())?;
        self.string(&pack.finish())
    }

    fn group(&mut self, stream: &Stream, group: &Group, version: u16) -> io::Result<()> {
        self.string(&group.name)?;
        self.id(group.last_id)?;
        if version >= VERSION_OF_COUNTS {
            self.number(group.read.unwrap_or(u64::MAX))?;
        }
        self.each(group.pending, stream.pending_range(group, None, ALL, false), |this, pending| {
            this.put(&pending.id.to_be_bytes())?;
            this.time_ms(Some(pending.delivered_ms))?;
            this.number(pending.deliveries)
        })?;
        self.each(group.consumers, stream.consumers(group), |this, consumer| {
            this.string(&consumer.name)?;
            this.time_ms(Some(consumer.seen_ms))?;
            if version >= VERSION_OF_ACTIVE_TIMES {
                this.time_ms(consumer.active_ms)?;
            }
            let pending = stream.pending_range(group, Some(&consumer.name), ALL, false);
            this.each(consumer.pending, pending, |this, pending| this.put(&pending.id.to_be_bytes()))
        })
    }
}
