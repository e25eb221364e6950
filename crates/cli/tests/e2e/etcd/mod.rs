//! The etcd port of real servers. What needs no process is in `crates/etcd/tests`.

mod bench;
mod client;
mod failover;
mod full_disks;
mod quiet;
mod rights;
mod sizes;
mod upgrades;

const ARGUMENTS: [&str; 2] = ["--etcd-listen", "127.0.0.1:0"];
