//! What Linux can do for a single thread.

use nix::sys::resource::{UsageWho, getrusage};

pub use super::stall::Stall;

/// Such a thread gets a third of the time of another one that competes with it. With less, other programs on the
/// machine could keep it from freeing space.
const NICENESS: i32 = 5;

/// Lowers the priority of a thread that tidies up. Otherwise a merge takes a whole core from a busy server, and requests
/// queue up for as long as it runs.
pub fn give_way() {
    // If it is forbidden, the thread works all the same.
    let _lowered = rustix::process::nice(NICENESS);
}

/// The number of blocks that this thread has read from disks so far.
pub fn blocks_read() -> Option<i64> {
    Some(getrusage(UsageWho::RUSAGE_THREAD).map_or(0, |usage| usage.block_reads()))
}

#[cfg(test)]
mod tests {
    use rustix::process::getpriority_process;

    use super::*;

    #[test]
    fn only_the_calling_thread_gives_way() {
        let niceness = || getpriority_process(None).unwrap();
        let before = niceness();
        let lowered = std::thread::spawn(move || {
            give_way();
            niceness()
        });
        assert_eq!([lowered.join().unwrap(), niceness()], [(before + NICENESS).min(19), before]);
    }
}
