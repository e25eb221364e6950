//! Helpers for the tests of the log.

pub(crate) mod history;
#[macro_use]
pub(crate) mod places;

use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use raftmap_log::{
    Disk, Identity, Log, LogOptions, MemDisk, MemDiskOptions, OpenError, Recovered, ServerAddresses,
};
use raftmap_raft::{
    Base, Entry, HardState, LogIndex, LogPosition, Membership, NodeId, Payload, StateId, Term, Write, WriteId,
};

pub(crate) const BLOCK: u64 = 4096;

pub(crate) fn member(id: u64) -> ServerAddresses {
    ServerAddresses {
        node: NodeId(id),
        peer_address: format!("10.0.0.{id}:7001"),
        client_address: format!("10.0.0.{id}:7000"),
    }
}

/// Node 1 of a cluster of `members` members.
pub(crate) fn identity(members: u64) -> Identity {
    Identity::new(0xC1, NodeId(1), 77, (1..=members).map(member).collect()).unwrap()
}

/// Segments of 8 blocks, so that tests need many of them.
pub(crate) fn tiny_options() -> LogOptions {
    let sound_for = Duration::ZERO;
    LogOptions { segment_bytes: 8 * BLOCK, entry_bytes_max: 20_000, sound_for, ..LogOptions::default() }
}

pub(crate) fn mem_disk(seed: u64) -> MemDisk {
    MemDisk::new(MemDiskOptions { seed, ..MemDiskOptions::default() })
}

pub(crate) fn dir() -> PathBuf {
    PathBuf::from("/data")
}

pub(crate) fn segment(number: u64) -> PathBuf {
    dir().join(format!("group-1/segment-{number:012}"))
}

pub(crate) fn hard_state_file() -> PathBuf {
    dir().join("group-1/hard-state")
}

/// The numbers of the segments on the disk.
pub(crate) fn segments(disk: &MemDisk) -> Vec<u64> {
    numbers(disk, "segment-", "")
}

/// The old numbers of the segments that are kept for reuse.
pub(crate) fn kept(disk: &MemDisk) -> Vec<u64> {
    numbers(disk, "old-", ".new")
}

fn numbers(disk: &MemDisk, prefix: &str, suffix: &str) -> Vec<u64> {
    let number = |path: &Path| {
        let name = path.file_name()?.to_str()?.strip_prefix(prefix)?.strip_suffix(suffix)?;
        name.parse::<u64>().ok().filter(|_| path.parent().is_some_and(|folder| folder.ends_with("group-1")))
    };
    disk.files().iter().filter_map(|(path, _)| number(path)).collect()
}

/// The generation in which a block was written; 0: none.
pub(crate) fn generation(block: &[u8]) -> u64 {
    u64::from_le_bytes(block[8..16].try_into().unwrap())
}

/// Segment and place of all blocks that were written in the current use of their segment.
pub(crate) fn blocks(disk: &MemDisk) -> Vec<(u64, u64)> {
    let mut blocks = Vec::new();
    for number in segments(disk) {
        let bytes = disk.disk_bytes(&segment(number)).unwrap();
        let written = (0..).zip(bytes.chunks(4096)).filter(|(_, block)| generation(block) == number);
        blocks.extend(written.map(|(place, _)| (number, place)));
    }
    blocks
}

/// Creates and opens a data directory of node 1 of three.
pub(crate) fn new_log(disk: &MemDisk) -> Log<MemDisk> {
    new_log_with(disk, 3, &tiny_options())
}

pub(crate) fn new_log_with(disk: &MemDisk, members: u64, options: &LogOptions) -> Log<MemDisk> {
    Log::init(disk, &dir(), &identity(members), options).unwrap();
    Log::open(disk.clone(), &dir(), options).unwrap().0
}

pub(crate) fn reopen(disk: &MemDisk) -> Result<(Log<MemDisk>, Recovered), OpenError> {
    Log::open(disk.clone(), &dir(), &tiny_options())
}

pub(crate) fn entry(index: u64, term: u64, text: &str) -> Entry {
    let payload = Payload::Command(Bytes::copy_from_slice(text.as_bytes()));
    Entry { term: Term(term), index: LogIndex(index), payload }
}

/// An entry with this number of bytes.
pub(crate) fn large(index: u64, term: u64, bytes: usize) -> Entry {
    entry(index, term, &"x".repeat(bytes))
}

pub(crate) fn term(id: u64, term: u64) -> Write {
    let hard_state = HardState { term: Term(term), ..HardState::default() };
    Write { id: WriteId(id), hard_state: Some(hard_state), ..Write::default() }
}

pub(crate) fn append(id: u64, entries: Vec<Entry>) -> Write {
    Write { id: WriteId(id), entries, ..Write::default() }
}

/// A base up to which the state machine is durable.
pub(crate) fn base(index: u64, term: u64) -> Base {
    Base {
        position: LogPosition { term: Term(term), index: LogIndex(index) },
        membership: Membership::of_voters((1..=3).map(NodeId)),
        durable: LogIndex(index),
        state: StateId(term),
    }
}

pub(crate) fn rebase(id: u64, base: Base) -> Write {
    Write { id: WriteId(id), base: Some(Box::new(base)), ..Write::default() }
}

/// Removes unnecessary segments and returns their numbers.
pub(crate) fn cut<D: Disk>(log: &mut Log<D>) -> Vec<u64> {
    let Some(cut) = log.cut().unwrap() else { return Vec::new() };
    let numbers = cut.numbers().to_vec();
    cut.run().unwrap();
    numbers
}

/// All entries of a log.
pub(crate) fn entries<D: Disk>(log: &Log<D>) -> Vec<Entry> {
    let (first, last) = (log.base().index.next(), log.last().index);
    if last < first {
        return Vec::new();
    }
    log.reader().entries(first, last, usize::MAX).unwrap()
}

pub(crate) fn indexes<D: Disk>(log: &Log<D>) -> Vec<u64> {
    entries(log).iter().map(|entry| entry.index.0).collect()
}

/// Flips a bit in a file on the real disk.
pub(crate) fn flip_real(path: &Path, bit: usize) {
    let mut bytes = std::fs::read(path).unwrap();
    bytes[bit / 8] ^= 1 << (bit % 8);
    std::fs::write(path, bytes).unwrap();
}

/// The possible contents of a log without a base during `write`.
pub(crate) fn steps(before: &[Entry], write: &Write) -> Vec<Vec<Entry>> {
    let before = history::Content { base: None, entries: before.to_vec() };
    before.steps(write).into_iter().map(|content| content.entries).collect()
}
