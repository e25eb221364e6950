//! The entries of a mirror, and the time by which they expire. It has no I/O.
//!
//! A mirror never hides a key before its time, and an outage does not keep a key. The mirror has two lower bounds of the
//! cluster time, and advances both with this machine's monotonic clock. One is the time in a watch's message. That is the
//! time of the last log entry, which stands still in an idle cluster, so the mirror also asks for the cluster's clock.
//!
//! For example, a key expires at 12:10. The last write was at 12:00, so all messages say 12:00. The cluster's clock says
//! 12:09. One minute after that response, the mirror hides the key, whether or not a server can be reached.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::time::Duration;

use bytes::Bytes;

use super::{Changes, SILENCE_TIMEOUT};
use crate::clock::Moment;
use crate::entry::Entry;
use crate::error::Error;

/// A cluster time, and when it arrived.
#[derive(Clone, Copy, Debug)]
struct Reading {
    time_ms: u64,
    arrived: Moment,
}

impl Reading {
    fn new(time_ms: u64) -> Self {
        Self { time_ms, arrived: Moment::now() }
    }

    fn now_ms(self) -> u64 {
        self.time_ms.saturating_add(u64::try_from(self.arrived.elapsed().as_millis()).unwrap_or(u64::MAX))
    }
}

#[derive(Debug)]
pub(super) struct Mirrored {
    entries: BTreeMap<Bytes, Entry>,
    pub(super) revision: u64,
    /// From the last message.
    confirmed: Reading,
    /// From the last request for the cluster's clock.
    asked: Option<Reading>,
    /// Whether an entry since the last reset had an expiry time. Otherwise the time does not matter.
    pub(super) has_expiry: bool,
    /// Why the servers do not update the entries. It lasts until the next message.
    pub(super) refusal: Option<Error>,
}

impl Mirrored {
    pub(super) fn new() -> Self {
        Self {
            entries: BTreeMap::new(),
            revision: 0,
            confirmed: Reading::new(0),
            asked: None,
            has_expiry: false,
            refusal: None,
        }
    }

    /// Adds a message. Returns whether the cluster's clock should be read now.
    pub(super) fn apply(&mut self, changes: Changes) -> bool {
        // The clock may have been corrected, or have stood still during an outage.
        let is_clock_in_doubt = changes.reset || self.age() >= SILENCE_TIMEOUT;
        let had_expiry = self.has_expiry;
        if is_clock_in_doubt {
            self.asked = None;
        }
        if changes.reset {
            self.entries.clear();
            self.has_expiry = false;
        }
        for change in changes.changes {
            match change.entry {
                Some(entry) => {
                    self.has_expiry |= entry.expires_at_ms.is_some();
                    self.entries.insert(change.key, entry);
                }
                None => drop(self.entries.remove(&change.key)),
            }
        }
        (self.revision, self.confirmed) = (changes.revision, Reading::new(changes.time_ms));
        self.refusal = None;
        self.has_expiry && (is_clock_in_doubt || !had_expiry)
    }

    pub(super) fn set_clock(&mut self, time_ms: u64) {
        self.asked = Some(Reading::new(time_ms));
    }

    pub(super) fn age(&self) -> Duration {
        self.confirmed.arrived.elapsed()
    }

    /// Tells which entries have not expired by now.
    fn is_present(&self) -> impl Fn(&&Entry) -> bool {
        let now_ms = self.confirmed.now_ms().max(self.asked.map_or(0, Reading::now_ms));
        move |entry| entry.expires_at_ms.is_none_or(|at_ms| at_ms > now_ms)
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<Entry> {
        self.entries.get(key).filter(self.is_present()).cloned()
    }

    pub(super) fn entries_from(&self, key: &[u8]) -> Vec<Entry> {
        let rest = self.entries.range::<[u8], _>((Bound::Included(key), Bound::Unbounded));
        rest.map(|(_, entry)| entry).filter(self.is_present()).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::tests::suspend;
    use crate::watch::{Change, ChangeKind};

    const MINUTE_MS: u64 = 60_000;

    fn message(minute: u64, expires_at_minute: Option<u64>) -> Changes {
        let change = expires_at_minute.map(|at| {
            let entry = Entry { key: "k".into(), expires_at_ms: Some(at * MINUTE_MS), ..Entry::default() };
            Change { key: "k".into(), kind: ChangeKind::Put, entry: Some(entry), revision: 1 }
        });
        Changes {
            reset: false,
            changes: change.into_iter().collect(),
            revision: 1,
            time_ms: minute * MINUTE_MS,
        }
    }

    #[test]
    fn an_entry_expires_without_a_message_and_returns_if_it_was_renewed() {
        let mut copy = Mirrored::new();
        copy.apply(message(0, Some(10)));
        suspend(Duration::from_mins(9));
        assert!(copy.get(b"k").is_some());
        suspend(Duration::from_mins(1));
        assert_eq!((copy.get(b"k"), copy.entries_from(b"")), (None, vec![]));
        copy.apply(message(10, Some(20)));
        assert!(copy.get(b"k").is_some());
    }

    #[test]
    fn the_old_time_of_an_idle_cluster_does_not_keep_an_entry() {
        let mut copy = Mirrored::new();
        assert!(copy.apply(message(0, Some(10))));
        copy.set_clock(9 * MINUTE_MS);
        assert!(!copy.apply(message(0, None)) && copy.get(b"k").is_some());
        suspend(Duration::from_mins(1));
        assert_eq!(copy.get(b"k"), None);
    }

    #[test]
    fn a_clock_that_was_set_back_hides_nothing() {
        let mut copy = Mirrored::new();
        copy.apply(message(60, Some(70)));
        copy.set_clock(60 * MINUTE_MS);
        assert!(copy.apply(Changes { reset: true, ..message(0, Some(10)) }));
        assert!(copy.get(b"k").is_some());
    }
}
