//! All that the path of a write uses around it: the node and its server, memory, links, the clock, tasks and threads.
//!
//! Unit tests compile `run/simulation/host.rs` in place of this file. So the simulation runs the code that ships, and a
//! server pays nothing for that.

/// Marks where a value passes between code that is simulated and code that is not.
pub(crate) use std::convert::identity as bridge;
use std::time::Instant;

pub(crate) use raftmap_node::Backend;
pub(crate) use raftmap_node::front::HeldMemory;
pub(crate) use raftmap_node::memory::{is_exhausted, limit_bytes, scaled};
pub(crate) use raftmap_node::node::{CommitName, HeldTurn, KeyChanges, Node, StateView};
pub(crate) use raftmap_node::peers::{LinkReader, LinkWriter};
pub(crate) use raftmap_redis_lua::spawn as spawn_thread;
pub(crate) use tokio::runtime::Handle;
pub(crate) use tokio::task::{spawn, spawn_blocking};
pub(crate) use tokio::time::{sleep, timeout};

pub(crate) use crate::server::Server;

pub(crate) fn now() -> Instant {
    Instant::now()
}
