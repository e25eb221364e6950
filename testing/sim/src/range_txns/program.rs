//! Random transactions with ranges and additions, and the conditions that a client derives from their reads.

use std::num::NonZeroU64;

use bytes::Bytes;
use fastrand::Rng;
use raftmap_raft::LogIndex;
use raftmap_state::{
    AddEntry, Claim, Condition, Delete, Engine, Expected, ExtendEntry, Get, KeyRange, MapName, MapRange,
    MapTxn, Operation, Put, PutEntry, RangeCondition, RangeSummary, Reader, Record, Scan, StateError,
    Summarizer, Txn, Write, WriteRequest,
};

use crate::clients::RESPONSE_BYTES_MAX;

pub(crate) const KEYS: [&str; 6] = ["a", "b", "c", "d", "e", "f"];
/// With so few, some ranges count as too large to be searched for their first expiry.
const SEARCHED_KEYS_MAX: u64 = 5;

pub(crate) fn maps() -> [MapName; 2] {
    ["rooms", "seats"].map(|name| MapName::new(name).expect("the name is valid"))
}

/// A record without its expiry time, on which no range depends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Row {
    pub(crate) key: Bytes,
    pub(crate) value: Bytes,
    pub(crate) revision: LogIndex,
}

impl From<&Record> for Row {
    fn from(record: &Record) -> Self {
        Self { key: record.key.clone(), value: record.value.clone(), revision: record.revision }
    }
}

#[derive(Clone, Debug)]
pub(crate) enum Read {
    Get(Bytes),
    /// A limit of 0 is none.
    Scan {
        range: KeyRange,
        limit: u32,
        reverse: bool,
    },
    Count(KeyRange),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Found {
    Rows(Vec<Row>),
    Count(u64),
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Program {
    /// The first one reads a range.
    pub(crate) reads: Vec<(MapName, Read)>,
    pub(crate) writes: Vec<(MapName, Operation)>,
}

/// What one run of a program has read so far.
#[derive(Clone, Debug, Default)]
pub(crate) struct Reads {
    pub(crate) found: Vec<Found>,
    pub(crate) ranges: Vec<RangeCondition>,
    conditions: Vec<(MapName, Condition)>,
}

fn draw_map(rng: &mut Rng) -> MapName {
    maps()[usize::from(rng.u8(..3) == 0)].clone()
}

fn draw_key(rng: &mut Rng) -> Bytes {
    KEYS[rng.usize(..KEYS.len())].into()
}

fn draw_ttl(rng: &mut Rng) -> Option<NonZeroU64> {
    let longest_ms = [0, 0, 60, 600, 3_000][rng.usize(..5)];
    NonZeroU64::new(rng.u64(..=longest_ms))
}

fn draw_put(key: Bytes, rng: &mut Rng) -> PutEntry {
    PutEntry { key, value: rng.u32(..).to_string().into(), ttl_ms: draw_ttl(rng) }
}

/// Some are open, and some have no room for a key.
fn draw_range(rng: &mut Rng) -> KeyRange {
    let (one, other) = (draw_key(rng), draw_key(rng));
    match rng.u8(..10) {
        0 | 1 => KeyRange::default(),
        2 => KeyRange { start: one, end: Bytes::new() },
        3 => KeyRange { start: Bytes::new(), end: other },
        4 => KeyRange { start: one, end: other },
        _ => KeyRange { start: one.clone().min(other.clone()), end: one.max(other) },
    }
}

/// A write that is no transaction over several maps.
pub(crate) fn draw_plain_write(rng: &mut Rng) -> Write {
    let (map, key) = (draw_map(rng), draw_key(rng));
    let request = match rng.u8(..20) {
        0 => WriteRequest::DropMap,
        1..4 => WriteRequest::Delete(Delete { keys: vec![key], return_previous: false }),
        4..12 => {
            let then = vec![Operation::Extend(ExtendEntry { key, ttl_ms: draw_ttl(rng) })];
            WriteRequest::Txn(Txn { then, ..Txn::default() })
        }
        _ => WriteRequest::Put(Put { entries: vec![draw_put(key, rng)], return_previous: false }),
    };
    Write { map, request, session: None, answer_bytes_max: RESPONSE_BYTES_MAX }
}

/// Also returns the revision.
pub(crate) fn summarize(
    state: &Reader<impl Engine>,
    ranges: Vec<MapRange>,
) -> Result<(Vec<RangeSummary>, LogIndex), StateError> {
    let mut summarizer = Summarizer::new(state.open_view()?, ranges);
    while !summarizer.step(2)? {}
    let revision = summarizer.revision();
    Ok((summarizer.into_summaries(), revision))
}

/// Also returns the revision.
fn scan(
    state: &Reader<impl Engine>,
    map: &MapName,
    scan: &Scan,
) -> Result<(Vec<Record>, LogIndex), StateError> {
    let page = state.scan_map(map, scan)?.next_page(u64::MAX)?;
    Ok((page.records, page.revision))
}

fn after(key: &[u8]) -> Bytes {
    [key, &[0]].concat().into()
}

fn get(state: &Reader<impl Engine>, map: &MapName, key: &Bytes) -> Result<Option<Record>, StateError> {
    Ok(scan(state, map, &Scan { start: key.clone(), end: after(key), ..Scan::default() })?.0.pop())
}

impl Program {
    pub(crate) fn draw(rng: &mut Rng) -> Self {
        let mut program = Self::default();
        for nth in 0..rng.u8(1..=3) {
            let read = match rng.u8(..if nth == 0 { 4 } else { 7 }) {
                0 => Read::Count(draw_range(rng)),
                1..4 => Read::Scan { range: draw_range(rng), limit: rng.u32(..3), reverse: rng.bool() },
                _ => Read::Get(draw_key(rng)),
            };
            program.reads.push((draw_map(rng), read));
        }
        for _ in 0..rng.u8(1..=2) {
            let key = draw_key(rng);
            let write = match rng.u8(..8) {
                0 => Operation::Extend(ExtendEntry { key, ttl_ms: draw_ttl(rng) }),
                1 | 2 => Operation::Delete(key),
                3 | 4 => Operation::Add(AddEntry { key, amount: rng.i64(-9..100) }),
                _ => Operation::Put(draw_put(key, rng)),
            };
            program.writes.push((draw_map(rng), write));
        }
        program
    }

    /// Its ranges, without their limits.
    fn ranges(&self) -> Vec<MapRange> {
        let range = |(map, read): &(MapName, Read)| match read {
            Read::Scan { range, .. } | Read::Count(range) => {
                Some(MapRange { map: map.clone(), range: range.clone() })
            }
            Read::Get(_) => None,
        };
        self.reads.iter().filter_map(range).collect()
    }

    fn read_keys(&self) -> impl Iterator<Item = (&MapName, &Bytes)> {
        self.reads
            .iter()
            .filter_map(|(map, read)| if let Read::Get(key) = read { Some((map, key)) } else { None })
    }

    pub(crate) fn claim(&self) -> Claim {
        let one = |(map, key): (&MapName, &Bytes)| (map.clone(), Get { keys: vec![key.clone()] });
        let written: Vec<_> = self.writes.iter().map(|(map, write)| one((map, write.key()))).collect();
        Claim::of_transaction(&Vec::from_iter(self.read_keys().map(one)), &self.ranges(), &written)
    }

    /// When its keys and the first ones of its ranges expire.
    pub(crate) fn expiry_times(
        &self,
        state: &Reader<impl Engine>,
    ) -> Result<Vec<(MapName, u64)>, StateError> {
        let mut times =
            Summarizer::new(state.open_view()?, self.ranges()).first_expiry_times(SEARCHED_KEYS_MAX)?;
        for (map, key) in self.read_keys() {
            times.extend(get(state, map, key)?.and_then(|it| Some((map.clone(), it.expires_at_ms?.get()))));
        }
        Ok(times)
    }

    /// Its commit. Each part first gets all keys, so that the response shows which have expired.
    pub(crate) fn parts(&self, reads: &Reads) -> [MapTxn; 2] {
        maps().map(|map| {
            let conditions = reads.conditions.iter().filter(|(of, _)| *of == map).map(|(_, it)| it.clone());
            let writes = self.writes.iter().filter(|(of, _)| *of == map).map(|(_, it)| it.clone());
            let then = KEYS.map(|key| Operation::Get(key.into())).into_iter().chain(writes).collect();
            MapTxn { conditions: conditions.collect(), then, map }
        })
    }
}

impl Reads {
    /// Runs a read. It is not compared with the earlier ones, so only the commit can notice a change.
    pub(crate) fn add(
        &mut self,
        state: &Reader<impl Engine>,
        (map, read): &(MapName, Read),
    ) -> Result<(), StateError> {
        let of = |range| MapRange { map: map.clone(), range };
        let found = match read {
            Read::Get(key) => {
                let record = get(state, map, key)?;
                let revision = Expected::Revision(record.as_ref().map_or(LogIndex(0), |it| it.revision));
                // As for a key that is set again, and keeps its expiry time.
                let expiry = record.as_ref().map(|it| Expected::ExpiresAt(it.expires_at_ms));
                for expected in expiry.into_iter().chain([revision]) {
                    self.conditions.push((map.clone(), Condition { key: key.clone(), expected }));
                }
                Found::Rows(record.iter().map(Row::from).collect())
            }
            Read::Scan { range, limit, reverse } => {
                let KeyRange { mut start, mut end } = range.clone();
                let asked = Scan {
                    start: start.clone(),
                    end: end.clone(),
                    limit: *limit,
                    reverse: *reverse,
                    keys_only: false,
                };
                let (records, revision) = scan(state, map, &asked)?;
                match records.last().filter(|_| records.len() == *limit as usize) {
                    Some(last) if *reverse => start = last.key.clone(),
                    Some(last) => end = after(&last.key),
                    None => {}
                }
                let keys = records.len() as u64;
                self.ranges.push(RangeCondition {
                    of: of(KeyRange { start, end }),
                    keys,
                    revision,
                    is_count_only: false,
                });
                Found::Rows(records.iter().map(Row::from).collect())
            }
            Read::Count(range) => {
                let (summaries, revision) = summarize(state, vec![of(range.clone())])?;
                let keys = summaries[0].keys;
                self.ranges.push(RangeCondition {
                    of: of(range.clone()),
                    keys,
                    revision,
                    is_count_only: true,
                });
                Found::Count(keys)
            }
        };
        self.found.push(found);
        Ok(())
    }
}
