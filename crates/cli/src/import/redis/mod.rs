//! Imports from Redis.
//!
//! `running_redis` lists the keys of a server, and `redis_values` reads each one. `redis_copy` writes keys as JSON
//! lines, whether they come from a server or from a file. `settings` and `later_writes` cover what a server has besides
//! the copied keys.

pub(super) mod connection;
mod later_writes;
pub(super) mod redis_copy;
mod redis_values;
pub(super) mod running_redis;
mod settings;
