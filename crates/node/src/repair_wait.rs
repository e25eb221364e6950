//! How long a copy of the state waits for the repair of a damaged value.

use std::time::{Duration, Instant};

/// Less than a receiver of a snapshot or a backup waits.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// Runs a read on a thread that may block. If a value is damaged, it waits for one attempt to repair it.
pub(crate) fn awaiting_one_repair<T>(read: impl FnOnce() -> T) -> T {
    let began = Instant::now();
    raftmap_state::awaiting_repairs(move |failed| failed == 0 && began.elapsed() < WAIT_MAX, read)
}
