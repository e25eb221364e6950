//! Nodes in this process. No test starts another process, which would inherit their sockets.
#![expect(clippy::unwrap_used, reason = "a test")]

#[path = "../../../raftmap/examples/todo/app.rs"]
#[expect(dead_code, reason = "only the job is tested here")]
mod app;
mod client;
mod guest;
#[path = "../../../raftmap/examples/todo/job.rs"]
#[expect(dead_code, reason = "the manual runs the rest")]
mod job;
mod loops;
mod nodes;
mod open;
mod refusals;
mod start;
mod transactions;
mod tuple_keys;
mod turns;
mod txn_ranges;
mod typed;
mod typed_ranges;
mod updates;
mod wait;
