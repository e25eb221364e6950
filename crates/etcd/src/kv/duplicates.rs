//! Refuses transactions that may put a key twice, or put and delete it, as etcd does.

use std::collections::BTreeMap;
use std::ops::Bound;

use raftmap_state::versioned::Keys;

use super::operation::{Operation, Txn};
use crate::error::{self, Error};

/// What an operation may change.
#[derive(Default)]
struct Changes<'a> {
    puts: Vec<&'a [u8]>,
    deletes: Vec<&'a Keys>,
}

/// How many pairs of a put and a delete of its key are examined. Only nested transactions can have more than one.
const PAIRS_MAX: usize = 100_000;

pub(super) fn check(operation: &Operation) -> Result<(), Error> {
    let Operation::Txn(txn) = operation else { return Ok(()) };
    of_txn(txn, &mut 0).map(drop)
}

/// Only one branch runs, so the branches may change the same keys.
fn of_txn<'a>(txn: &'a Txn, pairs: &mut usize) -> Result<Changes<'a>, Error> {
    let (mut changes, otherwise) = (of_branch(&txn.then, pairs)?, of_branch(&txn.otherwise, pairs)?);
    changes.puts.extend(otherwise.puts);
    changes.deletes.extend(otherwise.deletes);
    Ok(changes)
}

fn of_branch<'a>(operations: &'a [Operation], pairs: &mut usize) -> Result<Changes<'a>, Error> {
    // Both with the index of their operation.
    let (mut puts, mut deletes) = (BTreeMap::new(), Vec::new());
    for (index, operation) in operations.iter().enumerate() {
        let changes = match operation {
            Operation::Range(_) => continue,
            Operation::Put { put, .. } => Changes { puts: vec![&put.key], ..Changes::default() },
            Operation::Delete { keys, .. } => Changes { deletes: vec![keys], ..Changes::default() },
            Operation::Txn(nested) => of_txn(nested, pairs)?,
        };
        if changes.puts.into_iter().any(|key| puts.insert(key, index).is_some_and(|other| other != index)) {
            return Err(error::DUPLICATE_KEY);
        }
        deletes.extend(changes.deletes.into_iter().map(|keys| (keys, index)));
    }
    for (keys, index) in &deletes {
        let bounds = match keys {
            Keys::One(key) => (Bound::Included(&key[..]), Bound::Included(&key[..])),
            Keys::Range(range) if range.start < range.end => {
                (Bound::Included(&range.start[..]), Bound::Excluded(&range.end[..]))
            }
            // etcd lets a transaction delete all keys from some key on, and put some of them.
            Keys::Range(_) => continue,
        };
        // It also lets a nested transaction delete what an earlier one has put.
        let is_nested = |index: &usize| matches!(operations[*index], Operation::Txn(_));
        let is_allowed = |put: &usize| put <= index && is_nested(put) && is_nested(index);
        if !puts.range::<[u8], _>(bounds).inspect(|_| *pairs += 1).all(|(_, put)| is_allowed(put)) {
            return Err(error::DUPLICATE_KEY);
        }
        if *pairs > PAIRS_MAX {
            return Err(error::TOO_MANY_OPERATIONS);
        }
    }
    Ok(Changes {
        puts: puts.into_keys().collect(),
        deletes: deletes.into_iter().map(|(keys, _)| keys).collect(),
    })
}
