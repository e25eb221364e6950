//! The etcd port on embedded nodes, by gRPC and by JSON. `crates/cli/tests/e2e/etcd` tests failovers and the resources of
//! real servers, and `tests/clients/etcd` uses other people's clients.
#![expect(clippy::unwrap_used, reason = "a test")]

mod client;
mod cluster;
mod gateway;
mod keys;
mod lag;
mod lists;
mod locks;
mod slow_readers;
mod stalls;
#[path = "../../../node/tests/embedded/start.rs"]
mod start;
mod stops;
#[path = "../../../node/tests/embedded/wait.rs"]
mod support;
mod watches;
