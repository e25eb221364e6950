//! The history of all requests, in the form that [`raftmap_lincheck`] checks.

use raftmap_lincheck::{self as history, Response, Step};
use raftmap_state::{Answer, Condition, Expected, Operation as MapOperation, Record, TxnAnswer};

pub(super) fn recorded_condition(condition: &Condition) -> history::Condition {
    let expected = match &condition.expected {
        Expected::Exists(exists) => history::Expected::Exists(*exists),
        Expected::Revision(revision) => history::Expected::Revision(revision.0),
        Expected::Value(value) => history::Expected::Value(value.clone()),
        Expected::ExpiresAt(_) => unreachable!("no recorded request asks for it"),
    };
    history::Condition { key: condition.key.clone(), expected }
}

pub(super) fn recorded_step(operation: &MapOperation) -> Step {
    match operation {
        MapOperation::Put(entry) => Step::Put(entry.key.clone(), entry.value.clone()),
        MapOperation::Delete(key) => Step::Delete(key.clone()),
        MapOperation::Get(key) => Step::Get(key.clone()),
        other => unreachable!("no recorded request has {other:?}"),
    }
}

pub(crate) fn recorded_record(record: &Record) -> history::Record {
    history::Record { value: record.value.clone(), revision: record.revision.0 }
}

pub(super) fn response_of(response: &Answer) -> Response {
    match response {
        Answer::Put(put) => Response::Put { revision: put.revision.0 },
        Answer::MapDropped(dropped) => Response::Put { revision: dropped.revision.0 },
        Answer::Delete(delete) => Response::Deleted { revision: delete.revision.0, existed: delete.deleted },
        Answer::Txn(txn) => Response::Txn {
            revision: txn.revision.0,
            succeeded: txn.succeeded,
            results: txn.results.iter().map(|result| result.record().map(recorded_record)).collect(),
        },
        Answer::Done | Answer::SessionOpened(_) | Answer::Versioned(_) => {
            unreachable!("no recorded request has this result")
        }
    }
}

/// The response to a transaction over several maps, in which a get precedes each recorded step.
pub(super) fn response_over_maps(txn: &TxnAnswer) -> Response {
    let results = txn.results.iter().step_by(2).map(|result| result.record().map(recorded_record)).collect();
    Response::Txn { revision: txn.revision.0, succeeded: txn.succeeded, results }
}
