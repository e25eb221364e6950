//! A replicated map: the server that the `raftmap` program runs, and the library that embeds it.
//!
//! What the manual shows is stable. Hidden items serve the other crates of raftmap: see `docs/compatibility.md`.

pub mod access;
pub mod api;
pub mod backup;
mod data_dir;
pub mod front;
mod listen;
pub mod local_cluster;
#[doc(hidden)]
pub mod memory;
pub mod node;
pub mod observe;
mod out_file;
#[doc(hidden)]
pub mod peers;
mod random;
mod reach;
mod repair_wait;
mod repeats;
mod runtime;
#[doc(hidden)]
pub mod startup;
#[doc(hidden)]
pub mod survey;
pub mod testing;
#[doc(hidden)]
pub mod text;

#[doc(hidden)]
pub use access::renewed;
pub use access::{tls, users};
pub use api::ReadAndWrite;
pub use backup::stopped;
pub use node::{Node, NodeConfig, NodeOptions};
/// The client API, which [`Node::client`] offers too.
pub use raftmap_client as client;
pub use raftmap_client::{Map, MapError};
#[doc(hidden)]
pub use raftmap_replica::RecentMin;
/// The types of requests and responses.
pub use raftmap_state as state;
#[doc(inline)]
pub use startup::{OpenFailure, Opening};

/// The version of raftmap.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");
