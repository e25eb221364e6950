//! The forms for Linux.

pub mod files;
pub mod memory;
pub mod processes;
mod quota;
pub mod signals;
pub mod sockets;
mod stall;
pub mod threads;

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

/// Unlike [`std::time::Instant`], this includes the time while the machine was suspended.
pub fn since_boot() -> Duration {
    clock_gettime(ClockId::Boottime).try_into().unwrap_or_default()
}
