//! Connections between servers, with real sockets and certificates.

#![allow(clippy::unwrap_used, reason = "a test that cannot continue fails")]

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
