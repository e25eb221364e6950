//! Notices writes during an export, by comparing the exported keys with those that the databases have afterwards.
//!
//! A write raises the revision of its key, or changes the number of keys or their expiry times. Keys that merely expire
//! are no change.

use std::collections::BTreeMap;

use raftmap_client::Entry;
use raftmap_state::internal::is_timer;

/// A summary of the keys of each database.
#[derive(Default)]
pub(super) struct Census(BTreeMap<usize, Keys>);

#[derive(Default)]
struct Keys {
    newest_revision: u64,
    permanent: u64,
    /// In the order of the keys.
    expiry_times_ms: Vec<u64>,
}

impl Keys {
    fn alive(&self, now_ms: u64) -> impl Iterator<Item = &u64> {
        self.expiry_times_ms.iter().filter(move |time_ms| **time_ms > now_ms)
    }
}

impl Census {
    /// Takes the next entry of a scan.
    pub(super) fn add(&mut self, database: usize, entry: &Entry) {
        if entry.revision == 0 || is_timer(&entry.key) {
            return;
        }
        let keys = self.0.entry(database).or_default();
        keys.newest_revision = keys.newest_revision.max(entry.revision);
        match entry.expires_at_ms {
            Some(time_ms) => keys.expiry_times_ms.push(time_ms),
            None => keys.permanent += 1,
        }
    }

    /// Whether a client has written between this census and a `later` one, which was complete at `now_ms`.
    pub(super) fn differs_from(&self, later: &Self, now_ms: u64) -> bool {
        let none = Keys::default();
        self.0.keys().chain(later.0.keys()).any(|database| {
            let [before, after] = [self, later].map(|census| census.0.get(database).unwrap_or(&none));
            after.newest_revision > before.newest_revision
                || after.permanent != before.permanent
                || after.alive(now_ms).ne(before.alive(now_ms))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn census(keys: &[(usize, u64, Option<u64>)]) -> Census {
        let mut census = Census::default();
        for &(database, revision, expires_at_ms) in keys {
            census.add(database, &Entry { key: "k".into(), value: "".into(), revision, expires_at_ms });
        }
        census
    }

    #[test]
    fn each_write_is_a_change_and_an_expiry_is_none() {
        let (permanent, late, early) = ((0, 3, None), (0, 4, Some(900)), (1, 5, Some(100)));
        let differs = |later: &[_]| census(&[permanent, late, early]).differs_from(&census(later), 500);
        assert!(!differs(&[permanent, late, early]) && !differs(&[permanent, late]));
        assert!(differs(&[late]) && differs(&[permanent]));
        assert!(differs(&[(0, 6, None), late]) && differs(&[permanent, (0, 4, Some(901))]));
        assert!(differs(&[permanent, late, (2, 6, None)]));
    }
}
