//! Restricts a history to some of its keys. The result is linearizable if the whole history is.

use std::collections::HashSet;

use crate::history::{Key, Operation, Outcome, Record, Request, Response, Step};

/// An operation, or the part of it that concerns some keys.
#[derive(Clone, Debug)]
pub(crate) struct Part {
    /// The operation's index in the history.
    pub(crate) source: usize,
    pub(crate) operation: Operation,
}

type Keys<'a> = HashSet<&'a Key>;

impl Part {
    pub(super) fn is_read(&self) -> bool {
        matches!(self.operation.request, Request::Get { .. } | Request::Scan { .. })
    }
}

/// The parts of all operations that concern the keys. `None` if a transaction of unknown outcome also depends on other
/// keys.
pub(super) fn project(history: &[Operation], keys: &Keys<'_>) -> Option<Vec<Part>> {
    let mut parts = Vec::new();
    for (source, operation) in history.iter().enumerate() {
        let projected = match &operation.outcome {
            Outcome::NotApplied => continue,
            Outcome::Unknown => {
                project_unknown(&operation.request, keys)?.map(|request| (request, Outcome::Unknown))
            }
            Outcome::Done(response) => project_done(&operation.request, response, keys),
        };
        if let Some((request, outcome)) = projected {
            let operation = Operation { request, outcome, ..*operation };
            parts.push(Part { source, operation });
        }
    }
    Some(parts)
}

/// The part of a request of unknown outcome, if it has one. The outer `None`: a transaction also depends on other keys.
fn project_unknown(request: &Request, keys: &Keys<'_>) -> Option<Option<Request>> {
    let Request::Txn { conditions, then, otherwise } = request else {
        return Some(project_put_or_delete(request, keys));
    };
    let mut inside = conditions
        .iter()
        .map(|condition| &condition.key)
        .chain(then.iter().chain(otherwise).map(key_of))
        .map(|key| keys.contains(key));
    let first = inside.next().unwrap_or(false);
    inside.all(|inside| inside == first).then(|| first.then(|| request.clone()))
}

/// The part of a put or delete.
fn project_put_or_delete(request: &Request, keys: &Keys<'_>) -> Option<Request> {
    match request {
        Request::Put { entries } => {
            let entries: Vec<_> = entries.iter().filter(|(key, _)| keys.contains(key)).cloned().collect();
            (!entries.is_empty()).then_some(Request::Put { entries })
        }
        Request::Delete { keys: removed } => {
            let removed: Vec<Key> = removed.iter().filter(|key| keys.contains(key)).cloned().collect();
            (!removed.is_empty()).then_some(Request::Delete { keys: removed })
        }
        Request::Get { .. } | Request::Txn { .. } | Request::Scan { .. } | Request::DropMap { .. } => None,
    }
}

fn project_done(request: &Request, response: &Response, keys: &Keys<'_>) -> Option<(Request, Outcome)> {
    match (request, response) {
        (Request::Get { keys: read }, Response::Got { revision, records }) => {
            let found = read.iter().zip(records).filter(|(key, _)| keys.contains(key));
            get(found.map(|(key, record)| (key.clone(), record.clone())), *revision)
        }
        (Request::Scan { start, end, limit }, Response::Scanned { revision, records }) => {
            let last = records.last().filter(|_| *limit > 0 && records.len() == *limit).map(|(key, _)| key);
            let covered = |key: &Key| {
                key >= start && (end.is_empty() || key < end) && last.is_none_or(|last| key <= last)
            };
            let mut read: Vec<&Key> = keys.iter().copied().filter(|key| covered(key)).collect();
            read.sort_unstable();
            let find = |key: &Key| {
                let place = records.binary_search_by(|(found, _)| found.cmp(key)).ok()?;
                Some(records[place].1.clone())
            };
            get(read.into_iter().map(|key| (key.clone(), find(key))), *revision)
        }
        (Request::Delete { keys: deleted }, Response::Deleted { revision, existed }) => {
            let part = project_put_or_delete(request, keys)?;
            let Request::Delete { keys: inside } = &part else { return None };
            let (all, some) = (deleted.len() as u64, inside.len() as u64);
            // For a subset of the keys, the count is known only if all keys existed, or none.
            let existed = match *existed {
                0 => Some(0),
                existed if all == some => Some(existed),
                existed if existed == all => Some(some),
                _ => None,
            };
            let done = |existed| Outcome::Done(Response::Deleted { revision: *revision, existed });
            Some((part, existed.map_or(Outcome::Unknown, done)))
        }
        (Request::Txn { .. }, Response::Txn { .. }) => txn(request, response, keys),
        _ => project_put_or_delete(request, keys).map(|part| (part, Outcome::Done(response.clone()))),
    }
}

fn get(found: impl Iterator<Item = (Key, Option<Record>)>, revision: u64) -> Option<(Request, Outcome)> {
    let (keys, records): (Vec<Key>, Vec<Option<Record>>) = found.unzip();
    let outcome = Outcome::Done(Response::Got { revision, records });
    (!keys.is_empty()).then_some((Request::Get { keys }, outcome))
}

fn txn(request: &Request, response: &Response, keys: &Keys<'_>) -> Option<(Request, Outcome)> {
    let Request::Txn { conditions, then, otherwise } = request else { return None };
    let Response::Txn { revision, succeeded, results } = response else { return None };
    let (revision, succeeded) = (*revision, *succeeded);
    let kept_conditions: Vec<_> =
        conditions.iter().filter(|condition| keys.contains(&condition.key)).cloned().collect();
    let (steps, results): (Vec<Step>, Vec<Option<Record>>) = if succeeded { then } else { otherwise }
        .iter()
        .zip(results)
        .filter(|(step, _)| keys.contains(key_of(step)))
        .map(|(step, result)| (step.clone(), result.clone()))
        .unzip();
    if kept_conditions.is_empty() && steps.is_empty() {
        return None;
    }
    // The condition that failed may be on another key. Then the rest is a transaction without conditions.
    let (conditions, then, otherwise, succeeded) =
        match (succeeded, kept_conditions.len() == conditions.len()) {
            (true, _) => (kept_conditions, steps, Vec::new(), true),
            (false, true) => (kept_conditions, Vec::new(), steps, false),
            (false, false) => (Vec::new(), steps, Vec::new(), true),
        };
    let outcome = Outcome::Done(Response::Txn { revision, succeeded, results });
    Some((Request::Txn { conditions, then, otherwise }, outcome))
}

pub(super) fn key_of(step: &Step) -> &Key {
    match step {
        Step::Put(key, _) | Step::Delete(key) | Step::Get(key) => key,
    }
}
