//! Keeps the versions that the latest changes replaced, for watchers that want previous values.
//!
//! The state machine has just read these versions. In the history they can be anywhere, so each event would need a read
//! from the disk.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;

use super::version::{Position, Version};

/// A version, with the position of the change that replaced or deleted it.
type Replacement = (Position, Version);

/// The latest replaced versions. The state machine adds them, and views read them.
#[derive(Default)]
pub(crate) struct Replaced(Mutex<Latest>);

#[derive(Default)]
struct Latest {
    /// In the order of their changes.
    versions: VecDeque<Replacement>,
    bytes: usize,
    bytes_max: usize,
}

/// The first versions that one request replaces. It may still be rolled back, and its positions used again.
pub(super) struct Pending {
    versions: Vec<Replacement>,
    room_bytes: usize,
}

fn size_bytes(version: &Version) -> usize {
    size_of::<Replacement>() + version.value.len()
}

impl Replaced {
    fn latest(&self) -> MutexGuard<'_, Latest> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn set_limit(&self, bytes_max: usize) {
        self.latest().bytes_max = bytes_max;
    }

    pub(super) fn pending(&self) -> Pending {
        Pending { versions: Vec::new(), room_bytes: self.latest().bytes_max }
    }

    /// Adds the versions of a request that is kept, and drops the oldest ones.
    pub(super) fn add(&self, Pending { versions, .. }: Pending) {
        let latest = &mut *self.latest();
        latest.bytes += versions.iter().map(|(_, version)| size_bytes(version)).sum::<usize>();
        latest.versions.extend(versions);
        while latest.bytes > latest.bytes_max
            && let Some((_, oldest)) = latest.versions.pop_front()
        {
            latest.bytes -= size_bytes(&oldest);
        }
    }

    /// The version that this change replaced, if it is kept.
    pub(super) fn by(&self, change: Position) -> Option<Version> {
        let versions = &self.latest().versions;
        let at = versions.binary_search_by_key(&change, |(change, _)| *change).ok()?;
        Some(versions[at].1.clone())
    }
}

impl Pending {
    pub(super) fn add(&mut self, change: Position, old: &Version) {
        if let Some(room_bytes) = self.room_bytes.checked_sub(size_bytes(old)) {
            self.room_bytes = room_bytes;
            // Copied, so that it does not keep the engine's block in memory.
            self.versions.push((change, Version { value: Bytes::copy_from_slice(&old.value), ..*old }));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn version(value_bytes: usize) -> Version {
        Version::next(None, Position::default(), vec![0; value_bytes].into(), 0)
    }

    #[test]
    fn the_latest_versions_are_kept_within_the_limit() {
        let replaced = Replaced::default();
        replaced.set_limit(2 * size_bytes(&version(1000)));
        let request = |revision, sizes: &[usize]| {
            let mut pending = replaced.pending();
            for (step, bytes) in (0..).zip(sizes) {
                pending.add(Position { revision, step }, &version(*bytes));
            }
            replaced.add(pending);
        };
        let kept = |revision, step| replaced.by(Position { revision, step }).map(|old| old.value.len());
        request(2, &[998]);
        request(3, &[999]);
        request(4, &[1000]);
        assert_eq!([kept(2, 0), kept(3, 0), kept(4, 0)], [None, Some(999), Some(1000)]);
        request(5, &[10_000]);
        assert_eq!([kept(3, 0), kept(5, 0)], [Some(999), None], "a large value displaces nothing");
        request(6, &[997, 998, 999]);
        assert_eq!([kept(4, 0), kept(6, 0), kept(6, 1), kept(6, 2)], [None, Some(997), Some(998), None]);
    }
}
