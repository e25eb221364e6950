//! Schedules integrity scans, in which all servers hash their rows and compare the digests.

use raftmap_state::LEVEL_OF_SCANS;

use super::view::StateView;

/// The time after which a scan is repeated if rows differ and not enough servers have scanned to decide which are
/// right.
const SCAN_AGAIN_MS: u64 = 60_000;

/// Decides at a leader when a scan is due. Uses log time, which continues when the leader changes.
#[derive(Debug)]
pub(crate) struct IntegrityScanSchedule {
    /// `None`: never.
    every_ms: Option<u64>,
    /// When this server first became leader. Used if the cluster has never scanned.
    first_led_ms: Option<u64>,
}

impl IntegrityScanSchedule {
    pub(crate) fn new(every_ms: Option<u64>) -> Self {
        Self { every_ms, first_led_ms: None }
    }

    /// Whether to propose a scan now.
    pub(crate) fn is_due(&mut self, log_time_ms: u64, view: &StateView, rows_disputed: bool) -> bool {
        let may_scan = view.level >= LEVEL_OF_SCANS;
        let Some(every_ms) = self.every_ms.filter(|_| may_scan) else { return false };
        let first_led_ms = *self.first_led_ms.get_or_insert(log_time_ms);
        let wait_ms = if rows_disputed { every_ms.min(SCAN_AGAIN_MS) } else { every_ms };
        log_time_ms.saturating_sub(view.scanned_ms.unwrap_or(first_led_ms)) >= wait_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_MS: u64 = 24 * 60 * 60 * 1_000;

    #[test]
    fn a_scan_is_due_a_while_after_the_last_one() {
        let mut schedule = IntegrityScanSchedule::new(Some(DAY_MS));
        let mut is_due = |log_time_ms, scanned_ms, disputed| {
            let view = StateView { level: LEVEL_OF_SCANS, scanned_ms, ..StateView::default() };
            schedule.is_due(log_time_ms, &view, disputed)
        };
        assert!(!is_due(1_000, None, false), "the cluster is new");
        assert!(is_due(1_000 + DAY_MS, None, false));
        let scanned = Some(1_000 + DAY_MS);
        assert!(!is_due(1_000 + DAY_MS, scanned, false));
        assert!(!is_due(999 + DAY_MS + SCAN_AGAIN_MS, scanned, true));
        assert!(is_due(1_000 + DAY_MS + SCAN_AGAIN_MS, scanned, true), "rows differ");
        assert!(is_due(1_000 + 2 * DAY_MS, scanned, false));
    }

    #[test]
    fn no_scan_is_due_if_scans_are_unsupported_or_turned_off() {
        for (every_ms, level) in [(None, LEVEL_OF_SCANS), (Some(DAY_MS), LEVEL_OF_SCANS - 1)] {
            let mut schedule = IntegrityScanSchedule::new(every_ms);
            let view = StateView { level, scanned_ms: Some(0), ..StateView::default() };
            assert!(!schedule.is_due(10 * DAY_MS, &view, false));
        }
    }
}
