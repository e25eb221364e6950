//! The one way to write to a map.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use foldhash::fast::RandomState;
use indexmap::IndexMap;
use raftmap_node::api::{Code, Failure, FailureOutcome};
use raftmap_node::node::Change;
use raftmap_raft::LogIndex;
use raftmap_redis_data::draft::KeyState;
use raftmap_state::{Answer, Condition, Delete, Expected, Operation, Put, Txn, WriteRequest};

use super::{Map, MapError};
use crate::host::CommitName;

pub(crate) enum CommitOutcome {
    /// With its revision.
    Written(LogIndex, Answer),
    /// A draft has changed nothing, and what it has read is current.
    NothingToWrite,
    /// Nothing was applied: a condition did not hold, or an addition found no number or would overflow.
    Conflict,
}

/// Plain puts become one put, which unlike a transaction neither reads nor returns the previous values.
pub(crate) fn change_of(txn: Txn) -> Change {
    if !txn.conditions.is_empty() || !txn.then.iter().all(|it| matches!(it, Operation::Put(_))) {
        return Change::WithResults(txn);
    }
    // If a key occurs several times, the last value applies.
    let mut entries = IndexMap::with_capacity_and_hasher(txn.then.len(), RandomState::default());
    for operation in txn.then {
        if let Operation::Put(entry) = operation {
            entries.insert(entry.key.clone(), entry);
        }
    }
    Change::Request(WriteRequest::Put(Put {
        entries: entries.into_values().collect(),
        return_previous: false,
    }))
}

/// Deletes keys without returning their values, which could be too large for a response.
pub(crate) fn deletion_of<'a>(keys: impl IntoIterator<Item = &'a Bytes>) -> Change {
    let keys = BTreeSet::from_iter(keys).into_iter().cloned().collect();
    Change::Request(WriteRequest::Delete(Delete { keys, return_previous: false }))
}

impl Map {
    /// Applies a change at most once. By its `name`, later transactions can depend on it before it is committed.
    pub(crate) async fn commit(
        &self,
        change: Change,
        name: Option<&CommitName>,
    ) -> Result<CommitOutcome, MapError> {
        match self.send(change, name).await {
            Ok((_, Answer::Txn(txn))) if !txn.succeeded => Ok(CommitOutcome::Conflict),
            Ok((revision, answer)) => Ok(CommitOutcome::Written(revision, answer)),
            Err(Failure { code: Code::NotANumber | Code::OutOfRange, .. }) => Ok(CommitOutcome::Conflict),
            Err(failure) => Err(MapError::of_write(failure)),
        }
    }

    async fn send(&self, change: Change, name: Option<&CommitName>) -> Result<(LogIndex, Answer), Failure> {
        let answer = self.node.commit_change(&self.name, change, name, self.timeout).await?;
        let revision = match &answer {
            Answer::Put(put) => put.revision,
            Answer::Delete(delete) => delete.revision,
            Answer::Txn(txn) => txn.revision,
            Answer::MapDropped(dropped) => dropped.revision,
            other => unreachable!("a change is answered by {other:?}"),
        };
        self.last_write.fetch_max(revision.0, Ordering::Relaxed);
        Ok((revision, answer))
    }

    /// In place of a commit without changes: checks that keys still have these states.
    pub(crate) async fn verify(&self, states: Vec<(Bytes, KeyState)>) -> Result<CommitOutcome, MapError> {
        let keys = || states.iter().map(|(key, _)| key.clone()).collect();
        let are_unchanged = states.is_empty() || self.read_states(keys()).await?.of_keys == states;
        Ok(if are_unchanged { CommitOutcome::NothingToWrite } else { CommitOutcome::Conflict })
    }

    /// Commits an empty transaction, because an overdue key expires only when the next log entry is applied. The
    /// leader's clock decides, so that a lock is not taken from its owner too early.
    pub(crate) async fn advance_time(&self, overdue: Bytes) -> Result<(), MapError> {
        let conditions = vec![Condition { key: overdue, expected: Expected::Exists(false) }];
        let request = WriteRequest::Txn(Txn { conditions, ..Txn::default() });
        // The transaction changes no key, so it fails as a read does: even an unknown outcome counts as not applied.
        Ok(self.send(Change::Request(request), None).await.map(drop)?)
    }

    /// Removes all keys at once.
    pub(crate) async fn clear(&self) -> Result<(), MapError> {
        loop {
            match self.send(Change::Request(WriteRequest::DropMap), None).await {
                Err(failure) if failure.was_held() && failure.outcome == FailureOutcome::NotApplied => {}
                cleared => return cleared.map(drop).map_err(MapError::of_write),
            }
        }
    }
}
