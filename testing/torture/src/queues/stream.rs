//! A stream with a consumer group. IDs increase, and each delivered entry is pending or acknowledged.

use std::collections::{BTreeMap, BTreeSet};

use redis::cmd;

use super::steps::{BLOCK_MS, item, repeat};
use crate::redis_session::{Call, Session, transaction};

/// IDs with the numbers of their entries.
type Entries = Vec<(String, (String, u64))>;

enum Step {
    Added(u64, Call<String>),
    /// The IDs that the group has delivered, and the `XACK` for them, if there was one.
    Read(Vec<String>, Option<Call<usize>>),
}

pub(super) fn run(key: &str, mut sessions: [Session; 2]) -> Result<usize, String> {
    let create = "redis.pcall('XGROUP', 'CREATE', KEYS[1], 'group', 0, 'MKSTREAM')";
    sessions[0].read(|redis| cmd("EVAL").arg((create, 1, key)).exec(redis))?;
    let steps = repeat(&mut sessions, |session, number| {
        if session.rng.bool() {
            let add =
                session.call(|redis| cmd("XADD").arg((key, "*", "number", item(number))).query(redis))?;
            return Ok(Step::Added(number, add));
        }
        let words = ("GROUP", "group", number % 2, "COUNT", 2, "BLOCK", BLOCK_MS, "STREAMS", key, ">");
        let read: Call<Option<[(String, Entries); 1]>> =
            session.call(|redis| cmd("XREADGROUP").arg(words).query(redis))?;
        let entries = read.done().into_iter().flatten().flat_map(|[(_, entries)]| entries);
        let ids: Vec<String> = entries.map(|(id, _)| id.clone()).collect();
        let acknowledge = (!ids.is_empty() && session.rng.bool())
            .then(|| session.call(|redis| cmd("XACK").arg((key, "group", &ids)).query(redis)));
        Ok(Step::Read(ids, acknowledge.transpose()?))
    })?;
    let mut read = redis::pipe();
    read.cmd("XRANGE").arg((key, "-", "+")).cmd("XPENDING").arg((key, "group", "-", "+", 1_000_000));
    let (entries, pending): (Entries, Vec<(String, String, u64, u64)>) =
        sessions[0].read(|redis| transaction(redis, &read))?;
    let pending = pending.into_iter().map(|(id, ..)| id).collect();
    check_ids(&steps, &entries)
        .and_then(|count| check_group(&steps, &pending).map(|()| count))
        .map_err(|reason| format!("{key}: {reason}"))
}

/// Returns the number of acknowledged entries.
fn check_ids(steps: &[Step], entries: &Entries) -> Result<usize, String> {
    // The stream returns its entries in the order of their IDs.
    let places: BTreeMap<u64, _> =
        entries.iter().enumerate().map(|(place, (id, (_, number)))| (*number, (place, id))).collect();
    if places.len() < entries.len() {
        return Err("an entry was added twice".to_owned());
    }
    let mut added = BTreeMap::new();
    for step in steps {
        let Step::Added(number, add) = step else { continue };
        let Some(id) = add.done() else { continue };
        let found = places.get(number).filter(|(_, stored)| *stored == id);
        added.insert(found.ok_or_else(|| format!("the entry {id} was lost"))?.0, (id, add));
    }
    let mut began = None;
    for (id, add) in added.values() {
        if began > Some(add.ended) {
            return Err(format!("an entry that was added after {id} has a lower ID"));
        }
        began = began.max(Some(add.began));
    }
    Ok(added.len())
}

fn check_group(steps: &[Step], pending: &BTreeSet<String>) -> Result<(), String> {
    let mut delivered = BTreeSet::new();
    for step in steps {
        let Step::Read(ids, acknowledge) = step else { continue };
        for id in ids {
            if !delivered.insert(id) {
                return Err(format!("the group has delivered {id} twice"));
            }
            let count = acknowledge.as_ref().and_then(Call::done);
            let is_right = match count {
                Some(count) => *count == ids.len() && !pending.contains(id),
                None => pending.contains(id) || acknowledge.as_ref().is_some_and(Call::is_unknown),
            };
            if !is_right {
                return Err(format!("{id} is not either pending or acknowledged"));
            }
        }
    }
    Ok(())
}
