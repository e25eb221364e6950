//! Predicts whether entries can be applied quickly and without disk access.

use std::num::NonZeroU64;

use bytes::Bytes;
use raftmap_raft::{Entry, Payload};

use super::sessions::Sessions;
use crate::engine::maps::Maps;
use crate::engine::{Engine, Snapshot};
use crate::format::versioned::key as versioned_key;
use crate::format::{Block, MapRow, Splice, table};
use crate::model::command::{Blocks, Body, Command, Commit};
use crate::model::map_name::MapId;
use crate::model::map_txn::MapTxn;
use crate::model::request::{Condition, Expected, Operation, PutEntry, WriteRequest};
use crate::model::time_offset::TimeOffset;
use crate::model::versioned::request::{Compare, Keys, Operand, Request};
use crate::model::versioned::version::Version;
use crate::versioned;

/// The limit for what a batch reads and writes in total, in bytes. Plain puts do not count.
const BYTES_MAX: usize = 256 << 10;
/// The overhead of an operation, in addition to its key and values.
const OPERATION_BYTES: usize = 64;
/// Elements are mostly small rows, whose overhead is several times their size.
const ELEMENTS_FACTOR: usize = 4;

/// The predicted cost of a batch so far. It tracks log time and deadlines, since entries also remove expired rows.
pub(crate) struct BatchCost<'a, E: Engine> {
    pub(crate) engine: &'a E,
    /// A snapshot of the engine. Opened at the first read, and used again when the entries are applied.
    pub(crate) snapshot: Option<E::Snapshot>,
    pub(crate) sessions: &'a Sessions,
    pub(crate) maps: &'a Maps,
    /// Whether a put must read the previous row, because any key may have a deadline or elements.
    pub(crate) puts_read: bool,
    /// No key expires before this log time.
    pub(crate) earliest_ms: u64,
    pub(crate) log_time_ms: u64,
    pub(crate) offset: TimeOffset,
    /// How long the versioned map keeps its history. A write that changes this can make history due for removal.
    pub(crate) history_seconds: u64,
    /// The bytes that the entries read and write so far.
    pub(crate) bytes: usize,
    /// The largest value among them; any later entry may read it.
    pub(crate) largest_bytes: usize,
}

impl<E: Engine> BatchCost<'_, E> {
    /// Adds an entry. Returns whether all entries so far are certain to be applied quickly and without disk access.
    pub(crate) fn is_quick(&mut self, entry: &Entry) -> bool {
        let Payload::Command(bytes) = &entry.payload else { return false };
        if !self.puts_read && Command::reads_no_row(bytes) {
            self.largest_bytes = self.largest_bytes.max(bytes.len());
            return true;
        }
        let Ok(decoded) = Command::decode(bytes.clone()) else { return false };
        self.log_time_ms = self.log_time_ms.max(decoded.command.stamped_time_ms.unwrap_or_default());
        let write = match decoded.command.body {
            Body::Write(write) => write,
            Body::Commit(commit) => return self.add_commit(&commit) && self.log_time_ms < self.earliest_ms,
            _ => return false,
        };
        // Creating a map checks whether other maps are empty, which may read from disk.
        let Some(map) = self.maps.id(&write.map) else { return false };
        let reads_response = write.session.is_some_and(|tag| self.sessions.has_kept_large(tag));
        let is_quick = match &write.request {
            WriteRequest::Put(put) => {
                put.entries.iter().all(|entry| self.add_put(map, entry, put.return_previous))
            }
            WriteRequest::Delete(delete) => delete.keys.iter().all(|key| self.add_read(map, key)),
            WriteRequest::DropMap => false,
            WriteRequest::Versioned(write) => self.add_versioned(write),
            WriteRequest::Txn(txn) | WriteRequest::AwaitedTxn(txn) => {
                txn.conditions.iter().all(|condition| self.add_read(map, &condition.key))
                    && txn
                        .then
                        .iter()
                        .chain(&txn.otherwise)
                        .all(|operation| self.add_operation(map, operation))
            }
        };
        is_quick && !reads_response && self.log_time_ms < self.earliest_ms
    }

    fn add_commit(&mut self, commit: &Commit) -> bool {
        let (Blocks::Inline(blocks), Some(map)) = (&commit.blocks, self.maps.id(&commit.map)) else {
            return false;
        };
        if commit.session.is_some_and(|tag| self.sessions.has_kept_large(tag)) {
            return false;
        }
        let mut checked_keys = commit.predecessors.iter().flat_map(|predecessor| &predecessor.keys);
        checked_keys.all(|key| self.add_row(map, key))
            && blocks.iter().all(|block| match Block::decode(block.clone()) {
                Ok(Block::Conditions(all)) => all.iter().all(|condition| self.add_condition(map, condition)),
                Ok(Block::Maps(parts)) => parts.iter().all(|part| self.add_map_txn(part)),
                Ok(Block::Operations(all)) => all.iter().all(|operation| self.add_operation(map, operation)),
                Ok(Block::Splices(all)) => all.iter().all(|splice| self.add_splice(map, splice)),
                Ok(Block::Before(_)) => true,
                Ok(Block::Messages(all)) => {
                    all.iter().all(|it| self.add_bytes(it.key.len() + it.value.len()))
                }
                Ok(Block::Write(_)) | Err(_) => false,
            })
    }

    fn add_map_txn(&mut self, MapTxn { map, conditions, then }: &MapTxn) -> bool {
        let Some(map) = self.maps.id(map) else { return false };
        conditions.iter().all(|condition| self.add_condition(map, condition))
            && then.iter().all(|operation| self.add_operation(map, operation))
    }

    fn add_condition(&mut self, map: MapId, condition: &Condition) -> bool {
        match condition.expected {
            // This one may read the fields of a hash.
            Expected::Value(_) => self.add_read(map, &condition.key),
            _ => self.add_row(map, &condition.key),
        }
    }

    fn add_operation(&mut self, map: MapId, operation: &Operation) -> bool {
        match operation {
            Operation::Put(entry) => return self.add_put(map, entry, true),
            Operation::Publish(message) => return self.add_bytes(message.key.len() + message.value.len()),
            Operation::Extend(entry) => self.expires_after(entry.ttl_ms),
            Operation::ExpireAt(entry) => self.expires_at(self.offset.deadline(entry.time_ms).get()),
            // A key without elements would need an ID for them, whose counter may be on disk.
            Operation::Elements(entry) => {
                return self.add_row(map, &entry.key)
                    && self.has_elements(map, &entry.key)
                    && self.add_bytes(operation.content_bytes() * ELEMENTS_FACTOR);
            }
            Operation::Rename(_) => return false,
            Operation::Delete(_) | Operation::Get(_) | Operation::Add(_) => {}
        }
        self.add_read(map, operation.key())
    }

    fn add_versioned(&mut self, write: &versioned::Write) -> bool {
        self.largest_bytes = self.largest_bytes.max(write.request.size_bytes());
        write.history_seconds == self.history_seconds
            && match &write.request {
                Request::Txn(txn) => self.add_versioned_txn(txn),
                Request::Renew(_) => self.add_bytes(0),
                Request::Compact(_)
                | Request::Purge(_)
                | Request::Grant { .. }
                | Request::Revoke(_)
                | Request::Import(_) => false,
            }
    }

    fn add_versioned_txn(&mut self, txn: &versioned::Txn) -> bool {
        let compares_value = |compare: &Compare| matches!(compare.operand, Operand::Value(_));
        txn.compares.iter().all(|compare| matches!(&compare.keys, Keys::One(key) if self.add_version(key, compares_value(compare))))
            && txn.operations().all(|operation| match operation {
                versioned::Operation::Put(put) => self.add_version(&put.key, put.value.is_none()),
                versioned::Operation::Delete(Keys::One(key)) => self.add_version(key, false),
                versioned::Operation::Delete(Keys::Range(_)) => false,
                versioned::Operation::CheckRevision(_) => true,
                versioned::Operation::Txn(nested) => self.add_versioned_txn(nested),
            })
    }

    /// Adds a read of a key's current version, and a write of the next one.
    fn add_version(&mut self, key: &Bytes, reads_value: bool) -> bool {
        let snapshot = self.snapshot.get_or_insert_with(|| self.engine.snapshot());
        let row_key = versioned_key::current(key);
        let Some(bytes) = snapshot.bytes_in_memory(&row_key) else { return false };
        let is_filed = |row| Version::decode(row).is_ok_and(|version| version.value.address().is_some());
        if reads_value && snapshot.get(&row_key).is_ok_and(|row| row.is_some_and(is_filed)) {
            return false;
        }
        self.add_bytes(key.len() + bytes.max(self.largest_bytes))
    }

    fn add_put(&mut self, map: MapId, entry: &PutEntry, returns_previous: bool) -> bool {
        self.expires_after(entry.ttl_ms);
        self.largest_bytes = self.largest_bytes.max(entry.value.len());
        let reads = returns_previous || self.puts_read;
        self.add_bytes(entry.value.len()) && (!reads || self.add_read(map, &entry.key))
    }

    fn add_splice(&mut self, map: MapId, splice: &Splice) -> bool {
        self.expires_after(splice.ttl_ms);
        self.largest_bytes = self.largest_bytes.max(splice.value_bytes());
        self.add_bytes(splice.value_bytes()) && self.add_read(map, &splice.key)
    }

    fn expires_after(&mut self, ttl_ms: Option<NonZeroU64>) {
        if let Some(ttl_ms) = ttl_ms {
            self.expires_at(self.log_time_ms.saturating_add(ttl_ms.get()));
        }
    }

    fn expires_at(&mut self, deadline_ms: u64) {
        self.puts_read = true;
        self.earliest_ms = self.earliest_ms.min(deadline_ms);
    }

    /// For a key that may lose its elements. That starts to remove them, and they may be on disk.
    fn add_read(&mut self, map: MapId, key: &Bytes) -> bool {
        self.add_row(map, key) && !self.has_elements(map, key)
    }

    fn add_row(&mut self, map: MapId, key: &Bytes) -> bool {
        let snapshot = self.snapshot.get_or_insert_with(|| self.engine.snapshot());
        let Some(bytes) = snapshot.bytes_in_memory(&table::map_key(map, key)) else { return false };
        self.add_bytes(key.len() + bytes.max(self.largest_bytes))
    }

    /// The row must have been [added](Self::add_row).
    fn has_elements(&self, map: MapId, key: &Bytes) -> bool {
        let row = || self.snapshot.as_ref()?.get(&table::map_key(map, key)).ok()?;
        self.maps.any_elements
            && row().is_some_and(|row| MapRow::decode(row).is_ok_and(|row| row.elements.is_some()))
    }

    /// Adds to the total. Returns whether it is within the limit.
    fn add_bytes(&mut self, bytes: usize) -> bool {
        self.bytes += OPERATION_BYTES + bytes;
        self.bytes <= BYTES_MAX
    }
}

/// The latest log time that is stamped on one of these entries; 0 if there is none.
pub(crate) fn latest_stamp_ms(entries: &[Entry]) -> u64 {
    let stamp = |entry: &Entry| match &entry.payload {
        Payload::Command(bytes) => Command::stamped_time_of(bytes),
        Payload::Noop | Payload::Membership(_) => None,
    };
    entries.iter().filter_map(stamp).max().unwrap_or(0)
}
