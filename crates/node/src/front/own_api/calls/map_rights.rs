//! Checks the rights for requests over several maps, in each map.

use raftmap_state::{Get, MapName, MapRange, MapTxn, Operation};

use crate::api::Failure;
use crate::users::Rights;

fn in_map(map: &MapName, failure: Failure) -> Failure {
    let name = if map.is_default() { map.to_string() } else { format!("the map {map}") };
    Failure { reason: format!("in {name}, {}", failure.reason), ..failure }
}

pub(super) fn check_gets(rights: &Rights, gets: &[(MapName, Get)]) -> Result<(), Failure> {
    gets.iter().try_for_each(|(map, get)| rights.in_map(map).check_get(get).map_err(|it| in_map(map, it)))
}

pub(super) fn check_ranges(rights: &Rights, ranges: &[MapRange]) -> Result<(), Failure> {
    ranges.iter().try_for_each(|MapRange { map, range }| {
        rights.in_map(map).check_watch(std::slice::from_ref(range)).map_err(|it| in_map(map, it))
    })
}

/// Checks the right to write. Returns the keys whose state the response reveals, for [`check_gets`].
pub(super) fn check_changes(rights: &Rights, parts: &[MapTxn]) -> Result<Vec<(MapName, Get)>, Failure> {
    // A transaction that only reads adds a log entry, too.
    rights.check_any_write()?;
    let check_part = |MapTxn { map, conditions, then }: &MapTxn| {
        for change in then.iter().filter(|it| !matches!(it, Operation::Get(_))) {
            rights.in_map(map).check_change(change.key(), false).map_err(|it| in_map(map, it))?;
        }
        let reads = then.iter().filter(|it| matches!(it, Operation::Get(_) | Operation::Add(_)));
        let keys = conditions.iter().map(|it| &it.key).chain(reads.map(Operation::key));
        Ok((map.clone(), Get { keys: keys.cloned().collect() }))
    };
    parts.iter().map(check_part).collect()
}
