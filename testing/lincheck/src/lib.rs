//! Checks whether the responses that clients of a raftmap cluster received are linearizable (Herlihy and Wing 1990): as if
//! each operation took effect on a single map at one moment between its call and its return.
//!
//! [`check`] takes a *history*, a list of [`Operation`]s, and returns a [`Verdict`]: linearizable; not linearizable, with
//! a drawing of the few operations that contradict each other; or undecided, which tests treat as a failure. The map is
//! empty at the start of a history. Histories cannot contain keys that expire. The module [`versioned`] checks
//! histories of etcd's clients, and [`transactions`] those of transactions without revisions.
//!
//! # Method
//!
//! Every response has a revision, which is an index of the log. Revisions therefore order all operations, and the checker
//! only verifies that order: it must agree with the clocks, and a map that executes the operations in that order must give
//! the same responses. If it does, the order itself is the proof, even if revisions meant something else. If it does not,
//! the history breaks the contract, since revisions are part of it.
//!
//! A write of unknown outcome can have been applied at any time after its call, or never. The history is linearizable if
//! there is a place for each of these writes that explains all responses. Only these writes need a search, which
//! stops at a limit ([`Options`]) with the verdict "undecided".
//!
//! # File format
//!
//! JSON lines, one [`Operation`] each, in any order. Keys and values are strings, or `{"base64": "..."}` if they are not
//! UTF-8. All times are from one monotonic clock, in any unit.
//!
//! ```
//! # use raftmap_lincheck::{Options, check, read_history};
//! let lines = r#"
//! {"client": 1, "call": 10, "end": 25, "request": {"put": {"entries": [["cat", "tom"]]}}, "outcome": {"done": {"put": {"revision": 4}}}}
//! {"client": 2, "call": 15, "end": 31, "request": {"get": {"keys": ["cat", "dog"]}}, "outcome": {"done": {"got": {"revision": 4, "records": [{"value": "tom", "revision": 4}, null]}}}}
//! {"client": 3, "call": 33, "request": {"delete": {"keys": ["cat"]}}, "outcome": "unknown"}
//! {"client": 1, "call": 35, "end": 41, "request": {"txn": {"conditions": [{"key": "cat", "expected": {"exists": false}}], "then": [{"put": ["cat", {"base64": "/wA="}]}, {"delete": "dog"}], "otherwise": [{"get": "cat"}]}}, "outcome": {"done": {"txn": {"revision": 6, "succeeded": true, "results": [null, null]}}}}
//! {"client": 2, "call": 50, "end": 58, "request": {"scan": {"start": "a", "end": "", "limit": 0}}, "outcome": {"done": {"scanned": {"revision": 7, "records": [["cat", {"value": {"base64": "/wA="}, "revision": 6}]]}}}}
//! {"client": 2, "call": 60, "end": 62, "request": {"put": {"entries": [["cat", ""]]}}, "outcome": "not_applied"}
//! "#;
//! let history = read_history(lines.as_bytes())?;
//! assert!(check(&history, &Options::default()).is_linearizable());
//! # Ok::<(), raftmap_lincheck::ReadError>(())
//! ```
//!
//! `expected` of a condition is `{"exists": true}`, `{"revision": 4}` or `{"value": "tom"}`. The response to a delete is
//! `{"deleted": {"revision": 8, "existed": 1}}`. The response to a transaction has a result for each step that ran: the
//! record that a get returned, or the previous record of a put or delete.
//!
//! In a history of several maps, each key begins with the name of its map and a slash, so one request can use several
//! maps. `{"drop_map": {"map": "carts"}}` removes all keys of one.

mod draw;
mod finding;
mod history;
mod json;
mod json_bytes;
mod maps;
mod minimise;
mod model;
mod program;
mod revision;
pub mod transactions;
mod verdict;
pub mod versioned;

use self::draw::{Row, time_line};
use self::finding::{Contradiction, Finding};
use self::minimise::{Budget, Smallest, minimise};
use self::program::{Problem, Program};

pub use self::history::{
    Condition, Expected, Key, Malformed, Operation, Outcome, Record, Request, Response, Step, Value, validate,
};
pub use self::json::{ReadError, read_history, write_history};
pub use self::maps::key_in;
pub use self::verdict::{Coverage, Options, Undecided, Verdict, Violation};

/// Checks whether a history is linearizable.
pub fn check(history: &[Operation], options: &Options) -> Verdict {
    let (original, history) = (history, &*maps::without_drops(history));
    let program = match Program::new(history) {
        Ok(program) => program,
        Err(Problem::Malformed(malformed)) => return Verdict::Undecided(malformed.into()),
        Err(Problem::Impossible { source, reason }) => {
            let row = Row { part: &history[source], original: &original[source], source };
            return Verdict::NotLinearizable(Violation {
                reason: format!("no map gives such a response: {reason}"),
                operations: vec![source],
                drawing: time_line(&[row]),
            });
        }
    };
    match revision::check(&program, options.steps_max) {
        Finding::Linearizable => {
            Verdict::Linearizable(Coverage { operations: program.ops.len(), left_out: program.left_out })
        }
        Finding::NotLinearizable(found) => {
            Verdict::NotLinearizable(violation([original, history], &program, found, options))
        }
        Finding::Undecided(reason) => Verdict::Undecided(Undecided::Limit(reason)),
    }
}

/// Reduces the history to a few operations that contradict each other, and draws them.
fn violation(
    [original, history]: [&[Operation]; 2],
    program: &Program,
    found: Contradiction,
    options: &Options,
) -> Violation {
    let budget = Budget::new(options.minimise_steps_max);
    let Smallest { parts, reason } = minimise(history, program, found, budget);
    let rows = parts.iter().map(|part| Row {
        part: &part.operation,
        original: &original[part.source],
        source: part.source,
    });
    let drawing = time_line(&rows.collect::<Vec<_>>());
    Violation { reason, operations: parts.iter().map(|part| part.source).collect(), drawing }
}
