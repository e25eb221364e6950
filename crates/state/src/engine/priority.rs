//! The priority of threads that tidy up. It is low, so that requests go first.

/// Such a thread gets a third of the time of another one that competes with it. With less, other programs on the
/// machine could keep it from freeing space.
const NICENESS: i32 = 5;

/// Lets the threads that serve requests go before this one. Otherwise a merge takes a whole core from a busy server,
/// and requests queue up for as long as it runs.
pub(super) fn give_way() {
    // On Linux, this changes only the calling thread. If it is forbidden, the thread works all the same.
    let _lowered = rustix::process::nice(NICENESS);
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
