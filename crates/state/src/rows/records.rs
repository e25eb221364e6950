//! Records: small replicated facts about the cluster itself, such as the names of members and the users of etcd's
//! clients. They belong to no map, and each server has all of them in memory.
//!
//! Their values mean nothing to the state machine, but three kinds of keys do:
//!
//! - The keys of a [member](Records::member_key) are deleted with it, and are not restored from a backup.
//! - The [`ClusterIdentity`] is not restored either, so that each restored cluster gets a new one.
//! - [`Records::USERS`] changes with every change of users. A *guarded* write names the version of it under which its
//!   rights were checked, and is refused if there is a later one. So a server that lags cannot allow a revoked write.

use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError, RwLock};

use bytes::Bytes;
use raftmap_raft::{LogIndex, NodeId};

use crate::engine::Snapshot;
use crate::error::StateError;
use crate::format::{decode_record, table};
use crate::model::request::{Condition, Expected, Operation, PutEntry, Txn};

const MEMBER_PREFIX: &[u8] = b"member/";
const IDENTITY_KEY: &[u8] = b"cluster";

/// The value of a record, and the log entry that set it.
pub(crate) type Record = (LogIndex, Bytes);

/// All records at one log index.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Records(pub(crate) BTreeMap<Bytes, Record>);

impl Records {
    /// The key that guards writes.
    pub const USERS: &[u8] = b"users";
    /// The field of a learner that does not become a voter by itself.
    pub const WAITS_FOR_PROMOTION: &str = "waits";
    /// The field with the client address that a member has published.
    pub const CLIENT_ADDRESS: &str = "address";

    /// The key of a fact about a member.
    pub fn member_key(id: NodeId, field: &str) -> Bytes {
        [MEMBER_PREFIX, &id.0.to_be_bytes(), field.as_bytes()].concat().into()
    }

    /// The member and the field, from [`Self::member_key`].
    pub(crate) fn member_of(key: &[u8]) -> Option<(NodeId, &[u8])> {
        let (id, field) = key.strip_prefix(MEMBER_PREFIX)?.split_first_chunk()?;
        Some((NodeId(u64::from_be_bytes(*id)), field))
    }

    /// Whether a new cluster that is made from this one's state gets the record.
    pub(crate) fn is_inherited(key: &[u8]) -> bool {
        key != IDENTITY_KEY && Self::member_of(key).is_none()
    }

    /// The identity of the cluster. It has none below level 18.
    pub fn cluster_identity(&self) -> Option<ClusterIdentity> {
        ClusterIdentity::decode(self.get(IDENTITY_KEY)?)
    }

    pub(crate) fn load(snapshot: &impl Snapshot) -> Result<Self, StateError> {
        let (start, end) = table::RECORDS_SPAN;
        let mut records = BTreeMap::new();
        for row in snapshot.range(&start, &end) {
            let (key, row) = row?;
            // Copies, since they stay in memory and must not keep the engine's blocks there.
            records.insert(Bytes::copy_from_slice(&key[1..]), decode_record(Bytes::copy_from_slice(&row))?);
        }
        Ok(Self(records))
    }

    /// The value of a record.
    pub fn get(&self, key: &[u8]) -> Option<&Bytes> {
        self.0.get(key).map(|(_, value)| value)
    }

    /// The log entry that set a record; 0 if it does not exist.
    pub fn version(&self, key: &[u8]) -> LogIndex {
        self.0.get(key).map_or(LogIndex(0), |(index, _)| *index)
    }

    /// The records whose keys start with `prefix`, in order: the rest of each key, and the value.
    pub fn below<'a>(&'a self, prefix: &'a [u8]) -> impl Iterator<Item = (&'a [u8], &'a Bytes)> {
        let from = self.0.range(Bytes::copy_from_slice(prefix)..);
        from.map_while(move |(key, (_, value))| Some((key.strip_prefix(prefix)?, value)))
    }

    /// The servers that have this field, with its value.
    pub fn of_members<'a>(&'a self, field: &'a str) -> impl Iterator<Item = (NodeId, &'a Bytes)> {
        let all = self.0.range(Bytes::from_static(MEMBER_PREFIX)..);
        let all = all.map_while(|(key, (_, value))| Some((Self::member_of(key)?, value)));
        all.filter(move |((_, found), _)| *found == field.as_bytes()).map(|((id, _), value)| (id, value))
    }

    /// Whether the conditions of a [`RecordsChange`] hold.
    pub(crate) fn meet(&self, conditions: &[Condition]) -> bool {
        conditions.iter().all(|Condition { key, expected }| match expected {
            Expected::Exists(exists) => self.0.contains_key(key) == *exists,
            Expected::Revision(index) => self.version(key) == *index,
            Expected::Value(_) | Expected::ExpiresAt(_) => false,
        })
    }
}

/// An atomic change of records. It is written as a transaction in [`MapName::records`](crate::MapName::records). Its
/// result is [`Answer::Done`](crate::Answer::Done), or [`Refusal::ConditionsFail`](crate::Refusal::ConditionsFail).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecordsChange(pub Txn);

impl RecordsChange {
    /// Requires that a record is still as in `records`.
    pub fn if_unchanged(&mut self, records: &Records, key: impl Into<Bytes>) {
        let key = key.into();
        let expected = match records.version(&key) {
            LogIndex(0) => Expected::Exists(false),
            index => Expected::Revision(index),
        };
        self.0.conditions.push(Condition { key, expected });
    }

    /// Sets a record.
    pub fn set(&mut self, key: impl Into<Bytes>, value: impl Into<Bytes>) {
        self.0.then.push(Operation::Put(PutEntry { key: key.into(), value: value.into(), ttl_ms: None }));
    }

    /// Deletes a record.
    pub fn delete(&mut self, key: impl Into<Bytes>) {
        self.0.then.push(Operation::Delete(key.into()));
    }

    /// Whether it sets and deletes nothing.
    pub fn is_empty(&self) -> bool {
        self.0.then.is_empty()
    }
}

/// What distinguishes a cluster from all others, even from those with the same name, addresses and data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterIdentity {
    /// A random number.
    pub id: u128,
    /// The name that `raftmap status` shows.
    pub name: String,
}

impl ClusterIdentity {
    /// The change that gives a cluster this identity, unless it has one.
    pub fn assignment(&self) -> RecordsChange {
        let mut change = RecordsChange::default();
        change.if_unchanged(&Records::default(), IDENTITY_KEY);
        change.set(IDENTITY_KEY, [&self.id.to_le_bytes(), self.name.as_bytes()].concat());
        change
    }

    /// The identity in a row of a snapshot, if this is its row.
    pub fn of_row(key: &[u8], value: &[u8]) -> Option<Self> {
        if key.get(1..) != Some(IDENTITY_KEY) || key != table::record_key(IDENTITY_KEY) {
            return None;
        }
        Self::decode(&decode_record(Bytes::copy_from_slice(value)).ok()?.1)
    }

    fn decode(record: &[u8]) -> Option<Self> {
        let (id, name) = record.split_first_chunk()?;
        Some(Self { id: u128::from_le_bytes(*id), name: String::from_utf8_lossy(name).into_owned() })
    }
}

/// The latest records, for readers on any thread.
#[derive(Debug, Default)]
pub(crate) struct PublishedRecords(RwLock<Arc<Records>>);

impl PublishedRecords {
    pub(crate) fn get(&self) -> Arc<Records> {
        Arc::clone(&self.0.read().unwrap_or_else(PoisonError::into_inner))
    }

    pub(crate) fn set(&self, records: &Arc<Records>) {
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = Arc::clone(records);
    }
}
