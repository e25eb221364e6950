//! Items move between two lists. Each is in exactly one of them at all times.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

use redis::cmd;

use super::steps::{BLOCK_MS, item, repeat};
use crate::redis_session::{Session, transaction};

pub(super) fn run(key: &str, mut sessions: [Session; 2]) -> Result<usize, String> {
    let (lists, acknowledged) = ([format!("{key}-a"), format!("{key}-b")], Mutex::new(BTreeSet::new()));
    let acknowledged = || acknowledged.lock().unwrap_or_else(PoisonError::into_inner);
    let mut read = redis::pipe();
    for list in &lists {
        read.cmd("LRANGE").arg(list).arg(0).arg(-1);
    }
    let check = |expected: BTreeSet<u64>, lists: &[Vec<u64>; 2]| {
        let mut found = BTreeSet::new();
        if let Some(item) = lists.iter().flatten().find(|item| !found.insert(**item)) {
            return Err(format!("{key}: {item} is stored twice"));
        }
        expected.difference(&found).next().map_or(Ok(()), |item| Err(format!("{key}: {item} is in no list")))
    };
    repeat(&mut sessions, |session, number| {
        let from = session.rng.usize(..2);
        let both = (&lists[from], &lists[1 - from], "LEFT", "RIGHT");
        match session.rng.u8(..8) {
            0 => {
                let expected = acknowledged().clone();
                session
                    .call(|redis| transaction(redis, &read))?
                    .done()
                    .map_or(Ok(()), |lists| check(expected, lists))?;
            }
            1 | 2 => {
                let call = session.call(|redis| cmd("LPUSH").arg(both.0).arg(item(number)).exec(redis))?;
                acknowledged().extend(call.done().map(|()| number));
            }
            3 | 4 => _ = session.call(|redis| cmd("LMOVE").arg(both).exec(redis))?,
            _ => {
                _ = session
                    .call(|redis| cmd("BLMOVE").arg(both).arg(f64::from(BLOCK_MS) / 1000.0).exec(redis))?
            }
        }
        Ok(())
    })?;
    let expected = acknowledged().clone();
    let count = expected.len();
    check(expected, &sessions[0].read(|redis| transaction(redis, &read))?).map(|()| count)
}
