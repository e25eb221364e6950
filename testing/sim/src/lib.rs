//! Simulates whole clusters in one thread: the production code ([`raftmap_replica::Replica`], the log and the state machine)
//! runs on simulated disks, networks and clocks, with injected faults, and is checked after each step.
//!
//! ```text
//!   Plan ── from the seed: cluster, environment, faults
//!     │
//!     ▼           ┌─ Server: Replica + Log<MemDisk> + StateMachine<MemoryEngine>
//!   World ────────┼─ Network: connections, cut links, latency
//!   executes one  ├─ Clients: requests, retries, history ──► lincheck
//!   event after   ├─ Watchers: copies of the map
//!   another       └─ Oracle: Raft's guarantees
//! ```
//!
//! The same seed always gives the same run: nothing here depends on a real clock, a thread or the order of a hash map.
//!
//! **Where to read.** `world.rs`: the main loop. `driver.rs`, `log_thread.rs`, `state_thread.rs`: the threads of a server.
//! `plan/`: what is drawn from the seed. `faults.rs`: how faults are injected. `oracle.rs`: what is checked.
//! `versioned/`: the model of the versioned map.

#![allow(missing_docs, reason = "internal crate: most names need no comment")]

mod bandwidth;
mod budget;
mod clients;
mod clocks;
mod connections;
mod copied_starts;
mod copy_model;
mod driver;
mod etcd_calls;
mod etcd_model;
mod events;
mod faults;
mod handicaps;
mod large_model;
mod large_writes;
mod levels;
mod locks;
mod log_thread;
mod members;
mod network;
mod oracle;
pub mod plan;
mod range_txns;
mod range_workers;
mod recoveries;
mod requests;
mod scrubs;
mod served;
mod server;
pub mod shrink;
mod snapshots;
mod starts;
mod state_thread;
mod states;
mod time;
mod times;
mod trace;
mod transfer;
mod turn_model;
mod turns;
mod twins;
mod versioned;
mod versioned_watches;
mod watcher;
mod watches;
mod wipes;
mod world;

pub use oracle::Violation;
pub use plan::{Choice, Class, Plan};
pub use time::Time;
pub use trace::Trace;
pub use world::{Outcome, run};
