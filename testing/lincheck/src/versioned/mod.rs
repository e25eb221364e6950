//! Checks histories of the versioned map, which etcd's clients use.
//!
//! A history includes the complete list of changes, as a watch reports it. That list is the order that the cluster
//! claims, so the checker does not search for one. It verifies that:
//!
//! - revisions have no gaps, and each event has the right version, create revision and previous value;
//! - each response is the one that the state at its revision gives, and each acknowledged write has exactly the events
//!   of its revision;
//! - each other revision is the effect of its own call of unknown outcome, or of the end of a lease;
//! - revisions agree with real time;
//! - no lease ends early, and a revoked lease has no keys;
//! - each watcher received exactly its part of the list, in order, and no progress notification overtook an event;
//! - each lock holder had the oldest key of the lock. It keeps that rank until its key is deleted, so holders do not
//!   overlap.
//!
//! For a fixed set of keys, the time is linear in the length of the history, except that each revision without an
//! acknowledged write is compared with each call of unknown outcome.
//!
//! # File format
//!
//! JSON lines, one [`Entry`] each, in any order. Times are in microseconds of one monotonic clock. The keys of the
//! history do not exist at its start, and no other keys change during it.
//!
//! ```
//! # use raftmap_lincheck::versioned::{Clocks, check, read_history};
//! let lines = r#"
//! {"call": {"client": 0, "start": 10, "end": 25, "request": {"kv": {"put": {"key": "a", "value": "1"}}}, "outcome": {"unknown": "timeout"}}}
//! {"call": {"client": 1, "start": 30, "end": 35, "request": {"kv": {"delete": {"keys": {"key": "a"}}}}, "outcome": {"done": {"kv": {"revision": 3, "response": {"delete": {"deleted": 1, "previous": []}}}}}}}
//! {"changes": {"start": 1, "events": [{"kv": {"key": "a", "value": "1", "create": 2, "modified": 2, "version": 1}}, {"deleted": true, "kv": {"key": "a", "modified": 3}, "previous": {"key": "a", "value": "1", "create": 2, "modified": 2, "version": 1}}]}}
//! "#;
//! let history = read_history(lines.trim().as_bytes())?;
//! assert_eq!(check(&history, Clocks::Correct)?.revisions, 2);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod calls;
mod causes;
mod execute;
mod history;
mod leases;
mod observers;
mod store;
mod timeline;
mod verdict;

use self::leases::Leases;
use self::store::Store;
use self::timeline::Timeline;

pub use self::history::{
    Batch, Call, Changes, Compare, Entry, Event, KeyValue, Keys, Lock, Operand, Operation, Outcome, Range,
    Relation, Reply, Request, Response, Watch, read_history,
};
pub use self::leases::Clocks;
pub use self::verdict::{Summary, Violation};

/// Checks a history.
///
/// # Errors
/// Returns the first violation that it finds.
pub fn check(history: &[Entry], clocks: Clocks) -> Result<Summary, Violation> {
    let lists: Vec<&Changes> = history.iter().filter_map(Entry::changes).collect();
    let [changes] = lists[..] else { return Err(Violation::Incomplete) };
    let store = Store::replay(changes)?;
    let calls: Vec<&Call> = history.iter().filter_map(Entry::call).collect();
    let (timeline, leases) = (Timeline::new(&calls), Leases::new(&calls, clocks));
    let mut summary = Summary { revisions: store.end().abs_diff(changes.start), ..Summary::default() };
    let mut checker = calls::Checker::new(&store, &timeline, &leases);
    for (line, entry) in (1..).zip(history) {
        let checked = match entry {
            Entry::Call(call) => checker.check(call, &mut summary),
            Entry::Watch(watch) => {
                observers::check_watch(&store, watch).map(|count| summary.watched += count)
            }
            Entry::Lock(lock) => observers::check_lock(&store, lock).map(|()| summary.locks += 1),
            Entry::Failure(reason) => Err(reason.clone()),
            Entry::Changes(_) => Ok(()),
        };
        checked.map_err(|reason| Violation::Entry { line, reason })?;
    }
    let (ended, others): (Vec<i64>, Vec<i64>) =
        checker.unclaimed().partition(|revision| leases.explain(&store, &timeline, *revision));
    causes::assign(&store, &timeline, &calls, &others)?;
    Ok(Summary { ended_leases: ended.len() as u64, unknown_applied: others.len() as u64, ..summary })
}
