//! Logs how far the removal of a dropped map has come. For a large map, it takes minutes.

use std::time::{Duration, Instant};

use tracing::info;

/// A removal that ends sooner is not logged.
const INTERVAL: Duration = Duration::from_secs(4);

#[derive(Default)]
pub(crate) struct DropProgress(Option<Removal>);

struct Removal {
    keys_before: u64,
    next_line: Instant,
    is_logged: bool,
}

#[derive(Debug, PartialEq, Eq)]
enum Line {
    Removing { keys: u64 },
    Removed,
}

impl DropProgress {
    /// Takes [`raftmap_state::StateMachine::dropped_keys`].
    pub(super) fn note(&mut self, keys: Option<u64>, now: Instant) {
        match self.line(keys, now) {
            Some(Line::Removing { keys }) => info!(removed = keys, "removing the keys of a dropped map"),
            Some(Line::Removed) => info!("removed the keys of a dropped map; merges free their space"),
            None => {}
        }
    }

    fn line(&mut self, keys: Option<u64>, now: Instant) -> Option<Line> {
        let Some(keys) = keys else { return self.0.take()?.is_logged.then_some(Line::Removed) };
        let next_line = now + INTERVAL;
        let removal = self.0.get_or_insert(Removal { keys_before: keys, next_line, is_logged: false });
        (now >= removal.next_line).then(|| {
            (removal.next_line, removal.is_logged) = (next_line, true);
            // After a snapshot, the count starts again.
            Line::Removing { keys: keys.saturating_sub(removal.keys_before) }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_long_removal_is_logged() {
        let (mut progress, began) = (DropProgress::default(), Instant::now());
        let mut at = |seconds, keys| progress.line(keys, began + Duration::from_secs(seconds));
        assert_eq!([at(0, Some(5)), at(3, Some(9)), at(9, None)], [None, None, None]);
        assert_eq!([at(10, Some(10)), at(14, Some(70))], [None, Some(Line::Removing { keys: 60 })]);
        assert_eq!([at(17, Some(90)), at(17, None), at(18, None)], [None, Some(Line::Removed), None]);
    }
}
