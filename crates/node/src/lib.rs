//! A server of raftmap: what `raftmap serve` runs, and what a program embeds.
//!
//! This crate is internal. Its public items serve the ports for Redis and etcd and the command line, and can change with
//! any release. The crate `raftmap` lists those that are stable. `ARCHITECTURE.md` describes the modules.

pub mod access;
pub mod api;
pub mod backup;
mod data_dir;
mod free_ports;
pub mod front;
mod listen;
pub mod memory;
pub mod node;
pub mod observe;
mod out_file;
pub mod peers;
mod random;
mod reach;
mod repair_wait;
mod repeats;
mod runtime;
pub mod startup;
pub mod survey;
pub mod testing;
pub mod text;

pub use access::{renewed, tls, users};
pub use api::{Backend, ReadAndWrite};
pub use backup::stopped;
pub use free_ports::free_loopback_addresses;
pub use node::{Node, NodeConfig, NodeOptions};
pub use raftmap_replica::RecentMin;
pub use startup::{OpenFailure, Opening};

/// The version of raftmap.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");
