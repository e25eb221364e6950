//! Histories of several maps. They share their revisions, so they are checked as one map whose keys name theirs.

use std::borrow::Cow;
use std::collections::BTreeSet;

use crate::history::{Key, Operation, Request, Step};

/// The key that stands for `key` of this map in a history.
pub fn key_in(map: &str, key: &[u8]) -> Key {
    [map.as_bytes(), b"/", key].concat().into()
}

/// Replaces each drop of a map by a delete of all keys that the map can ever have.
pub(crate) fn without_drops(history: &[Operation]) -> Cow<'_, [Operation]> {
    if !history.iter().any(|operation| matches!(operation.request, Request::DropMap { .. })) {
        return Cow::Borrowed(history);
    }
    let written: BTreeSet<&Key> = history.iter().flat_map(|operation| set_keys(&operation.request)).collect();
    let replace = |operation: &Operation| {
        let Request::DropMap { map } = &operation.request else { return operation.clone() };
        let prefix = key_in(map, b"");
        let keys = written.iter().filter(|key| key.starts_with(&prefix)).map(|key| (*key).clone()).collect();
        Operation { request: Request::Delete { keys }, ..operation.clone() }
    };
    history.iter().map(replace).collect()
}

fn set_keys(request: &Request) -> Vec<&Key> {
    match request {
        Request::Put { entries } => entries.iter().map(|(key, _)| key).collect(),
        Request::Txn { then, otherwise, .. } => {
            let steps = then.iter().chain(otherwise);
            steps.filter_map(|step| if let Step::Put(key, _) = step { Some(key) } else { None }).collect()
        }
        _ => Vec::new(),
    }
}
