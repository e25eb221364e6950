//! Behaviour of the state machine, through its public interface.

// Clippy allows `unwrap` in test functions, but not in their helpers.
#![allow(clippy::unwrap_used)]

mod awaiting;
mod common;
mod copies;
mod crash;
mod differential;
mod digests;
mod elements;
mod engines;
mod expiry;
mod expiry_holds;
mod heads;
mod large_writes;
mod levels;
mod map;
mod map_txns;
mod maps;
mod members;
mod model;
mod old_logs;
mod ranges;
mod reads;
mod refused;
mod removed_rows;
mod renewals;
mod repairs;
mod scans;
mod sessions;
mod snapshot_stream;
mod snapshots;
mod time_offsets;
mod tombstones;
mod turns;
mod value_files;
mod versioned;
mod watching;
mod without_disk;
