//! Validates client requests before they are proposed, in the same way for every API.
//!
//! A valid request can always be applied. An invalid one is refused with a code, the field and the limit, and never
//! reaches the log.

use std::collections::{BTreeSet, HashSet};

use bytes::Bytes;
use foldhash::fast::RandomState;

use crate::model::command::{Body, Command, MemberAddress, NewSession};
use crate::model::invalid_request::at_most;
use crate::model::map_name::MapName;
use crate::model::map_txn::{MapTxn, TXN_MAPS_MAX};
use crate::model::range_condition::TXN_RANGES_MAX;
use crate::model::request::{
    Condition, Delete, ElementsEntry, Expected, Get, Operation, PublishEntry, Put, PutEntry, RenameEntry,
    Scan, SessionTag, Txn, Watch, WatchFrom, WriteRequest,
};
use crate::model::turn::MapRange;

pub use crate::model::invalid_request::{ADDRESS_BYTES_MAX, InvalidRequest};

/// Limits for requests, from the server's flags.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestLimits {
    /// The longest key, in bytes; at most [`KEY_BYTES_CEILING`].
    pub key_bytes_max: usize,
    /// The longest value, in bytes; at most [`VALUE_BYTES_CEILING`].
    pub value_bytes_max: usize,
    /// The total size of keys and values in a request, in bytes.
    pub request_bytes_max: usize,
    /// The largest response, in bytes, counted as in [`crate::limits`].
    pub answer_bytes_max: u32,
    /// The total number of keys, conditions and operations in a request.
    pub operations_max: usize,
}

/// The highest `key_bytes_max`, in bytes. The engine limits keys to 64 KiB, including the table's prefix.
pub const KEY_BYTES_CEILING: usize = 32 << 10;

/// The highest `value_bytes_max`, in bytes.
pub const VALUE_BYTES_CEILING: usize = 64 << 20;

/// The maximum number of ranges in one watch.
pub const RANGES_MAX: usize = 100;

/// The size of an encoded watch position in addition to its key.
const POSITION_BYTES: usize = 64;

impl Default for RequestLimits {
    /// 4 KiB keys, 1 MiB values, 4 MiB requests and responses, 10,000 keys or operations.
    fn default() -> Self {
        Self {
            key_bytes_max: 4 << 10,
            value_bytes_max: 1 << 20,
            request_bytes_max: 4 << 20,
            answer_bytes_max: 4 << 20,
            operations_max: 10_000,
        }
    }
}

const ANY_FLAGS: RequestLimits = RequestLimits {
    key_bytes_max: usize::MAX,
    value_bytes_max: usize::MAX,
    request_bytes_max: usize::MAX,
    answer_bytes_max: u32::MAX,
    operations_max: usize::MAX,
};

/// Like [`check_possible`], for an item of a block.
pub(crate) fn check_possible_condition(condition: &Condition) -> Result<(), InvalidRequest> {
    Total::new(&ANY_FLAGS).key("conditions.key", 0, &condition.key)
}

/// Like [`check_possible`], for an item of a block.
pub(crate) fn check_possible_operation(operation: &Operation) -> Result<(), InvalidRequest> {
    Total::new(&ANY_FLAGS).operation(&THEN, 0, operation)
}

/// Like [`check_possible`], for a block.
pub(crate) fn check_possible_map_txns(parts: &[MapTxn]) -> Result<(), InvalidRequest> {
    ANY_FLAGS.check_map_txns(parts, None)
}

/// Checks that some server could have proposed a command from the log, under any flags. If not, the log is corrupted or
/// another server has a bug, and the state machine stops.
///
/// # Errors
/// The first violation.
pub(crate) fn check_possible(command: &Command) -> Result<(), InvalidRequest> {
    let positive = |field, number: u64| match number {
        0 => Err(InvalidRequest::Number { field, reason: "must not be 0" }),
        _ => Ok(()),
    };
    match &command.body {
        Body::Write(write) => ANY_FLAGS.check_write(&write.request, write.session.as_ref()),
        Body::OpenDrawnSession(NewSession { session_id, .. }) if !session_id.is_random() => {
            Err(InvalidRequest::Number { field: "session_id", reason: "must have its highest bit set" })
        }
        Body::OpenSession(limits) | Body::OpenDrawnSession(NewSession { limits, .. }) => {
            positive("in_flight_max", u64::from(limits.in_flight_max))?;
            positive("sessions_max", u64::from(limits.sessions_max))
        }
        // Blocks are checked when they are applied.
        Body::Part(_) => Ok(()),
        Body::Commit(commit) => commit.session.as_ref().map_or(Ok(()), check_session),
        // Invalid levels fail to decode.
        Body::Time
        | Body::Scan
        | Body::Outage
        | Body::RaiseLevel(_)
        | Body::SetTimeOffset(_)
        | Body::HoldExpiry(_) => Ok(()),
        Body::RecordMember(member) => positive("node_id", member.node_id.0),
        Body::IntroduceMember(member_address) => check_member_address(member_address),
    }
}

/// Checks the addresses of a member.
///
/// # Errors
/// The first violation.
pub fn check_member_address(member_address: &MemberAddress) -> Result<(), InvalidRequest> {
    let MemberAddress { node_id, peer_address, client_address, replaces } = member_address;
    if node_id.0 == 0 {
        return Err(InvalidRequest::Number { field: "node_id", reason: "must not be 0" });
    }
    if *replaces == Some(*node_id) {
        return Err(InvalidRequest::Number {
            field: "replaces",
            reason: "must not be the new server itself",
        });
    }
    for (field, address) in [("peer_address", peer_address), ("client_address", client_address)] {
        let fits = (1..=ADDRESS_BYTES_MAX).contains(&address.len());
        if !fits || !address.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'"') {
            return Err(InvalidRequest::Address { field });
        }
    }
    Ok(())
}

impl RequestLimits {
    /// The limits for imports, which bring in whatever the Redis port stores. A value limit below the default still
    /// applies, because an operator has chosen it.
    #[doc(hidden)]
    #[must_use]
    pub fn of_imports(self) -> Self {
        const KEYS_AND_HEADERS_BYTES: usize = 1 << 20;
        if self.value_bytes_max < Self::default().value_bytes_max {
            return self;
        }
        Self {
            value_bytes_max: VALUE_BYTES_CEILING,
            request_bytes_max: VALUE_BYTES_CEILING + KEYS_AND_HEADERS_BYTES,
            ..self
        }
    }

    /// Checks a write.
    ///
    /// # Errors
    /// The first violation.
    pub fn check_write(
        &self,
        request: &WriteRequest,
        session: Option<&SessionTag>,
    ) -> Result<(), InvalidRequest> {
        match request {
            WriteRequest::Put(put) => self.check_put(put)?,
            WriteRequest::Delete(delete) => self.check_delete(delete)?,
            WriteRequest::Txn(txn) | WriteRequest::AwaitedTxn(txn) => self.check_txn(txn)?,
            WriteRequest::DropMap => {}
            WriteRequest::Versioned(write) => self.check_versioned(&write.request)?,
        }
        session.map_or(Ok(()), check_session)
    }

    fn check_put(&self, put: &Put) -> Result<(), InvalidRequest> {
        self.count("entries", put.entries.len())?;
        self.distinct("entries.key", put.entries.iter().map(|entry| &entry.key))?;
        let mut total = Total::new(self);
        put.entries.iter().enumerate().try_for_each(|(position, PutEntry { key, value, .. })| {
            total.entry(["entries.key", "entries.value"], position, [key, value])
        })
    }

    fn check_delete(&self, delete: &Delete) -> Result<(), InvalidRequest> {
        self.count("keys", delete.keys.len())?;
        self.distinct("keys", &delete.keys)?;
        Total::new(self).keys(&delete.keys)
    }

    /// Checks a transaction.
    ///
    /// # Errors
    /// The first violation.
    #[doc(hidden)]
    pub fn check_txn(&self, txn: &Txn) -> Result<(), InvalidRequest> {
        let all = txn.conditions.len() + txn.then.len() + txn.otherwise.len();
        self.count("operations", all)?;
        let mut total = Total::new(self);
        total.conditions(&txn.conditions)?;
        for (position, operation) in txn.then.iter().enumerate() {
            total.operation(&THEN, position, operation)?;
        }
        for (position, operation) in txn.otherwise.iter().enumerate() {
            total.operation(&OTHERWISE, position, operation)?;
        }
        Ok(())
    }

    /// Checks a transaction over several maps.
    ///
    /// # Errors
    /// The first violation.
    #[doc(hidden)]
    pub fn check_map_txns(
        &self,
        parts: &[MapTxn],
        session: Option<&SessionTag>,
    ) -> Result<(), InvalidRequest> {
        check_maps(parts.iter().map(|part| &part.map))?;
        self.count("operations", parts.iter().map(|part| part.conditions.len() + part.then.len()).sum())?;
        let mut total = Total::new(self);
        for MapTxn { conditions, then, .. } in parts {
            total.conditions(conditions)?;
            for (position, operation) in then.iter().enumerate() {
                if matches!(operation, Operation::Elements(_) | Operation::Rename(_)) {
                    let reason = "cannot have elements or rename: use Txn";
                    return Err(InvalidRequest::Number { field: "then", reason });
                }
                total.operation(&THEN, position, operation)?;
            }
        }
        session.map_or(Ok(()), check_session)
    }

    /// Checks a get from several maps.
    ///
    /// # Errors
    /// The first violation.
    #[doc(hidden)]
    pub fn check_map_gets(&self, gets: &[(MapName, Get)]) -> Result<(), InvalidRequest> {
        check_maps(gets.iter().map(|(map, _)| map))?;
        self.count("keys", gets.iter().map(|(_, get)| get.keys.len()).sum())?;
        let mut total = Total::new(self);
        let mut keys = gets.iter().flat_map(|(_, get)| get.keys.iter().enumerate());
        keys.try_for_each(|(position, key)| total.key("keys", position, key))
    }

    /// Checks the ranges of a transaction. An empty range is valid.
    ///
    /// # Errors
    /// The first violation.
    #[doc(hidden)]
    pub fn check_map_ranges<'a>(
        &self,
        mut ranges: impl ExactSizeIterator<Item = &'a MapRange>,
    ) -> Result<(), InvalidRequest> {
        at_most("ranges", ranges.len() as u64, TXN_RANGES_MAX as u64, "ranges")?;
        ranges.try_for_each(|MapRange { map, range }| {
            check_maps([map].into_iter())?;
            self.check_bound("ranges.start", &range.start)?;
            self.check_bound("ranges.end", &range.end)
        })
    }

    /// Checks a get.
    ///
    /// # Errors
    /// The first violation.
    pub fn check_get(&self, get: &Get) -> Result<(), InvalidRequest> {
        self.count("keys", get.keys.len())?;
        Total::new(self).keys(&get.keys)
    }

    /// Checks a scan. An empty range is valid.
    ///
    /// # Errors
    /// The first violation.
    pub fn check_scan(&self, scan: &Scan) -> Result<(), InvalidRequest> {
        self.check_bound("start", &scan.start)?;
        self.check_bound("end", &scan.end)
    }

    pub(crate) fn check_watch_sizes(&self, watch: &Watch) -> Result<(), InvalidRequest> {
        at_most("ranges", watch.ranges.len() as u64, RANGES_MAX as u64, "ranges")?;
        for range in &watch.ranges {
            self.check_bound("ranges.start", &range.start)?;
            self.check_bound("ranges.end", &range.end)?;
        }
        if let WatchFrom::Place(position) = &watch.from {
            self.size("from", position.len(), 2 * self.key_bytes_max + POSITION_BYTES)?;
        }
        Ok(())
    }

    /// Checks a start or end of a range. The limit is one byte longer than that of keys, since a range can start right
    /// after the longest key: at that key plus a zero byte.
    fn check_bound(&self, field: &'static str, bound: &Bytes) -> Result<(), InvalidRequest> {
        self.size(field, bound.len(), self.key_bytes_max + 1)
    }

    fn count(&self, field: &'static str, count: usize) -> Result<(), InvalidRequest> {
        if count == 0 {
            return Err(InvalidRequest::Empty { field });
        }
        at_most(field, count as u64, self.operations_max as u64, "keys and operations")
    }

    fn size(&self, field: &'static str, bytes: usize, limit: usize) -> Result<(), InvalidRequest> {
        at_most(field, bytes as u64, limit as u64, "bytes")
    }

    fn distinct<'a>(
        &self,
        field: &'static str,
        keys: impl IntoIterator<Item = &'a Bytes, IntoIter: ExactSizeIterator>,
    ) -> Result<(), InvalidRequest> {
        let mut keys = keys.into_iter();
        if keys.len() < 2 {
            return Ok(());
        }
        let mut seen = HashSet::with_capacity_and_hasher(keys.len(), RandomState::default());
        // Only membership matters here, so the set's order has no effect.
        match keys.position(|key| !seen.insert(key)) {
            Some(position) => Err(InvalidRequest::KeyTwice { field, position }),
            None => Ok(()),
        }
    }
}

/// Checks the maps of one transaction.
fn check_maps<'a>(maps: impl ExactSizeIterator<Item = &'a MapName>) -> Result<(), InvalidRequest> {
    at_most("maps", maps.len() as u64, TXN_MAPS_MAX as u64, "maps")?;
    let mut seen = BTreeSet::new();
    for map in maps {
        let reason = match map {
            _ if map.is_versioned() => "cannot include the map etcd: use an etcd client for it",
            _ if !seen.insert(map) => "must not name a map twice",
            _ => continue,
        };
        return Err(InvalidRequest::Number { field: "maps", reason });
    }
    Ok(())
}

fn check_session(tag: &SessionTag) -> Result<(), InvalidRequest> {
    let wrong = |field, reason| Err(InvalidRequest::Number { field, reason });
    if tag.session_id.0 == 0 {
        return wrong("session.session_id", "must not be 0: open a session first");
    }
    if tag.sequence == 0 {
        return wrong("session.sequence", "must not be 0: sequences start at 1");
    }
    if tag.sequence < tag.acknowledged_below {
        return wrong(
            "session.sequence",
            "must not be below acknowledged_below: responses below it are deleted",
        );
    }
    Ok(())
}

/// The field paths for the operations of a branch.
struct OperationFields {
    put: [&'static str; 2],
    delete: &'static str,
    get: &'static str,
    extend: &'static str,
    add: &'static str,
    publish: [&'static str; 2],
    expire_at: &'static str,
    elements: [&'static str; 2],
    rename: [&'static str; 2],
}

const THEN: OperationFields = OperationFields {
    put: ["then.put.key", "then.put.value"],
    delete: "then.delete",
    get: "then.get",
    extend: "then.extend.key",
    add: "then.add.key",
    publish: ["then.publish.key", "then.publish.value"],
    expire_at: "then.expire_at.key",
    elements: ["then.elements.key", "then.elements.value"],
    rename: ["then.rename.key", "then.rename.to"],
};

const OTHERWISE: OperationFields = OperationFields {
    put: ["otherwise.put.key", "otherwise.put.value"],
    delete: "otherwise.delete",
    get: "otherwise.get",
    extend: "otherwise.extend.key",
    add: "otherwise.add.key",
    publish: ["otherwise.publish.key", "otherwise.publish.value"],
    expire_at: "otherwise.expire_at.key",
    elements: ["otherwise.elements.key", "otherwise.elements.value"],
    rename: ["otherwise.rename.key", "otherwise.rename.to"],
};

/// Adds up the size of a request while it is checked.
struct Total<'a> {
    limits: &'a RequestLimits,
    bytes: usize,
}

impl<'a> Total<'a> {
    fn new(limits: &'a RequestLimits) -> Self {
        Self { limits, bytes: 0 }
    }

    fn add(&mut self, bytes: usize) -> Result<(), InvalidRequest> {
        self.bytes += bytes;
        self.limits.size("request", self.bytes, self.limits.request_bytes_max)
    }

    fn key(&mut self, field: &'static str, position: usize, key: &Bytes) -> Result<(), InvalidRequest> {
        if key.is_empty() {
            return Err(InvalidRequest::EmptyKey { field, position });
        }
        self.limits.size(field, key.len(), self.limits.key_bytes_max.min(KEY_BYTES_CEILING))?;
        self.add(key.len())
    }

    fn value(&mut self, field: &'static str, value: &Bytes) -> Result<(), InvalidRequest> {
        self.limits.size(field, value.len(), self.limits.value_bytes_max.min(VALUE_BYTES_CEILING))?;
        self.add(value.len())
    }

    fn keys(&mut self, keys: &[Bytes]) -> Result<(), InvalidRequest> {
        keys.iter().enumerate().try_for_each(|(position, key)| self.key("keys", position, key))
    }

    fn entry(
        &mut self,
        fields: [&'static str; 2],
        position: usize,
        [key, value]: [&Bytes; 2],
    ) -> Result<(), InvalidRequest> {
        self.key(fields[0], position, key)?;
        self.value(fields[1], value)
    }

    fn conditions(&mut self, conditions: &[Condition]) -> Result<(), InvalidRequest> {
        for (position, condition) in conditions.iter().enumerate() {
            self.key("conditions.key", position, &condition.key)?;
            if let Expected::Value(value) = &condition.expected {
                self.value("conditions.value", value)?;
            }
        }
        Ok(())
    }

    fn operation(
        &mut self,
        fields: &OperationFields,
        position: usize,
        operation: &Operation,
    ) -> Result<(), InvalidRequest> {
        match operation {
            Operation::Put(PutEntry { key, value, .. }) => self.entry(fields.put, position, [key, value]),
            Operation::Delete(key) => self.key(fields.delete, position, key),
            Operation::Get(key) => self.key(fields.get, position, key),
            Operation::Extend(entry) => self.key(fields.extend, position, &entry.key),
            Operation::Add(entry) => self.key(fields.add, position, &entry.key),
            Operation::ExpireAt(entry) => self.key(fields.expire_at, position, &entry.key),
            Operation::Publish(PublishEntry { key, value }) => {
                self.entry(fields.publish, position, [key, value])
            }
            Operation::Elements(ElementsEntry { key, value, changes }) => {
                self.entry(fields.elements, position, [key, value])?;
                // Each element must fit the value limit, or a scan could not return it.
                let largest = changes.iter().filter_map(|(_, value)| value).map(|value| value.len()).max();
                self.limits.size(
                    "elements.changes",
                    largest.unwrap_or(0),
                    self.limits.value_bytes_max.min(VALUE_BYTES_CEILING),
                )?;
                self.add(changes.bytes().len())
            }
            Operation::Rename(RenameEntry { key, to }) => {
                self.key(fields.rename[0], position, key)?;
                self.key(fields.rename[1], position, to)
            }
        }
    }
}
