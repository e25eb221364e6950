//! The etcd port, by gRPC and by JSON. `tests/clients/etcd` tests it with other people's clients.

mod bench;
mod client;
mod failover;
mod full_disks;
mod gateway;
mod keys;
mod lists;
mod locks;
mod rights;
mod sizes;
mod stalls;
mod upgrades;
mod watches;

const ARGUMENTS: [&str; 2] = ["--etcd-listen", "127.0.0.1:0"];
