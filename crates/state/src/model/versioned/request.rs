//! Requests that change the versioned map.

use std::cmp::Ordering;

use bytes::Bytes;

use super::version::KeyValue;
use crate::model::key_range::KeyRange;

/// The maximum number of transactions within each other.
pub const NESTING_MAX: usize = 32;

/// The size of each item of a request besides its keys and values. The encoding is never larger.
const ITEM_BYTES: usize = 64;

/// A change of the versioned map. Needs [`crate::LEVEL_OF_VERSIONS`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Write {
    /// The change.
    pub request: Request,
    /// How long history is kept from now on, in seconds; 0: until [`Request::Compact`]. This is a setting of the
    /// server that received the request.
    pub history_seconds: u64,
}

/// What a [`Write`] does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// Changes keys, all in one revision.
    Txn(Txn),
    /// Discards the history before this revision.
    Compact(i64),
    /// Ends the grace time of the compacted history before this revision, and removes a part of its rows. Once
    /// that time is over, `i64::MAX` also drops the changes of the compacted revision itself. Below feature level 16, it
    /// does so only if they are all the history, and adds an empty revision.
    Purge(i64),
    /// Creates a lease.
    Grant {
        /// The ID of the lease; not 0.
        lease: i64,
        /// The lease expires if it is not renewed for this long.
        ttl_seconds: u64,
    },
    /// Restarts the time to live of this lease.
    Renew(i64),
    /// Ends this lease, and deletes its keys in one revision.
    Revoke(i64),
    /// Adds keys of another store, with their revisions.
    Import(Import),
}

/// A part of a copy of another store. The first part needs a map without keys, and further parts need one that has not
/// changed since. Sending a part twice does no harm.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Import {
    /// The new revision of the map: the same in all parts, and above the revisions of all keys. Earlier revisions count
    /// as compacted.
    pub revision: i64,
    /// The number of this part; 0 begins anew. A part with a lower number than the last is a late copy, which could bring
    /// back a deleted key, and is rejected.
    pub part: u64,
    /// Leases to create or renew: ID, and time to live in seconds.
    pub leases: Vec<(i64, u64)>,
    /// The keys. Each replaces an imported one with a lower `mod_revision`. With `version` and `create_revision` 0, it
    /// only removes that one.
    pub keys: Vec<KeyValue>,
}

/// Runs `then` if all comparisons hold, else `otherwise`. Comparisons of nested transactions see the map as it was
/// before the outermost one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Txn {
    /// The comparisons.
    pub compares: Vec<Compare>,
    /// Operations for the case that all comparisons hold.
    pub then: Vec<Operation>,
    /// Operations for the case that a comparison does not hold.
    pub otherwise: Vec<Operation>,
}

/// One step of a [`Txn`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Sets a key.
    Put(Put),
    /// Deletes keys.
    Delete(Keys),
    /// Rejects the transaction unless this revision can be read. The read itself is not part of the log.
    CheckRevision(i64),
    /// A nested transaction.
    Txn(Txn),
}

/// Sets a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Put {
    /// The key.
    pub key: Bytes,
    /// The new value. `None`: the key must exist, and keeps its value.
    pub value: Option<Bytes>,
    /// The lease with which the key is deleted; 0: none. `None`: the key must exist, and keeps its lease.
    pub lease: Option<i64>,
}

/// One key, or a range of keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Keys {
    /// One key.
    One(Bytes),
    /// A range.
    Range(KeyRange),
}

/// A comparison that must hold for each of the keys that exist. If none exists, all numbers count as 0, and no
/// comparison of values holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Compare {
    /// The keys.
    pub keys: Keys,
    /// How a key's field must relate to the operand.
    pub relation: Relation,
    /// The field, and what it is compared with.
    pub operand: Operand,
}

/// See [`Compare::relation`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Relation {
    /// The field equals the operand.
    Equal,
    /// The field differs from the operand.
    NotEqual,
    /// The field is less than the operand.
    Less,
    /// The field is greater than the operand.
    Greater,
}

/// See [`Compare::operand`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operand {
    /// Compared with [`KeyValue::version`].
    Version(i64),
    /// Compared with [`KeyValue::create_revision`].
    CreateRevision(i64),
    /// Compared with [`KeyValue::mod_revision`].
    ModRevision(i64),
    /// Compared with [`KeyValue::lease`].
    Lease(i64),
    /// Compared with [`KeyValue::value`].
    Value(Bytes),
}

impl Keys {
    /// Whether `key` is one of them.
    pub fn contains(&self, key: &[u8]) -> bool {
        match self {
            Self::One(one) => one == key,
            Self::Range(range) => range.contains(key),
        }
    }

    /// The same keys as a range.
    pub fn to_range(&self) -> KeyRange {
        match self {
            Self::One(key) => KeyRange { start: key.clone(), end: [key, &[0][..]].concat().into() },
            Self::Range(range) => range.clone(),
        }
    }

    fn bytes(&self) -> usize {
        match self {
            Self::One(key) => key.len(),
            Self::Range(range) => range.start.len() + range.end.len(),
        }
    }
}

impl Compare {
    /// Whether the comparison holds for `existing`, which are those of its keys that exist.
    pub(crate) fn holds<E>(
        &self,
        existing: impl IntoIterator<Item = Result<KeyValue, E>>,
    ) -> Result<bool, E> {
        let mut any_exists = false;
        for found in existing {
            if !self.holds_for(&found?) {
                return Ok(false);
            }
            any_exists = true;
        }
        Ok(any_exists || (!matches!(self.operand, Operand::Value(_)) && self.holds_for(&KeyValue::default())))
    }

    fn holds_for(&self, found: &KeyValue) -> bool {
        let order = match &self.operand {
            Operand::Version(version) => found.version.cmp(version),
            Operand::CreateRevision(revision) => found.create_revision.cmp(revision),
            Operand::ModRevision(revision) => found.mod_revision.cmp(revision),
            Operand::Lease(lease) => found.lease.cmp(lease),
            Operand::Value(value) => found.value.cmp(value),
        };
        match self.relation {
            Relation::Equal => order == Ordering::Equal,
            Relation::NotEqual => order != Ordering::Equal,
            Relation::Less => order == Ordering::Less,
            Relation::Greater => order == Ordering::Greater,
        }
    }
}

impl Txn {
    /// A transaction with one operation and no comparisons.
    pub fn of(operation: Operation) -> Self {
        Self { then: vec![operation], ..Self::default() }
    }

    /// Decides which branches run. Appends the decisions to `branches`, as in [`super::answer::TxnOutcome::branches`], and
    /// calls `run` with each operation of these branches that is not a transaction.
    pub(crate) fn choose<'a, E>(
        &'a self,
        holds: &impl Fn(&Compare) -> Result<bool, E>,
        branches: &mut Vec<bool>,
        run: &mut impl FnMut(&'a Operation),
    ) -> Result<(), E> {
        let mut succeeded = true;
        for compare in &self.compares {
            succeeded = succeeded && holds(compare)?;
        }
        branches.push(succeeded);
        for operation in if succeeded { &self.then } else { &self.otherwise } {
            match operation {
                Operation::Txn(nested) => nested.choose(holds, branches, run)?,
                operation => run(operation),
            }
        }
        Ok(())
    }

    /// The operations of both branches.
    pub(crate) fn operations(&self) -> impl Iterator<Item = &Operation> {
        self.then.iter().chain(&self.otherwise)
    }

    /// Whether it compares or deletes a range of keys.
    pub(crate) fn has_ranges(&self) -> bool {
        self.compares.iter().any(|compare| matches!(compare.keys, Keys::Range(_)))
            || self.operations().any(|operation| match operation {
                Operation::Delete(keys) => matches!(keys, Keys::Range(_)),
                Operation::Txn(nested) => nested.has_ranges(),
                Operation::Put(_) | Operation::CheckRevision(_) => false,
            })
    }

    fn may_put(&self) -> bool {
        self.operations().any(|operation| match operation {
            Operation::Put(_) => true,
            Operation::Txn(nested) => nested.may_put(),
            Operation::Delete(_) | Operation::CheckRevision(_) => false,
        })
    }

    fn size_bytes(&self) -> usize {
        let compare = |compare: &Compare| {
            let value = if let Operand::Value(value) = &compare.operand { value.len() } else { 0 };
            ITEM_BYTES + compare.keys.bytes() + value
        };
        let operation = |operation: &Operation| match operation {
            Operation::Put(put) => put.key.len() + put.value.as_ref().map_or(0, Bytes::len),
            Operation::Delete(keys) => keys.bytes(),
            Operation::CheckRevision(_) => 0,
            Operation::Txn(nested) => nested.size_bytes(),
        };
        let operations = self.operations().map(|each| ITEM_BYTES + operation(each));
        self.compares.iter().map(compare).chain(operations).sum()
    }
}

impl Request {
    /// Whether it may make the map larger. Leases do not count: a client needs one to take a lock.
    pub fn may_grow_the_map(&self) -> bool {
        match self {
            Self::Txn(txn) => txn.may_put(),
            Self::Import(_) => true,
            Self::Compact(_) | Self::Purge(_) | Self::Grant { .. } | Self::Renew(_) | Self::Revoke(_) => {
                false
            }
        }
    }

    /// The size of its items, in bytes. The encoding is never larger.
    pub(crate) fn size_bytes(&self) -> usize {
        match self {
            Self::Txn(txn) => txn.size_bytes(),
            Self::Import(Import { leases, keys, .. }) => {
                let bytes = keys.iter().map(|found| found.key.len() + found.value.len()).sum::<usize>();
                bytes + ITEM_BYTES * (leases.len() + keys.len())
            }
            Self::Compact(_) | Self::Purge(_) | Self::Grant { .. } | Self::Renew(_) | Self::Revoke(_) => 0,
        }
    }
}
