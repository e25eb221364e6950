//! The rates and latencies of writes and events during some time.

use std::time::Duration;

use serde_json::{Value, json};

use super::report::percentiles;
use crate::bench::latencies::Calls;

#[derive(Default)]
pub(super) struct Tally {
    pub(super) renewals: Calls,
    pub(super) updates: Calls,
    /// From sending a write to the arrival of its event.
    pub(super) events: Calls,
    pub(super) compactions: Calls,
    /// Writes that were due, but never sent.
    pub(super) skipped: u64,
}

impl Tally {
    pub(super) fn add(&mut self, other: &Self) {
        self.renewals.add(&other.renewals);
        self.updates.add(&other.updates);
        self.events.add(&other.events);
        self.compactions.add(&other.compactions);
        self.skipped += other.skipped;
    }

    pub(super) fn writes(&self) -> Calls {
        let mut writes = Calls::default();
        writes.add(&self.renewals);
        writes.add(&self.updates);
        writes
    }

    pub(super) fn first_failure(&self) -> Option<String> {
        self.writes().first_failure.or_else(|| self.compactions.first_failure.clone())
    }

    pub(super) fn text(&self, took: Duration) -> String {
        let writes = self.writes();
        format!(
            "{:.0} renewals/s and {:.0} updates/s, {}; {:.0} events/s, {}; compactions: {}, errors: {}, skipped: {}",
            self.renewals.per_second(took),
            self.updates.per_second(took),
            percentiles(&writes),
            self.events.per_second(took),
            percentiles(&self.events),
            self.compactions.count(),
            writes.failed + self.compactions.failed,
            self.skipped,
        )
    }

    pub(super) fn json(&self, took: Duration) -> Value {
        json!({
            "renewals": self.renewals.json(took),
            "updates": self.updates.json(took),
            "events": self.events.json(took),
            "compactions": self.compactions.json(took),
            "skipped": self.skipped,
        })
    }
}
