//! Checks that the events of watches are exactly the acknowledged changes. Either may arrive first; the revision pairs them.

use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

/// What a write did, according to its request or to its event.
#[derive(Clone, Copy, Debug, Hash, PartialEq, Eq)]
pub(super) struct Change {
    pub(super) object: usize,
    pub(super) previous_revision: i64,
    pub(super) value_hash: u64,
}

#[derive(Default)]
pub(super) struct Ledger {
    /// Acknowledged changes without an event so far, and when they were sent.
    writes: HashMap<i64, (Change, Instant)>,
    /// Events without an acknowledgement so far, and when they arrived.
    events: HashMap<i64, (Change, Instant)>,
    /// Changes whose call failed. Each may have one event.
    uncertain: HashSet<Change>,
    /// The hash of the value in the last event of each object.
    values: HashMap<usize, u64>,
    violations: u64,
    first_violation: Option<String>,
}

impl Ledger {
    /// Records an acknowledgement. Returns the time from the request to its event, if that has arrived.
    pub(super) fn acknowledged(&mut self, revision: i64, change: Change, sent: Instant) -> Option<Duration> {
        let Some((event, arrived)) = self.events.remove(&revision) else {
            if self.writes.insert(revision, (change, sent)).is_some() {
                self.violation(format!("two writes have the revision {revision}"));
            }
            return None;
        };
        self.compare(revision, change, event);
        Some(arrived - sent)
    }

    /// Records an event. Returns the time since its request, if that was acknowledged.
    pub(super) fn observed(&mut self, revision: i64, event: Change, arrived: Instant) -> Option<Duration> {
        let Some((change, sent)) = self.writes.remove(&revision) else {
            if self.events.insert(revision, (event, arrived)).is_some() {
                self.violation(format!("two events have the revision {revision}"));
            }
            return None;
        };
        self.compare(revision, change, event);
        Some(arrived - sent)
    }

    /// Checks that the previous value in an event is the value in the object's last event, if there was one.
    pub(super) fn check_previous(&mut self, revision: i64, event: Change, previous_hash: u64) {
        if self.values.insert(event.object, event.value_hash).is_some_and(|last| last != previous_hash) {
            self.violation(format!("the event of revision {revision} has a wrong previous value"));
        }
    }

    pub(super) fn failed(&mut self, change: Change) {
        self.uncertain.insert(change);
    }

    pub(super) fn violation(&mut self, what: String) {
        self.violations += 1;
        self.first_violation.get_or_insert(what);
    }

    /// The number of acknowledged changes without an event.
    pub(super) fn awaited(&self) -> usize {
        self.writes.len()
    }

    /// Ends the check. Returns the number of violations and the first one, if there are any.
    pub(super) fn close(mut self) -> Option<String> {
        for revision in std::mem::take(&mut self.writes).into_keys() {
            self.violation(format!("no watch received the revision {revision}"));
        }
        for (revision, (event, _)) in std::mem::take(&mut self.events) {
            if !self.uncertain.remove(&event) {
                self.violation(format!("no write caused the event of revision {revision}"));
            }
        }
        self.first_violation.map(|first| format!("violations: {}; the first: {first}", self.violations))
    }

    fn compare(&mut self, revision: i64, change: Change, event: Change) {
        if change != event {
            self.violation(format!("revision {revision} wrote {change:?}, but its event has {event:?}"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: Change = Change { object: 1, previous_revision: 2, value_hash: 3 };
    const B: Change = Change { value_hash: 4, ..A };

    /// The result for these acknowledgements and events, with `B` as a failed write.
    fn verdict(writes: &[(i64, Change)], events: &[(i64, Change)]) -> String {
        let (mut ledger, now) = (Ledger::default(), Instant::now());
        ledger.failed(B);
        for (revision, change) in writes {
            ledger.acknowledged(*revision, *change, now);
        }
        for (revision, event) in events {
            ledger.observed(*revision, *event, now);
        }
        ledger.close().unwrap_or_default()
    }

    #[test]
    fn each_acknowledged_change_needs_exactly_its_event() {
        assert_eq!(verdict(&[(5, A)], &[(5, A)]), "");
        assert!(verdict(&[(5, A)], &[]).ends_with("no watch received the revision 5"));
        assert!(verdict(&[(5, A)], &[(5, A), (5, A)]).ends_with("no write caused the event of revision 5"));
        assert!(verdict(&[(5, A)], &[(5, B)]).contains("but its event has"));
    }

    #[test]
    fn an_event_has_the_value_of_the_one_before() {
        let mut ledger = Ledger::default();
        ledger.check_previous(5, A, 0);
        ledger.check_previous(6, B, A.value_hash);
        ledger.check_previous(7, A, A.value_hash);
        let verdict = ledger.close().unwrap_or_default();
        assert_eq!(verdict, "violations: 1; the first: the event of revision 7 has a wrong previous value");
    }

    #[test]
    fn a_failed_write_may_have_one_event() {
        assert_eq!(verdict(&[], &[(5, B)]), "");
        assert!(verdict(&[], &[(5, B), (6, B)]).starts_with("violations: 1;"));
    }
}
