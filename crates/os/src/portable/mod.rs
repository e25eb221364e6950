//! The forms for any Unix system. Those in `linux` say what each item is for.

pub mod files;
pub mod memory;
pub mod processes;
pub mod signals;
pub mod sockets;
pub mod threads;

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

/// The monotonic clock. On macOS, it includes the time while the machine was suspended.
pub fn since_boot() -> Duration {
    clock_gettime(ClockId::Monotonic).try_into().unwrap_or_default()
}
