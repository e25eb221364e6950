//! The keys whose values are watched at this server. Only their values are read when they change.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use foldhash::fast::FixedState;

use crate::model::key_range::{KeyRange, contains, merged};
use crate::model::map_name::MapName;
use crate::mutex::locked;

/// Ranges outlast their watchers by one or two such periods, since a client that polls has none between its requests.
const PERIOD_MS: u64 = 30_000;
/// The memory for such ranges, in addition to as much as the others take.
const SPARE_BYTES: usize = 4 << 20;
const RANGE_OVERHEAD_BYTES: usize = 256;

#[derive(Debug, Default)]
pub(crate) struct Watched {
    identity: Arc<()>,
    ranges: Mutex<Ranges>,
}

/// Keeps ranges watched as long as it exists.
#[derive(Debug)]
pub(crate) struct Registration {
    /// The identity of its [`Watched`].
    owner: Arc<()>,
    bytes: usize,
}

type MapRanges = (MapName, Vec<(Bytes, Bytes)>);

#[derive(Debug, Default)]
struct Ranges {
    /// Each with whether it had a watcher in this period.
    registered: HashMap<MapRanges, (Arc<Registration>, bool), FixedState>,
    /// The union for each map, built on demand.
    unions: HashMap<MapName, Vec<KeyRange>, FixedState>,
    added_bytes: usize,
    retained_bytes: usize,
    period_end_ms: u64,
}

impl Watched {
    pub(crate) fn has(&self, registration: &Registration) -> bool {
        Arc::ptr_eq(&self.identity, &registration.owner)
    }

    pub(crate) fn register(&self, map: &MapName, ranges: &[KeyRange]) -> Arc<Registration> {
        let bounds: Vec<_> = ranges.iter().map(|range| (range.start.clone(), range.end.clone())).collect();
        let key = (map.clone(), bounds);
        let mut all = locked(&self.ranges);
        if let Some((registration, is_recent)) = all.registered.get_mut(&key) {
            *is_recent = true;
            return Arc::clone(registration);
        }
        if all.added_bytes > all.retained_bytes + SPARE_BYTES {
            all.remove_unused(false);
        }
        let bytes =
            ranges.iter().map(|range| RANGE_OVERHEAD_BYTES + range.start.len() + range.end.len()).sum();
        let registration = Arc::new(Registration { owner: Arc::clone(&self.identity), bytes });
        all.added_bytes += registration.bytes;
        all.unions.remove(map);
        all.registered.insert(key, (Arc::clone(&registration), true));
        registration
    }

    pub(crate) fn covers(&self, map: &MapName, key: &[u8], log_time_ms: u64) -> bool {
        let mut all = locked(&self.ranges);
        if all.registered.is_empty() {
            return false;
        }
        if log_time_ms >= all.period_end_ms {
            all.period_end_ms = log_time_ms.saturating_add(PERIOD_MS);
            all.remove_unused(true);
        }
        let Ranges { registered, unions, .. } = &mut *all;
        let ranges = unions.entry(map.clone()).or_insert_with(|| {
            let bounds = registered.keys().filter(|(name, _)| name == map).flat_map(|(_, bounds)| bounds);
            let ranges: Vec<_> = bounds.cloned().map(|(start, end)| KeyRange { start, end }).collect();
            // To `merged`, no ranges mean all keys.
            if ranges.is_empty() { ranges } else { merged(ranges) }
        });
        contains(ranges, key)
    }
}

impl Ranges {
    fn remove_unused(&mut self, keeps_recent: bool) {
        self.registered.retain(|_, (registration, is_recent)| {
            let is_used = Arc::strong_count(registration) > 1;
            let was_recent = std::mem::replace(is_recent, is_used);
            is_used || (keeps_recent && was_recent)
        });
        self.retained_bytes = self.registered.values().map(|(registration, _)| registration.bytes).sum();
        self.added_bytes = 0;
        self.unions.clear();
    }
}
