//! The log on a simulated disk, and on a real one.

// Clippy only allows this in test functions, not in their helpers.
#![allow(clippy::unwrap_used)]

#[macro_use]
mod common;

mod both_disks;
mod compacted_damage;
mod compaction;
mod crash_sweep;
mod damage;
mod fail_stop;
mod hard_state;
mod mem_disk;
mod restored;
mod reuse;
mod scrub;
