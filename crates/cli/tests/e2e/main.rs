//! End-to-end tests, with real processes, sockets and disks. These guarantees have numbers:
//!
//! | | guarantee | tested in |
//! |---|---|---|
//! | 1 | if one server is killed, the others continue, and no acknowledged write is lost | `crashes` |
//! | 2 | if the leader is killed right after an acknowledgement, the write is never lost | `crashes` |
//! | 3 | without a majority, requests fail with a clear error; they succeed again when a majority is back | `crashes` |
//! | 4 | an isolated leader acknowledges no writes and serves no stale reads | `partitions` |
//! | 5 | if all servers are killed at once, no acknowledged write is lost | `crashes` |
//! | 6 | uncommitted entries are replaced correctly, and a paused leader serves no stale reads | `partitions` |
//! | 7 | a write that is retried after its response was lost is applied once | `retries` |
//! | 8 | a torn tail is truncated, a corrupted byte is found, reported and repaired, and a wiped disk is rejected | `disks` |
//! | 9 | a server with a failed disk exits, and nothing that only this server had was acknowledged | `faults` |
//! | 10 | connections from programs that are not members are rejected, and both sides log the reason | `ports` |
//!
//! The first lines of each file say what else is tested.
//!
//! Every test has its own cluster, in its own folder. Tests wait up to a minute for expected events. A failed test prints
//! the last log lines of its servers.
//!
//! While a test starts a process, that process has copies of the descriptors of all tests. So closing one may take effect
//! late. If the next step depends on it, call `shutdown` or `unlock`, which act on all copies. Tests that listen twice
//! on one port belong in a test program that starts no processes.
#![expect(clippy::unwrap_used, reason = "a test")]

mod access;
mod attacks;
mod backups;
mod catching_up;
mod clocks;
mod cold_values;
mod crashes;
mod damaged_values;
#[path = "../../../node/tests/front/dial.rs"]
mod dial;
mod disks;
mod etcd;
mod faults;
mod formation;
mod full_disks;
mod health;
mod http2;
mod identity;
mod large_values;
mod lives;
mod members;
mod memory;
mod neighbors;
mod partitions;
mod plain_http;
mod ports;
#[path = "../common/process.rs"]
mod process;
mod processors;
mod redis;
mod redis_access;
mod redis_as_one;
mod redis_atomicity;
mod redis_databases;
mod redis_distance;
mod redis_hashes;
mod redis_members;
mod redis_names;
mod redis_notifications;
mod redis_pipelines;
mod redis_pubsub;
mod redis_queues;
mod redis_replies;
mod redis_scripts;
mod redis_sizes;
mod redis_sort;
mod redis_turns;
mod renewals;
#[path = "../../src/bench/stores/resp.rs"]
mod resp;
mod retries;
mod rollbacks;
mod scans;
mod slow;
mod slow_links;
mod snapshots;
mod support;
mod threads;
mod todo;
mod traces;
mod typed;
mod unequal;
mod upgrades;
mod watches;
