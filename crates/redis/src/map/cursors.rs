//! The cursors of `SCAN`: where a scan continues, and how many keys its next page has.
//!
//! **Invariant:** a scan returns each key that exists from its start to its end, and it ends if the number of keys is
//! bounded. Both hold even if each call goes to another server.
//!
//! A scan goes from the last key to the first, so it never meets the new keys of a rising ID or time. A cursor has the
//! hash of the next page's first key. The server that returned the cursor remembers that key. Any other server searches
//! its keys for the hash, and restarts the scan if the key is gone.
//!
//! The leading digit of a cursor is the *pace*, which sets the size of pages. With `COUNT 10`:
//!
//! | pace | 0 to 2 | 3 | 4 | 5 | ... | 9 |
//! |---|---|---|---|---|---|---|
//! | keys in a page | 10 | 40 | 160 | 640 | ... | as many as fit into memory |
//!
//! Two things could keep a scan from ending. Each raises the pace, until one page reaches the end.
//!
//! **A writer adds keys ahead of the scan,** as with a falling ID. Such keys look like keys that were only overwritten,
//! so the scan measures its progress:
//!
//! 1. A page has 10 keys, all written after the scan began.
//! 2. The next page reads its 10 keys, and picks the key 10 further ahead as its *goal*. It has seen 20 keys, so the scan
//!    may read 40 more on its way there.
//! 3. If keys were only overwritten, the following page reaches the goal. The next goal is then 20 keys ahead.
//! 4. If four pages do not reach it, a writer is outrunning the scan. The pace becomes 3, and pages have 40 keys.
//!
//! **Each call needs a search,** because the key of the cursor is gone, or is newer than the server's last search. Each
//! such search adds 1 to the pace.

use std::sync::Mutex;

use bytes::Bytes;
use indexmap::IndexMap;
use raftmap_redis_data::source::DATABASES;
use raftmap_state::{KeyRange, locked};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::memory::work_bytes;

/// A cursor has one digit for the pace, and 13 for the hash, because Lua prints no more than 14 digits.
///
/// If two keys have the same hash, a server may remember or find the wrong one, and continue the scan there. With a
/// million keys, that happens once in ten million changes of server.
const HASHES: u64 = 10_u64.pow(13);
const PACE_MAX: u8 = 9;
/// Up to this pace, pages keep their size. Any scan may need a search or two after a failover.
const FREE_PACE_MAX: u8 = 2;

/// The maximum number of remembered cursors, and the maximum size of their keys.
const CURSORS_MAX: usize = 1 << 18;
const CURSORS_BYTES_MAX: usize = 32 << 20;
/// A search also remembers this many of the keys that follow, so that later pages need no search.
const FOLLOWING_MAX: usize = CURSORS_MAX / 2;
/// The most that `COUNT` can ask for.
const COUNT_MAX: u32 = 10_000;
/// About the memory for a key of a page, besides its name.
const KEY_BYTES: usize = 96;

/// The most memory for one page.
pub(super) fn page_bytes_max() -> usize {
    work_bytes() / 4
}

/// The hash is never 0, because that cursor starts and ends a scan. Short keys of different databases collide easily,
/// since another seed only flips some bits of the key. So a server remembers the database, too.
fn hash_of(database: usize, key: &[u8]) -> u64 {
    1 + xxh3_64_with_seed(key, database as u64) % (HASHES - 1)
}

/// The key that follows directly in the order of keys.
pub(super) fn next_key(key: &[u8]) -> Bytes {
    Bytes::from([key, &[0]].concat())
}

/// What a server remembers with a cursor.
#[derive(Clone, Debug, Default)]
struct Place {
    /// The first key of the page; `None` at the start.
    first: Option<Bytes>,
    /// The revision at which the scan began, or came to this server.
    since: u64,
    /// Set if all keys of the previous page were written after `since`.
    goal: Option<Goal>,
}

/// A key ahead of the scan, by which it measures its progress.
#[derive(Clone, Debug, Default)]
struct Goal {
    /// `None` if the next page must pick the key. An empty key stands for the end of the scan.
    key: Option<Bytes>,
    /// How many keys the page looks ahead to pick it.
    distance: u32,
    /// How many more keys the scan may read without reaching it. At 0, the pace rises.
    keys_left: u32,
}

impl Place {
    fn bytes(&self) -> usize {
        self.first.iter().chain(self.goal.iter().flat_map(|goal| &goal.key)).map(Bytes::len).sum()
    }
}

/// The places of recent cursors. A used cursor remains valid, so that a client can repeat a request whose reply was lost.
#[derive(Default)]
pub(crate) struct Cursors(Mutex<Places>);

#[derive(Default)]
struct Places {
    /// By database and hash, oldest first.
    by_hash: IndexMap<(usize, u64), Place>,
    bytes: usize,
    /// The revision of the last search, by database.
    searched: [Option<u64>; DATABASES],
    /// The position after the page from which the last random key was chosen, by database.
    random_positions: [Bytes; DATABASES],
}

impl Places {
    fn add(&mut self, database: usize, hash: u64, place: Place) {
        self.bytes += place.bytes();
        self.bytes -= self.by_hash.insert((database, hash), place).map_or(0, |before| before.bytes());
        if self.by_hash.len() > CURSORS_MAX || self.bytes > CURSORS_BYTES_MAX {
            // Forget the older half at once, because removing from the front moves all other entries.
            let forgotten = self.by_hash.len().div_ceil(2);
            self.bytes -= self.by_hash.drain(..forgotten).map(|(_, place)| place.bytes()).sum::<usize>();
        }
    }
}

impl Cursors {
    /// Begins the page of a cursor. `revision` is that of this server.
    ///
    /// # Errors
    /// If this server does not know the cursor.
    pub(super) fn page(&self, database: usize, cursor: u64, revision: u64) -> Result<Page, Search> {
        let Some(pace) = u8::try_from(cursor / HASHES).ok().filter(|pace| cursor > 0 && *pace <= PACE_MAX)
        else {
            // Cursor 0 starts a scan. So does a cursor that is too large to come from a server.
            return Ok(Page::new(database, 0, Place { since: revision, ..Place::default() }));
        };
        let hash = cursor % HASHES;
        match locked(&self.0).by_hash.get(&(database, hash)) {
            Some(place) => Ok(Page::new(database, pace, place.clone())),
            None => Err(Search { database, pace, hash, revision, ..Search::default() }),
        }
    }

    /// Begins the page that a search has found, or the first one.
    pub(super) fn page_after(&self, search: Search) -> Page {
        let Search { database, pace, revision, found, keys, .. } = search;
        let at = |first| Place { first, since: revision, ..Place::default() };
        let mut places = locked(&self.0);
        let searched = places.searched[database].replace(revision);
        // A writer can cause this search again if the key is gone, or is too new for the last search to know it.
        let may_recur = found.is_none_or(|written| searched.is_some_and(|searched| written > searched));
        let page = Page::new(database, PACE_MAX.min(pace + u8::from(may_recur)), at(keys.first().cloned()));
        keys.into_iter().for_each(|key| places.add(database, hash_of(database, &key), at(Some(key))));
        page
    }

    /// The cursor of the page after this one; 0 if there is none.
    pub(super) fn after(&self, page: Page) -> u64 {
        let goal = page.next_goal();
        let Page { database, mut pace, place, next, .. } = page;
        let Some(first) = next else { return 0 };
        let goal = goal.map(|goal| match &goal.key {
            // The scan has reached its goal.
            Some(key) if first <= key => {
                Goal { distance: goal.distance.saturating_mul(2), ..Goal::default() }
            }
            // A writer is outrunning the scan.
            Some(_) if goal.keys_left == 0 => {
                pace = (pace + 1).clamp(FREE_PACE_MAX + 1, PACE_MAX);
                Goal { key: None, ..goal }
            }
            _ => goal,
        });
        let hash = hash_of(database, &first);
        locked(&self.0).add(database, hash, Place { first: Some(first), since: place.since, goal });
        u64::from(pace) * HASHES + hash
    }

    pub(super) fn random_position(&self, database: usize) -> Bytes {
        locked(&self.0).random_positions[database].clone()
    }

    pub(super) fn set_random_position(&self, database: usize, position: Bytes) {
        locked(&self.0).random_positions[database] = position;
    }
}

/// Looks for the key of an unknown cursor.
#[derive(Default)]
pub(super) struct Search {
    database: usize,
    pace: u8,
    hash: u64,
    revision: u64,
    /// The revision of that key, once it is found.
    found: Option<u64>,
    /// That key, and those that follow it in the scan.
    keys: Vec<Bytes>,
    bytes: usize,
}

impl Search {
    /// Takes the next key, from the last one down. Returns whether it wants more.
    pub(super) fn take(&mut self, key: &[u8], revision: u64) -> bool {
        if self.found.is_none() && hash_of(self.database, key) == self.hash {
            self.found = Some(revision);
        }
        if self.found.is_some() {
            // Copied, so that the key does not keep its block in memory.
            self.keys.push(Bytes::copy_from_slice(key));
            self.bytes += key.len();
        }
        self.keys.len() < FOLLOWING_MAX && self.bytes < CURSORS_BYTES_MAX / 2
    }
}

/// Decides where a page ends.
#[derive(Default)]
pub(super) struct Page {
    database: usize,
    pace: u8,
    place: Place,
    keys: u32,
    bytes: usize,
    bytes_max: usize,
    /// Whether a key is unchanged since the scan began.
    has_old: bool,
    /// The first key of the next page.
    next: Option<Bytes>,
    /// How many keys the page has seen beyond `next` to pick a goal, and the last of them.
    keys_ahead: u32,
    last_ahead: Bytes,
}

/// What a page does with a key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Taken {
    Included,
    /// The page is full, but it must see further keys to pick a goal.
    Ahead,
    /// The page is full, and needs no further key.
    Last,
}

impl Page {
    fn new(database: usize, pace: u8, place: Place) -> Self {
        Self { database, pace, place, bytes_max: page_bytes_max(), ..Self::default() }
    }

    /// The part of a range that is still to be read.
    pub(super) fn rest_of(&self, KeyRange { start, end }: KeyRange) -> KeyRange {
        let own_end = self.place.first.as_deref().map(next_key);
        let own_end = own_end.filter(|own| end.is_empty() || *own < end);
        KeyRange { end: own_end.map_or(end, |own| own.max(start.clone())), start }
    }

    fn keys_max(&self, count: u32) -> u32 {
        match self.pace.saturating_sub(FREE_PACE_MAX) {
            _ if self.pace == PACE_MAX => u32::MAX,
            steps => count.clamp(1, COUNT_MAX) << (2 * steps),
        }
    }

    /// Whether it may have more keys than a `COUNT` can ask for.
    pub(super) fn is_large(&self, count: u32) -> bool {
        self.keys_max(count) > COUNT_MAX
    }

    fn keys_ahead_max(&self) -> u32 {
        self.place.goal.as_ref().filter(|goal| goal.key.is_none()).map_or(0, |goal| goal.distance)
    }

    /// The most keys that the page needs to see, including those beyond its end.
    pub(super) fn taken_max(&self, count: u32) -> u32 {
        self.keys_max(count).saturating_add(1).saturating_add(self.keys_ahead_max())
    }

    /// Takes the next key, from the last one down.
    pub(super) fn take(&mut self, count: u32, key: &Bytes, revision: u64) -> Taken {
        if self.next.is_some() {
            self.keys_ahead += 1;
            self.last_ahead = key.clone();
        } else if self.keys >= self.keys_max(count) || self.bytes >= self.bytes_max {
            self.next = Some(Bytes::copy_from_slice(key));
        } else {
            self.keys += 1;
            self.bytes += KEY_BYTES + key.len();
            self.has_old |= revision <= self.place.since;
            return Taken::Included;
        }
        if self.has_old || self.keys_ahead >= self.keys_ahead_max() { Taken::Last } else { Taken::Ahead }
    }

    /// The goal after this page, which may be reached or missed already.
    fn next_goal(&self) -> Option<Goal> {
        match self.place.goal.clone() {
            _ if self.has_old => None,
            None => Some(Goal { distance: self.keys, ..Goal::default() }),
            Some(Goal { key: None, distance, .. }) => {
                let key = if self.keys_ahead < distance { &[][..] } else { &self.last_ahead };
                let keys_left = self.keys_ahead.saturating_add(self.keys).saturating_mul(2);
                Some(Goal { key: Some(Bytes::copy_from_slice(key)), distance, keys_left })
            }
            Some(goal) => Some(Goal { keys_left: goal.keys_left.saturating_sub(self.keys), ..goal }),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet, VecDeque};

    use super::*;

    const COUNT: u32 = 10;

    /// Keys with their revisions, and servers. Each call goes to the next server.
    #[derive(Default)]
    struct Cluster {
        keys: BTreeMap<Bytes, u64>,
        revision: u64,
        servers: VecDeque<Cursors>,
    }

    impl Cluster {
        fn new(servers: usize) -> Self {
            Self { servers: (0..servers).map(|_| Cursors::default()).collect(), ..Self::default() }
        }

        fn set(&mut self, key: String) {
            self.revision += 1;
            self.keys.insert(key.into(), self.revision);
        }

        fn scan(&mut self, cursor: u64) -> (u64, Vec<Bytes>) {
            self.servers.rotate_left(1);
            let (cursors, all) = (&self.servers[0], || self.keys.iter().rev());
            let mut page = cursors.page(0, cursor, self.revision).unwrap_or_else(|mut search| {
                all().all(|(key, revision)| search.take(key, *revision));
                cursors.page_after(search)
            });
            let (range, mut keys) = (page.rest_of(KeyRange::default()), Vec::new());
            for (key, revision) in all().filter(|(key, _)| range.contains(key)) {
                match page.take(COUNT, key, *revision) {
                    Taken::Included => keys.push(key.clone()),
                    Taken::Ahead => {}
                    Taken::Last => break,
                }
            }
            (cursors.after(page), keys)
        }

        /// Returns the keys and the size of the largest page.
        fn scan_beside(&mut self, mut write: impl FnMut(&mut Self, &[Bytes])) -> (BTreeSet<Bytes>, usize) {
            let (mut cursor, mut seen, mut largest) = (0, BTreeSet::new(), 0);
            for _ in 0..300 {
                let keys;
                (cursor, keys) = self.scan(cursor);
                assert!(cursor < 10 * HASHES);
                largest = largest.max(keys.len());
                seen.extend(keys.iter().cloned());
                if cursor == 0 {
                    return (seen, largest);
                }
                write(self, &keys);
            }
            panic!("the scan does not end");
        }
    }

    #[test]
    fn a_scan_ends_and_misses_no_key_however_others_come_and_go() {
        let orders: [fn(u64) -> u64; 3] = [|nth| nth, |nth| 999_999_999 - nth, |nth| nth * 7919 % 1_000_003];
        let cases = [1, 3].into_iter().flat_map(|servers| orders.map(|order| (servers, order)));
        for ((servers, order), per_call) in cases.flat_map(|case| [5, 10, 11, 300].map(|rate| (case, rate))) {
            let (mut cluster, name) = (Cluster::new(servers), |nth| format!("job:{:09}", order(nth)));
            (0..50).for_each(|nth| ["a", "z"].into_iter().for_each(|end| cluster.set(format!("{end}{nth}"))));
            let lasting: BTreeSet<_> = cluster.keys.keys().cloned().collect();
            (0..200).for_each(|nth| cluster.set(name(nth)));
            let mut newer = 200..;
            let (seen, _) = cluster.scan_beside(|cluster, _| {
                for nth in newer.by_ref().take(per_call) {
                    cluster.set(name(nth));
                    cluster.keys.remove(name(nth - 200).as_bytes());
                }
                (0..50).for_each(|nth| cluster.set(format!("z{nth}")));
            });
            assert!(seen.is_superset(&lasting), "{servers} servers, {per_call} keys for each call");
        }
    }

    #[test]
    fn pages_keep_their_size_if_keys_are_only_overwritten_or_deleted() {
        for (servers, deletes) in [(1, false), (1, true), (3, false), (3, true)] {
            let mut cluster = Cluster::new(servers);
            (0..500).for_each(|nth| cluster.set(format!("user{nth}")));
            let (seen, largest) = cluster.scan_beside(|cluster, page| {
                cluster.keys.retain(|key, _| !(deletes && page.contains(key)));
                cluster.revision += 1;
                cluster.keys.values_mut().for_each(|revision| *revision = cluster.revision);
            });
            assert_eq!((seen.len(), largest), (500, COUNT as usize));
        }
    }

    #[test]
    fn a_cursor_can_be_repeated_and_an_impossible_one_restarts_the_scan() {
        let mut cluster = Cluster::new(1);
        (0..50).for_each(|nth| cluster.set(format!("user{nth}")));
        let first = cluster.scan(0);
        assert_eq!(cluster.scan(first.0), cluster.scan(first.0));
        assert_eq!(cluster.scan(1 << 51 | first.0), first);
    }

    #[test]
    fn old_cursors_are_forgotten() {
        let mut places = Places::default();
        let place = Place { first: Some("key".into()), ..Place::default() };
        (0..=CURSORS_MAX as u64).for_each(|hash| places.add(0, hash, place.clone()));
        assert!(
            !places.by_hash.contains_key(&(0, 7)) && places.by_hash.contains_key(&(0, CURSORS_MAX as u64))
        );
        assert_eq!(places.bytes, 3 * places.by_hash.len());
    }
}
