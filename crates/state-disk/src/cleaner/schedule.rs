//! Decides when the cleaner runs. A pass reads many rows, so it must be rare unless much can be garbage.
//!
//! Pauses are multiples of the processor time of the last pass. Its duration would include the waits for a slow disk or
//! a busy machine, and one slow moment would stop the cleaner for hours.

use std::time::Duration;

use raftmap_state::engine::cleaner::Effort;

const PAUSE_FACTOR: u32 = 100;
/// After deletions on an idle server.
const IDLE_PAUSE_FACTOR: u32 = 20;
const HURRIED_PAUSE_FACTOR: u32 = 4;
const PAUSE_MIN: Duration = Duration::from_secs(2);
/// The cleaner hurries when the files have grown by a quarter, and at least by this much.
const GROWTH_BYTES_MIN: u64 = 64 << 20;
/// A server is idle if this many commits take that long. A few renewals of locks must not count as load.
const IDLE_COMMITS: u64 = 100;
const IDLE_TIME: Duration = Duration::from_secs(10);

/// What the cleaner can see without reading rows.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Signs {
    /// The number of commits since the start.
    pub(crate) commits: u64,
    /// The number of keys and elements that they have removed.
    pub(crate) removals: u64,
    /// The size of the value files and of the history.
    pub(crate) bytes: u64,
    /// See [`raftmap_state::DiskSpace::missing_bytes`].
    pub(crate) is_short: bool,
}

/// A finished pass.
#[derive(Clone, Copy, Debug)]
pub(super) struct LastPass {
    pub(super) effort: Effort,
    /// With the counts at its start, and the size at its end.
    pub(super) signs: Signs,
    /// The processor time for reading rows.
    pub(super) reading_time: Duration,
    /// The number of values in use.
    pub(super) values: u64,
    /// Whether it has left work for the next one.
    pub(super) is_partial: bool,
    pub(super) ended_at: Duration,
}

/// Its times count from the start of the engine.
#[derive(Debug, Default)]
pub(super) struct Schedule {
    last: Option<LastPass>,
    /// When the server last completed [`IDLE_COMMITS`], and the number of commits then.
    busy: (Duration, u64),
    /// The removals that a thorough pass has dealt with.
    cleaned_removals: u64,
}

impl Schedule {
    /// The pass that is due, if any.
    pub(super) fn next(&mut self, signs: Signs, now: Duration) -> Option<Effort> {
        if signs.commits >= self.busy.1 + IDLE_COMMITS {
            self.busy = (now, signs.commits);
        }
        let Some(last) = self.last else { return Some(Effort::Usual) };
        let (before, pause) = (last.signs, now.saturating_sub(last.ended_at));
        let has_paused = |factor| pause >= PAUSE_MIN.max(last.reading_time * factor);
        let is_idle = now >= self.busy.0 + IDLE_TIME;
        let has_many_removals = signs.removals - self.cleaned_removals > last.values / 8;
        if is_idle && has_many_removals && has_paused(IDLE_PAUSE_FACTOR) {
            return Some(Effort::Thorough);
        }
        let has_grown = signs.bytes >= before.bytes + (before.bytes / 4).max(GROWTH_BYTES_MIN);
        let has_changed = signs.commits != before.commits
            || signs.is_short != before.is_short
            || signs.bytes < before.bytes;
        let is_due = if last.is_partial || has_grown || (signs.is_short && has_changed) {
            pause >= last.reading_time * HURRIED_PAUSE_FACTOR
        } else {
            has_changed && has_paused(PAUSE_FACTOR)
        };
        is_due.then_some(Effort::Usual)
    }

    pub(super) fn finished(&mut self, pass: LastPass) {
        if pass.effort == Effort::Thorough && !pass.is_partial {
            self.cleaned_removals = pass.signs.removals;
        }
        self.last = Some(pass);
    }
}

#[cfg(test)]
mod tests {
    use super::Effort::{Thorough, Usual};
    use super::*;

    const SIGNS: Signs = Signs { commits: 7, removals: 0, bytes: 1 << 30, is_short: false };
    const LAST: LastPass = LastPass {
        effort: Usual,
        signs: SIGNS,
        reading_time: Duration::from_secs(1),
        values: 800,
        is_partial: false,
        ended_at: Duration::ZERO,
    };

    /// The next pass, and the second in which it begins.
    fn next_pass(last: LastPass, signs_at: impl Fn(u64) -> Signs) -> Option<(Effort, u64)> {
        let mut schedule = Schedule::default();
        schedule.finished(last);
        (0..1000).find_map(|at| Some((schedule.next(signs_at(at), Duration::from_secs(at))?, at)))
    }

    #[test]
    fn passes_are_rare_unless_files_grow_or_the_disk_fills() {
        let due_after = |last, signs| next_pass(last, |_| signs).map(|(_, at)| at);
        let changed = Signs { commits: 8, ..SIGNS };
        assert_eq!(due_after(LAST, SIGNS), None, "nothing has changed");
        assert_eq!(due_after(LAST, changed), Some(100));
        assert_eq!(
            due_after(LAST, Signs { bytes: 1 << 29, ..SIGNS }),
            Some(100),
            "a view has released files"
        );
        assert_eq!(due_after(LAST, Signs { bytes: 5 << 28, ..changed }), Some(4));
        assert_eq!(due_after(LAST, Signs { is_short: true, ..SIGNS }), Some(4));
        assert_eq!(due_after(LastPass { is_partial: true, ..LAST }, SIGNS), Some(4));
        assert_eq!(due_after(LastPass { reading_time: Duration::ZERO, ..LAST }, changed), Some(2));
    }

    #[test]
    fn many_removals_on_an_idle_server_lead_to_one_thorough_pass() {
        let with = |removals, commits_per_second: u64| {
            move |at| Signs { commits: 8 + at * commits_per_second, removals, ..SIGNS }
        };
        assert_eq!(next_pass(LAST, with(101, 0)), Some((Thorough, 20)));
        assert_eq!(next_pass(LAST, with(101, 2)), Some((Thorough, 20)), "a few commits are no load");
        assert_eq!(next_pass(LAST, with(101, 20)), Some((Usual, 100)));
        assert_eq!(next_pass(LAST, with(100, 0)), Some((Usual, 100)));
        let done = LastPass { effort: Thorough, signs: with(101, 0)(0), ..LAST };
        assert_eq!(next_pass(done, with(101, 0)), None);
        assert_eq!(next_pass(LastPass { effort: Usual, ..done }, with(101, 0)), Some((Thorough, 20)));
    }
}
