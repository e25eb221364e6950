//! The cursors of `SCAN`: where a scan continues, and how many keys its next page has.
//!
//! **Invariant:** a scan returns each key that exists from its start to its end, and it ends if the number of keys is
//! bounded. Both hold even if each call goes to another server.
//!
//! A scan goes from the last key to the first, so it never meets the new keys of a rising ID or time. A cursor has the
//! hash of the next page's first key. The server that returns the cursor remembers that key, and tells the other servers.
//! One that has missed that searches its keys for the hash, and restarts the scan if the key is gone.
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
//! **Each call needs a search,** which forgets the goal, as when servers cannot tell each other. Each search adds 1 to
//! the pace.

use std::sync::{Mutex, OnceLock};

use bytes::Bytes;
use raftmap_redis_data::source::DATABASES;
use raftmap_state::{KeyRange, locked};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::places::{Advance, Goal, Place, Places};
use crate::memory::work_bytes;

/// A cursor has one digit for the pace, and 13 for the hash, because Lua prints no more than 14 digits.
///
/// If two keys have the same hash, a server may remember or find the wrong one, and continue the scan there. With a
/// million keys, that happens once in ten million searches.
const HASHES: u64 = 10_u64.pow(13);
const PACE_MAX: u8 = 9;
/// Up to this pace, pages keep their size. Any scan may need a search or two after a restart.
const FREE_PACE_MAX: u8 = 2;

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

/// Tells the other servers.
type Share = Box<dyn Fn(&Advance) + Send + Sync>;

#[derive(Default)]
pub(crate) struct Cursors {
    places: Mutex<Places>,
    share: OnceLock<Share>,
    /// The position after the page from which the last random key was chosen, by database.
    random_positions: Mutex<[Bytes; DATABASES]>,
}

impl Cursors {
    /// Passes each cursor that this server returns from now on to `share`.
    pub(crate) fn share_by(&self, share: impl Fn(&Advance) + Send + Sync + 'static) {
        self.share.get_or_init(|| Box::new(share));
    }

    /// Remembers a cursor of any server.
    pub(crate) fn record(&self, advance: Advance) {
        locked(&self.places).record(advance);
    }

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
        match locked(&self.places).get(database, hash) {
            Some(place) => Ok(Page { hash, ..Page::new(database, pace, place.clone()) }),
            None => Err(Search { database, pace, hash, revision, found: None }),
        }
    }

    /// The cursor of the page after this one; 0 if there is none.
    pub(super) fn after(&self, page: Page) -> u64 {
        let goal = page.next_goal();
        let Page { database, hash: from_hash, mut pace, place, next, .. } = page;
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
        let to_hash = hash_of(database, &first);
        let advance = Advance {
            database,
            from_hash,
            to_hash,
            place: Place { first: Some(first), since: place.since, goal },
        };
        self.share.get().inspect(|share| share(&advance));
        self.record(advance);
        u64::from(pace) * HASHES + to_hash
    }

    pub(super) fn random_position(&self, database: usize) -> Bytes {
        locked(&self.random_positions)[database].clone()
    }

    pub(super) fn set_random_position(&self, database: usize, position: Bytes) {
        locked(&self.random_positions)[database] = position;
    }
}

/// Looks for the key of an unknown cursor.
pub(super) struct Search {
    database: usize,
    pace: u8,
    hash: u64,
    revision: u64,
    found: Option<Bytes>,
}

impl Search {
    /// Takes the next key, from the last one down. Returns whether it wants more.
    pub(super) fn take(&mut self, key: &[u8]) -> bool {
        if hash_of(self.database, key) == self.hash {
            // Copied, so that the key does not keep its block in memory.
            self.found = Some(Bytes::copy_from_slice(key));
        }
        self.found.is_none()
    }

    /// Begins the page that it has found, or the first one.
    pub(super) fn into_page(self) -> Page {
        let place = Place { first: self.found, since: self.revision, goal: None };
        Page::new(self.database, PACE_MAX.min(self.pace + 1), place)
    }
}

/// Decides where a page ends.
#[derive(Default)]
pub(super) struct Page {
    database: usize,
    /// That of its cursor; 0 if the cursor was not known.
    hash: u64,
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

    use std::sync::Arc;

    use super::*;

    const COUNT: u32 = 10;

    /// Keys with their revisions, and servers. Each call goes to the next server.
    #[derive(Default)]
    struct Cluster {
        keys: BTreeMap<Bytes, u64>,
        revision: u64,
        servers: VecDeque<Arc<Cursors>>,
        searches: usize,
    }

    impl Cluster {
        fn new(servers: usize) -> Self {
            Self { servers: (0..servers).map(|_| Arc::default()).collect(), ..Self::default() }
        }

        /// Its servers tell each other their cursors.
        fn linked(servers: usize) -> Self {
            let cluster = Self::new(servers);
            for cursors in &cluster.servers {
                let all = Vec::from_iter(cluster.servers.iter().map(Arc::downgrade));
                cursors.share_by(move |advance| {
                    let mut message = Vec::new();
                    advance.encode(&mut message);
                    let received = Advance::decode(&mut message.into()).unwrap();
                    all.iter().for_each(|it| it.upgrade().unwrap().record(received.clone()));
                });
            }
            cluster
        }

        fn set(&mut self, key: String) {
            self.revision += 1;
            self.keys.insert(key.into(), self.revision);
        }

        fn scan(&mut self, cursor: u64) -> (u64, Vec<Bytes>) {
            self.servers.rotate_left(1);
            let (cursors, all) = (&self.servers[0], || self.keys.iter().rev());
            let mut page = cursors.page(0, cursor, self.revision).unwrap_or_else(|mut search| {
                self.searches += 1;
                all().all(|(key, _)| search.take(key));
                search.into_page()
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
        let cases = [(1, false), (3, false), (3, true)]
            .into_iter()
            .flat_map(|servers| orders.map(|order| (servers, order)));
        for (((servers, are_linked), order), per_call) in
            cases.flat_map(|case| [5, 10, 11, 300].map(|rate| (case, rate)))
        {
            let mut cluster = if are_linked { Cluster::linked(servers) } else { Cluster::new(servers) };
            let name = |nth| format!("job:{:09}", order(nth));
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
            let mut cluster = Cluster::linked(servers);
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
    fn only_the_first_page_after_a_restart_needs_a_search() {
        for servers in [1, 3] {
            let mut cluster = Cluster::linked(servers);
            (0..1000).for_each(|nth| cluster.set(format!("user{nth}")));
            let mut pages = 0..;
            let (_, largest) = cluster.scan_beside(|cluster, _| {
                let page = pages.next().unwrap();
                (0..5).for_each(|nth| cluster.set(format!("user{}", (page * 5 + nth) * 7919 % 100_003)));
                if page == 20 {
                    cluster.servers = Cluster::linked(servers).servers;
                }
            });
            assert_eq!((cluster.searches, largest), (1, COUNT as usize), "{servers} servers");
        }
    }
}
