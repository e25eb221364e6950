//! Checks whether transactions over several keys are strictly serializable: as if each ran alone, at one moment between
//! its call and its response.
//!
//! Redis clients see no revisions, so the data itself must show the order (Kingsbury and Alvaro, "Elle", 2020). Each key
//! holds a list that is empty at first. A transaction reads lists, and appends unique numbers, its *marks*. So:
//!
//! - the longest read of a key gives the order of its appends, and all other reads must be prefixes of it;
//! - a transaction of unknown outcome was applied if a read returns one of its marks. Otherwise, it can be left out;
//! - each read comes after the last append that it returns, and before the next one;
//! - a transaction comes after all that were acknowledged before its call.
//!
//! An empty list is an absent key. A scan reads each key in the part of its range that it has passed, also the absent
//! ones, so a phantom is an append that it misses. The keys of a counted range must be created in order, so that the
//! number tells which exist. Counters get different powers of two, so that a sum tells which additions precede it.
//!
//! These rules are the edges of a graph, and a cycle disproves the history. Without one, the checker runs the
//! transactions in the order of the graph, and compares all results. It needs no search.
//!
//! # File format
//!
//! JSON lines, one [`Transaction`] each, in any order. All times are from one monotonic clock. Each key must be read
//! after its last acknowledged write. `testing/torture/porcupine` reads the same format.
//!
//! In this write skew, each of the first two transactions misses the other's append:
//!
//! ```
//! # use raftmap_lincheck::transactions::{Violation, check, read_history};
//! let lines = r#"
//! {"client": 1, "call": 10, "end": 20, "outcome": "done", "steps": [{"read": {"key": "a", "marks": []}}, {"append": {"key": "b", "mark": 1, "length": 1}}]}
//! {"client": 2, "call": 11, "end": 21, "outcome": "done", "steps": [{"read": {"key": "b", "marks": []}}, {"append": {"key": "a", "mark": 2, "length": 1}}]}
//! {"client": 3, "call": 12, "end": 22, "outcome": "unknown", "steps": [{"read": {"key": "a"}}, {"append": {"key": "a", "mark": 3}}]}
//! {"client": 1, "call": 30, "end": 40, "outcome": "done", "steps": [{"read": {"key": "a", "marks": [2, 3]}}, {"read": {"key": "b", "marks": [1]}}]}
//! "#;
//! let history = read_history(lines.trim().as_bytes())?;
//! assert!(matches!(check(&history), Err(Violation::Cycle(_))));
//! # Ok::<(), raftmap_lincheck::ReadError>(())
//! ```

mod graph;
mod history;
mod lists;
mod replay;
mod violation;

use self::graph::Graph;
use self::lists::Lists;
use self::replay::replay;

pub use self::history::{List, Mark, Outcome, Step, Transaction, read_history, write_history};
pub use self::violation::Violation;

/// Checks a history. Returns the number of transactions of unknown outcome that were applied.
///
/// # Errors
/// Returns the first violation that it finds.
pub fn check(history: &[Transaction]) -> Result<usize, Violation> {
    history::validate(history).map_err(Violation::Malformed)?;
    let lists = Lists::new(history)?;
    let order = Graph::new(history, &lists).sort()?;
    replay(history, &order)?;
    Ok(order.iter().filter(|index| history[**index].outcome == Outcome::Unknown).count())
}
