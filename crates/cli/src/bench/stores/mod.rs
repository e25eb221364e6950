//! Clients for etcd, Redis and Valkey, to compare them with raftmap. Each caller makes one put or get at a time, in
//! plain text, with the strongest durability and consistency that the store offers.
//!
//! - [`Etcd`]: puts are durable on a majority, gets are linearizable. Callers share some connections directly to the
//!   leader.
//! - [`Redis`], also for Valkey: a put counts when the primary and a replica have synced it (`WAITAOF 1 1`). A failover
//!   can still lose it. Gets read from the primary. Each caller has a connection of its own, because a wait blocks all
//!   later commands on the same connection.

mod error;
mod etcd;
mod redis;
mod resp;

pub(super) use etcd::{Etcd, EtcdWatch};
pub(super) use redis::{Redis, RedisWrite};
