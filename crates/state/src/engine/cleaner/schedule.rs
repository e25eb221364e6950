//! Decides when the cleaner runs. A pass reads many rows, so it must be rare unless much can be garbage.

use std::time::Duration;

/// Between two passes without a reason to hurry, this many times as much time passes as the first took to read rows.
const PAUSE_FACTOR: u32 = 100;
const HURRIED_PAUSE_FACTOR: u32 = 4;
const PAUSE_MIN: Duration = Duration::from_secs(2);
/// The cleaner hurries when the files have grown by a quarter, and at least by this much.
const GROWTH_BYTES_MIN: u64 = 64 << 20;

/// What the cleaner can see without reading rows.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::engine) struct Signs {
    /// The number of commits since the start.
    pub(in crate::engine) commits: u64,
    /// The size of the value files and of the history.
    pub(in crate::engine) bytes: u64,
    /// See [`crate::DiskSpace::missing_bytes`].
    pub(in crate::engine) is_short: bool,
}

/// A finished pass.
#[derive(Clone, Copy, Debug)]
pub(super) struct LastPass {
    /// With the commits at its start, and the size at its end.
    pub(super) signs: Signs,
    pub(super) reading_time: Duration,
    /// Whether it has left work for the next one.
    pub(super) is_partial: bool,
}

impl LastPass {
    pub(super) fn is_next_due(&self, now: Signs, elapsed: Duration) -> bool {
        let before = self.signs;
        let has_grown = now.bytes >= before.bytes + (before.bytes / 4).max(GROWTH_BYTES_MIN);
        let has_changed =
            now.commits != before.commits || now.is_short != before.is_short || now.bytes < before.bytes;
        if self.is_partial || has_grown || (now.is_short && has_changed) {
            elapsed >= self.reading_time * HURRIED_PAUSE_FACTOR
        } else {
            has_changed && elapsed >= PAUSE_MIN.max(self.reading_time * PAUSE_FACTOR)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passes_are_rare_unless_files_grow_or_the_disk_fills() {
        let signs = Signs { commits: 7, bytes: 1 << 30, is_short: false };
        let last = LastPass { signs, reading_time: Duration::from_secs(1), is_partial: false };
        let due_after =
            |last: LastPass, now| (0..1000).find(|at| last.is_next_due(now, Duration::from_secs(*at)));
        let changed = Signs { commits: 8, ..signs };
        assert_eq!(due_after(last, signs), None, "nothing has changed");
        assert_eq!(due_after(last, changed), Some(100));
        assert_eq!(
            due_after(last, Signs { bytes: 1 << 29, ..signs }),
            Some(100),
            "a view has released files"
        );
        assert_eq!(due_after(last, Signs { bytes: 5 << 28, ..changed }), Some(4));
        assert_eq!(due_after(last, Signs { is_short: true, ..signs }), Some(4));
        assert_eq!(due_after(LastPass { is_partial: true, ..last }, signs), Some(4));
        assert_eq!(due_after(LastPass { reading_time: Duration::ZERO, ..last }, changed), Some(2));
    }
}
