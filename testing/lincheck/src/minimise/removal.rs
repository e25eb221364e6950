//! Decides which writes can be removed from a part of a history.

use crate::history::{Key, Outcome, Record, Request, Response, Step, Value};

use super::project::{Part, key_of};

/// A possible effect of an operation on a key.
enum Effect<'a> {
    Put(&'a Key, &'a Value),
    Delete(&'a Key),
}

/// What the response to an operation depends on at a key.
enum Observation<'a> {
    /// The response contains the record of the key.
    Record(Option<&'a Record>),
    /// The response depends on the key in another way, as by a condition.
    Other,
}

/// Whether no response in `rest` depends on this write, so that removing it cannot create a contradiction that the
/// history did not have.
///
/// A write is kept if a response contains its record, even if it should have been overwritten by then: a stale read is
/// explained by the write that it returned and the one that it missed.
pub(super) fn may_remove(write: &Part, rest: &[Part]) -> bool {
    effects(write).into_iter().all(|effect| {
        let key = match effect {
            Effect::Put(key, _) | Effect::Delete(key) => key,
        };
        rest.iter().all(|other| {
            observations(other, key).into_iter().all(|observation| match (&observation, &effect) {
                (Observation::Record(Some(record)), Effect::Put(_, value)) => {
                    let same_revision = revision(write).is_none_or(|revision| revision == record.revision);
                    !(same_revision && record.value == **value)
                }
                (Observation::Record(Some(_)), Effect::Delete(_))
                | (Observation::Record(None), Effect::Put(..)) => true,
                (Observation::Record(None), Effect::Delete(_)) | (Observation::Other, _) => {
                    precedes(other, write) || is_overwritten(write, key, other, rest)
                }
            })
        })
    })
}

/// Whether another write to the key certainly comes between `write` and `reader`.
fn is_overwritten(write: &Part, key: &Key, reader: &Part, rest: &[Part]) -> bool {
    rest.iter().any(|between| {
        revision(between).is_some()
            && precedes(write, between)
            && precedes(between, reader)
            && effects(between).iter().any(|effect| match effect {
                Effect::Put(at, _) | Effect::Delete(at) => *at == key,
            })
    })
}

fn revision(part: &Part) -> Option<u64> {
    match &part.operation.outcome {
        Outcome::Done(response) => Some(response.revision()),
        Outcome::Unknown | Outcome::NotApplied => None,
    }
}

/// Whether `one` certainly precedes `other`, by the clocks or by revision.
fn precedes(one: &Part, other: &Part) -> bool {
    let Some(first) = revision(one) else { return false };
    let by_time = one.operation.end.is_some_and(|end| end < other.operation.call);
    let by_revision =
        revision(other).is_some_and(|second| (first, one.is_read()) < (second, other.is_read()));
    by_time || by_revision
}

/// The steps of a branch, and their results if there is a response.
type Branch<'a> = (&'a [Step], Option<&'a [Option<Record>]>);

/// The branches of a transaction that can have run.
fn branches(part: &Part) -> Vec<Branch<'_>> {
    let Request::Txn { then, otherwise, .. } = &part.operation.request else { return Vec::new() };
    match &part.operation.outcome {
        Outcome::Done(Response::Txn { succeeded, results, .. }) => {
            vec![(if *succeeded { then } else { otherwise }, Some(results))]
        }
        _ => vec![(then, None), (otherwise, None)],
    }
}

fn effects(part: &Part) -> Vec<Effect<'_>> {
    match &part.operation.request {
        Request::Get { .. } | Request::Scan { .. } | Request::DropMap { .. } => Vec::new(),
        Request::Put { entries } => entries.iter().map(|(key, value)| Effect::Put(key, value)).collect(),
        Request::Delete { keys } => keys.iter().map(Effect::Delete).collect(),
        Request::Txn { .. } => {
            branches(part).into_iter().flat_map(|(steps, _)| steps).filter_map(effect).collect()
        }
    }
}

fn effect(step: &Step) -> Option<Effect<'_>> {
    match step {
        Step::Put(key, value) => Some(Effect::Put(key, value)),
        Step::Delete(key) => Some(Effect::Delete(key)),
        Step::Get(_) => None,
    }
}

fn observations<'a>(part: &'a Part, key: &Key) -> Vec<Observation<'a>> {
    match (&part.operation.request, &part.operation.outcome) {
        (Request::Get { keys }, Outcome::Done(Response::Got { records, .. })) => {
            let found = keys.iter().zip(records).filter(|(at, _)| *at == key);
            found.map(|(_, record)| Observation::Record(record.as_ref())).collect()
        }
        (Request::Delete { keys }, Outcome::Done(_)) => {
            keys.iter().filter(|at| *at == key).map(|_| Observation::Other).collect()
        }
        (Request::Txn { conditions, .. }, _) => {
            let conditions = conditions.iter().filter(|condition| condition.key == *key);
            let results = branches(part)
                .into_iter()
                .flat_map(|(steps, results)| steps.iter().zip(results.unwrap_or(&[])))
                .filter(|(step, _)| key_of(step) == key);
            let records = results.map(|(_, result)| Observation::Record(result.as_ref()));
            conditions.map(|_| Observation::Other).chain(records).collect()
        }
        (Request::Scan { start, end, .. }, Outcome::Done(Response::Scanned { records, .. })) => {
            let inside = key >= start && (end.is_empty() || key < end);
            let found = records.iter().find(|(at, _)| at == key);
            let observation =
                found.map_or(Observation::Other, |(_, record)| Observation::Record(Some(record)));
            inside.then_some(observation).into_iter().collect()
        }
        _ => Vec::new(),
    }
}
