//! What the workloads share.

use std::thread::{self, sleep};
use std::time::Duration;

use crate::redis_session::Session;

/// How long blocking commands wait.
pub(super) const BLOCK_MS: u32 = 50;

/// Runs `step` again and again in each session, each time with a new number. Returns all results.
pub(super) fn repeat<T: Send>(
    sessions: &mut [Session],
    step: impl Fn(&mut Session, u64) -> Result<T, String> + Sync,
) -> Result<Vec<T>, String> {
    let stride = sessions.len();
    let work = |first: u64, session: &mut Session| {
        let mut results = Vec::new();
        for number in (first..).step_by(stride) {
            if !session.goes_on() {
                break;
            }
            results.push(step(session, number)?);
            sleep(Duration::from_millis(session.rng.u64(..20)));
        }
        Ok::<_, String>(results)
    };
    thread::scope(|scope| {
        let threads: Vec<_> =
            (0..).zip(sessions).map(|(first, session)| scope.spawn(move || work(first, session))).collect();
        let joined = threads.into_iter().map(|thread| thread.join().expect("no step panics"));
        Ok(joined.collect::<Result<Vec<_>, _>>()?.into_iter().flatten().collect())
    })
}

/// Leading zeros make some so large that a few of them change the layout of their list.
pub(super) fn item(number: u64) -> String {
    format!("{number:0width$}", width = if number.is_multiple_of(5) { 3000 } else { 1 })
}
