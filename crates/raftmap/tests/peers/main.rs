//! Connections between servers, with real sockets and certificates.

#![allow(clippy::unwrap_used, reason = "a test that cannot continue fails")]
#![expect(deprecated, reason = "the released interface is the only public way to connections without a node")]

mod direct;
mod exchange;
mod located;
mod logs;
mod pressure;
mod proxy;
mod raw;
mod refusals;
mod servers;
mod snapshot_refusals;
mod snapshots;
mod states;
mod tap;
mod versions;
