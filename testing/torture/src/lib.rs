//! Tests real servers with fault injection. Servers are killed, paused, isolated and slowed down, lose power, and get a
//! wrong time. Meanwhile, client processes read, write, watch, share a lock, and use a counter and queues with Redis
//! commands. [`raftmap_lincheck`] checks their history. Further clients run transactions over several keys, whose history
//! Porcupine can check, too. Optionally, etcd's Go client uses the etcd port.
//!
//! [`torture`] runs rounds of faults. [`soak`] runs a constant load for a long time, and measures the servers'
//! resources. [`neighbors`] runs clients that misbehave. [`hosts`] gives each server a host of its own, on a
//! network that misbehaves. Other tests use [`Shim`], too.

#![allow(missing_docs, reason = "internal crate: most names need no comment")]

mod client;
mod counters;
mod error;
mod etcd_clients;
pub mod hosts;
mod inspect;
mod links;
mod members;
mod namespaces;
pub mod neighbors;
mod nemesis;
mod processes;
mod queues;
mod redis_counters;
mod redis_session;
mod rig;
mod shim;
mod soak;
mod stale_reads;
mod supported;
mod torture;
mod transactions;
mod twins;
mod unequal;
mod volumes;
mod watcher;

pub use client::{ClientArguments, run as run_client};
pub use error::Failure;
pub use etcd_clients::build_etcd_program;
pub use nemesis::Class;
pub use shim::{Shim, SystemFault};
pub use soak::{SoakReport, SoakSettings, Usage, soak};
pub use supported::SupportedFaults;
pub use torture::{Report, Settings, torture};
pub use transactions::{TransactionsReport, build_porcupine};
