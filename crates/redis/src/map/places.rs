//! What a server remembers with the [cursors](super::cursors) of `SCAN`, and tells the other servers.

use bytes::{Buf, BufMut, Bytes};
use indexmap::IndexMap;
use raftmap_redis_data::codec::{put_bytes, take_bytes, take_u64};
use raftmap_redis_data::source::DATABASES;

/// The maximum number of remembered cursors, and the maximum size of their keys.
const PLACES_MAX: usize = 1 << 16;
const PLACES_BYTES_MAX: usize = 8 << 20;

/// Where a page begins.
#[derive(Clone, Debug, Default)]
pub(super) struct Place {
    /// The first key of the page; `None` at the start.
    pub(super) first: Option<Bytes>,
    /// The revision at which the scan began, or was found by a search.
    pub(super) since: u64,
    /// Set if all keys of the previous page were written after `since`.
    pub(super) goal: Option<Goal>,
}

/// A key ahead of the scan, by which it measures its progress.
#[derive(Clone, Debug, Default)]
pub(super) struct Goal {
    /// `None` if the next page must pick the key. An empty key stands for the end of the scan.
    pub(super) key: Option<Bytes>,
    /// How many keys the page looks ahead to pick it.
    pub(super) distance: u32,
    /// How many more keys the scan may read without reaching it. At 0, the pace rises.
    pub(super) keys_left: u32,
}

impl Place {
    fn bytes(&self) -> usize {
        self.first.iter().chain(self.goal.iter().flat_map(|goal| &goal.key)).map(Bytes::len).sum()
    }
}

/// A scan has moved from one cursor to the next.
#[derive(Clone, Debug)]
pub(crate) struct Advance {
    pub(super) database: usize,
    pub(super) from_hash: u64,
    pub(super) to_hash: u64,
    pub(super) place: Place,
}

impl Advance {
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        let put_key = |out: &mut Vec<u8>, key: &Option<Bytes>| {
            out.put_u8(key.is_some().into());
            key.iter().for_each(|key| put_bytes(out, key));
        };
        let Place { first, since, goal } = &self.place;
        [self.database as u64, self.from_hash, self.to_hash, *since]
            .into_iter()
            .for_each(|it| out.put_u64_le(it));
        put_key(out, first);
        if let Some(Goal { key, distance, keys_left }) = goal {
            put_key(out, key);
            out.put_u32_le(*distance);
            out.put_u32_le(*keys_left);
        }
    }

    /// Decodes the rest of a message.
    pub(crate) fn decode(rest: &mut Bytes) -> Option<Self> {
        let take_key = |rest: &mut Bytes| match rest.try_get_u8().ok()? {
            0 => Some(None),
            // A copy, since a slice would keep the buffer of the link.
            1 => Some(Some(Bytes::copy_from_slice(&take_bytes(rest)?))),
            _ => None,
        };
        let database = usize::try_from(take_u64(rest)?).ok().filter(|database| *database < DATABASES)?;
        let (from_hash, to_hash) = (take_u64(rest)?, take_u64(rest)?);
        let mut place = Place { since: take_u64(rest)?, first: take_key(rest)?, goal: None };
        if !rest.is_empty() {
            let key = take_key(rest)?;
            place.goal = Some(Goal {
                key,
                distance: rest.try_get_u32_le().ok()?,
                keys_left: rest.try_get_u32_le().ok()?,
            });
        }
        Some(Self { database, from_hash, to_hash, place })
    }
}

/// The places of recent cursors. A used cursor remains valid, so that a client can repeat a request whose reply was lost.
/// But it is forgotten first, so that fast scans do not displace the cursor of a slow one.
#[derive(Default)]
pub(super) struct Places {
    /// By database and hash, oldest first, each with whether it is used.
    by_hash: IndexMap<(usize, u64), (Place, bool)>,
    bytes: usize,
}

impl Places {
    pub(super) fn get(&self, database: usize, hash: u64) -> Option<&Place> {
        self.by_hash.get(&(database, hash)).map(|(place, _)| place)
    }

    pub(super) fn record(&mut self, Advance { database, from_hash, to_hash, place }: Advance) {
        if self.by_hash.len() >= PLACES_MAX || self.bytes >= PLACES_BYTES_MAX {
            self.forget_half();
        }
        if let Some((_, is_used)) = self.by_hash.get_mut(&(database, from_hash)) {
            *is_used = true;
        }
        self.bytes += place.bytes();
        self.bytes -=
            self.by_hash.insert((database, to_hash), (place, false)).map_or(0, |(before, _)| before.bytes());
    }

    /// Forgets many at once, because removing one entry moves all later ones.
    fn forget_half(&mut self) {
        let kept = self.by_hash.len() / 2;
        let mut excess = self.by_hash.len() - kept;
        self.by_hash.retain(|_, (_, is_used)| {
            let is_forgotten = *is_used && excess > 0;
            excess -= usize::from(is_forgotten);
            !is_forgotten
        });
        self.by_hash.drain(..excess);
        self.bytes = self.by_hash.values().map(|(place, _)| place.bytes()).sum();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn advance(from_hash: u64, to_hash: u64) -> Advance {
        Advance {
            database: 3,
            from_hash,
            to_hash,
            place: Place { first: Some("key".into()), ..Place::default() },
        }
    }

    #[test]
    fn a_fast_scan_does_not_displace_the_cursor_of_a_slow_one() {
        let (mut places, last) = (Places::default(), 3 * PLACES_MAX as u64);
        places.record(advance(0, u64::MAX));
        (0..last).for_each(|hash| places.record(advance(hash, hash + 1)));
        let known = [u64::MAX, 7, last - 1, last].map(|hash| places.get(3, hash).is_some());
        assert_eq!(known, [true, false, true, true]);
        assert_eq!(places.bytes, 3 * places.by_hash.len());
    }

    #[test]
    fn abandoned_cursors_are_forgotten_in_the_end() {
        let mut places = Places::default();
        (1..=2 * PLACES_MAX as u64).for_each(|hash| places.record(advance(0, hash)));
        assert!(places.get(3, 7).is_none() && places.by_hash.len() <= PLACES_MAX);
    }
}
