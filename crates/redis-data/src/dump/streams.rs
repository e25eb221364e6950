//! Streams and their consumer groups.
//!
//! | Version | Since Redis | Adds |
//! |---|---|---|
//! | 1 | 5.0 | |
//! | 2 | 7.0 | The first and the highest deleted ID, the counts of added and read entries |
//! | 3 | 7.2 | When each consumer was last active |
//! | 4 | 8.6 | The IDs of idempotent producers |
//! | 5 | 8.8 | Pending entries that `XNACK` has released |

use std::collections::HashSet;
use std::io::BufRead;
use std::str::FromStr;

use bytes::Bytes;

use super::error::{DumpError, Result, ensure};
use super::input::{Input, parse};
use super::packed::listpack;
use super::value::{ConsumerValue, GroupValue, StreamValue};
use crate::collection::{Pending, StreamId};

/// How imports name the producers whose messages a stream remembers, to ignore their retries.
pub const PRODUCERS: &str = "idempotent producers of streams";

/// Flags of an entry.
const DELETED: u64 = 1;
pub(super) const SAME_FIELDS: u64 = 2;

pub(super) fn read(input: &mut Input<impl BufRead>, version: u8) -> Result<StreamValue> {
    let mut entries = Vec::new();
    input.each(|input| node(&input.string()?, &input.packed(listpack)?, &mut entries))?;
    // Redis 8.0 loads a stream whose stored length is wrong. The entries show the true one.
    let (_stored_length, length) = (input.number()?, entries.len() as u64);
    let mut stream = StreamValue { entries, last_id: id(input)?, added: length, ..StreamValue::default() };
    if version >= 2 {
        let _first_id = id(input)?;
        stream.max_deleted_id = id(input)?;
        stream.added = input.number()?.max(length);
    }
    ensure(
        stream.entries.is_sorted_by(|a, b| a.0 < b.0)
            && stream.entries.first().is_none_or(|first| first.0 > 0)
            && stream.entries.last().is_none_or(|last| last.0 <= stream.last_id),
        "the IDs of a stream are out of order",
    )?;
    stream.groups = input.list(|input| group(input, version, &stream))?;
    ensure(are_distinct(stream.groups.iter().map(|group| &group.name)), "a group occurs twice")?;
    if version >= 4 {
        skip_producers(input)?;
    }
    Ok(stream)
}

fn are_distinct<'a>(mut names: impl Iterator<Item = &'a Bytes>) -> bool {
    let mut seen = HashSet::new();
    names.all(|name| seen.insert(name))
}

fn join(time_ms: u64, sequence: u64) -> StreamId {
    StreamId::from(time_ms) << 64 | StreamId::from(sequence)
}

fn id(input: &mut Input<impl BufRead>) -> Result<StreamId> {
    Ok(join(input.number()?, input.number()?))
}

fn raw_id(input: &mut Input<impl BufRead>) -> Result<StreamId> {
    input.array().map(StreamId::from_be_bytes)
}

/// The unread elements of a node.
struct Elements<'a>(&'a [Bytes]);

impl<'a> Elements<'a> {
    fn take(&mut self, count: usize) -> Result<&'a [Bytes]> {
        self.0.split_off(..count).ok_or(DumpError::Damaged("an entry of a stream is incomplete"))
    }

    fn number<T: FromStr>(&mut self) -> Result<T> {
        parse(&self.take(1)?[0])
    }
}

/// Appends the entries of a node. Their IDs are relative to its key, and they may share its master fields.
fn node(key: &[u8], elements: &[Bytes], entries: &mut Vec<(StreamId, Vec<Bytes>)>) -> Result<()> {
    let (&[time_ms, sequence], []) = key.as_chunks() else {
        return Err(DumpError::Damaged("invalid ID in a stream"));
    };
    let (time_ms, sequence) = (u64::from_be_bytes(time_ms), u64::from_be_bytes(sequence));
    let mut elements = Elements(elements);
    let _live_and_deleted_counts = elements.take(2)?;
    let master_fields = elements.number().and_then(|count| elements.take(count))?;
    let _terminator = elements.take(1)?;
    while !elements.0.is_empty() {
        let flags: u64 = elements.number()?;
        let id = join(
            time_ms.wrapping_add_signed(elements.number()?),
            sequence.wrapping_add_signed(elements.number()?),
        );
        let fields = if flags & SAME_FIELDS != 0 {
            let values = elements.take(master_fields.len())?;
            master_fields.iter().zip(values).flat_map(|(field, value)| [field, value]).cloned().collect()
        } else {
            let count: usize = elements.number()?;
            elements.take(count.saturating_mul(2))?.to_vec()
        };
        let _element_count = elements.take(1)?;
        if flags & DELETED == 0 {
            ensure(!fields.is_empty(), "an entry of a stream has no fields")?;
            entries.push((id, fields));
        }
    }
    Ok(())
}

fn group(input: &mut Input<impl BufRead>, version: u8, stream: &StreamValue) -> Result<GroupValue> {
    let (name, last_id) = (input.string()?, id(input)?);
    let read = match version {
        1 => estimate_read(stream, last_id),
        _ => Some(input.number()?).filter(|&read| read != u64::MAX),
    };
    let mut pending = input.list(|input| {
        let (id, delivered_ms) = (raw_id(input)?, input.time_ms()?.unwrap_or(0));
        Ok(Pending { id, consumer: Bytes::new(), delivered_ms, deliveries: input.number()? })
    })?;
    ensure(pending.is_sorted_by(|a, b| a.id < b.id), "the pending entries of a stream are out of order")?;
    let mut is_claimed = vec![false; pending.len()];
    let mut claim = |id, name: &Bytes| {
        let at = pending.binary_search_by_key(&id, |entry| entry.id);
        let at = at.map_err(|_| DumpError::Damaged("a consumer has an entry that is not pending"))?;
        pending[at].consumer = name.clone();
        ensure(!std::mem::replace(&mut is_claimed[at], true), "an entry is pending twice")
    };
    let consumers = input.list(|input| consumer(input, version, &mut claim))?;
    ensure(are_distinct(consumers.iter().map(|consumer| &consumer.name)), "a consumer occurs twice")?;
    if version >= 5 {
        // No consumer has claimed the released entries, so their consumer stays empty.
        input.each(|input| raw_id(input).map(drop))?;
    } else {
        ensure(!is_claimed.contains(&false), "a pending entry has no consumer")?;
    }
    Ok(GroupValue { name, last_id, read, consumers, pending })
}

/// Reads a consumer. `claim` gets the ID of each of its pending entries, and its name.
fn consumer(
    input: &mut Input<impl BufRead>,
    version: u8,
    mut claim: impl FnMut(StreamId, &Bytes) -> Result<()>,
) -> Result<ConsumerValue> {
    let (name, seen_ms) = (input.string()?, input.time_ms()?.unwrap_or(0));
    let active_ms = if version >= 3 { input.time_ms()? } else { Some(seen_ms) };
    input.each(|input| claim(raw_id(input)?, &name))?;
    Ok(ConsumerValue { name, seen_ms, active_ms })
}

/// Counts the entries up to an ID as Redis does for version 1: only at either end of the stream.
fn estimate_read(stream: &StreamValue, id: StreamId) -> Option<u64> {
    match stream.entries.first() {
        None => Some(0),
        Some(_) if id == stream.last_id => Some(stream.added),
        Some(&(first_id, _)) => (id <= first_id).then_some(u64::from(id == first_id)),
    }
}

fn skip_producers(input: &mut Input<impl BufRead>) -> Result<()> {
    let (_duration, _capacity) = (input.number()?, input.number()?);
    input.each(|input| {
        let _producer = input.string()?;
        input.count_skipped(PRODUCERS);
        input.each(|input| input.string().and_then(|_message| id(input)).map(drop))
    })?;
    let (_added, _duplicates) = (input.number()?, input.number()?);
    Ok(())
}
