//! The names of `src/host.rs`, as the simulation defines them.

pub(crate) use raftmap_test_clock::shuffled::spawn;

pub(crate) use super::links::{LinkReader, LinkWriter};
pub(crate) use super::memory::{HeldMemory, is_exhausted, limit_bytes, scaled};
pub(crate) use super::node::{Backend, CommitName, HeldTurn, KeyChanges, Node, StateView};
pub(crate) use super::port::Server;
pub(crate) use super::threads::{Handle, spawn_blocking, spawn_thread};
pub(crate) use super::time::{now, sleep, timeout};

/// Lets the rest of the crate compile.
pub(crate) fn bridge<T, U>(_: T) -> U {
    unreachable!("the simulation has no connections, no mesh and no commands about the server")
}
