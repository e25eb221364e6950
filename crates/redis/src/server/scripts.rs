//! The scripts that `EVALSHA` can run. The [mesh](crate::relay::mesh) copies them to all servers.
//!
//! **Invariant:** a server keeps no script whose *stamp* is at or before the last `SCRIPT FLUSH` that it knows of. The
//! stamp says when a client last sent the script. It is cluster time, raised where needed to keep the order of what this
//! server has seen: a hybrid logical clock.
//!
//! For example, all servers have script A with stamp 100. Server 3 is cut off, misses a flush at 120, and gets script B at
//! 130. When it reconnects, it sends both scripts. The others ignore A and keep B. Server 3 learns of the flush, and
//! removes only A.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use foldhash::HashMap;
use raftmap_redis_data::refusal::Refusal;
use raftmap_redis_lua::{Script, hash};
use raftmap_state::locked;

/// How many scripts of `SCRIPT LOAD` are kept, and how many bytes of them.
const LOADED_MAX: (usize, usize) = (16_384, 32 << 20);
/// The same for `EVAL`. Its scripts have their own room, so that a program that generates them evicts no loaded ones.
const EVALUATED_MAX: (usize, usize) = (4096, 16 << 20);

/// A script as servers keep and exchange it.
#[derive(Clone, Debug)]
pub(crate) struct Known {
    pub(crate) script: Arc<Script>,
    pub(crate) stamp: u64,
    /// Whether it came by `SCRIPT LOAD`.
    pub(crate) is_loaded: bool,
    /// Stands for the user who has sent it; 0 if that is not known.
    pub(crate) owner: u64,
}

/// Some scripts of a server, and the stamp of the last flush that it knows.
#[derive(Clone, Debug, Default)]
pub(crate) struct ScriptBatch {
    pub(crate) flushed: u64,
    pub(crate) scripts: Vec<Known>,
}

struct Entry {
    known: Known,
    /// Whether it was used since eviction last passed it.
    is_used: bool,
    /// The users in whose shares the script counts.
    owners: Vec<u64>,
}

/// The scripts of one user.
#[derive(Default)]
struct Share {
    order: VecDeque<String>,
    bytes: usize,
}

/// Scripts by their hashes. Eviction takes from the user with the largest share, so that none can push out another's
/// scripts. It takes the oldest one, but gives those in use a second chance.
#[derive(Default)]
struct Pool {
    entries: HashMap<String, Entry>,
    shares: HashMap<u64, Share>,
}

impl Pool {
    fn get(&mut self, hash: &str) -> Option<&mut Known> {
        let entry = self.entries.get_mut(hash)?;
        entry.is_used = true;
        Some(&mut entry.known)
    }

    fn insert(&mut self, known: Known, limits: (usize, usize)) {
        let (hash, owner, stamp) = (known.script.hash.clone(), known.owner, known.stamp);
        let entry =
            self.entries.entry(hash.clone()).or_insert(Entry { known, is_used: false, owners: Vec::new() });
        entry.known.stamp = entry.known.stamp.max(stamp);
        if entry.owners.contains(&owner) {
            return;
        }
        entry.owners.push(owner);
        let bytes = entry.known.script.source.len();
        self.make_room(bytes, limits);
        let share = self.shares.entry(owner).or_default();
        share.order.push_back(hash);
        share.bytes += bytes;
    }

    fn make_room(&mut self, bytes: usize, (count_max, bytes_max): (usize, usize)) {
        loop {
            let is_full = self.shares.values().map(|share| share.order.len()).sum::<usize>() >= count_max;
            if !is_full && self.shares.values().map(|share| share.bytes).sum::<usize>() + bytes <= bytes_max {
                return;
            }
            let size = |share: &Share| if is_full { share.order.len() } else { share.bytes };
            let Some((owner, share)) = self.shares.iter_mut().max_by_key(|(_, share)| size(share)) else {
                return;
            };
            let Some(oldest) = share.order.pop_front() else { return };
            let entry = self.entries.get_mut(&oldest).expect("each script of a share has an entry");
            if std::mem::take(&mut entry.is_used) {
                share.order.push_back(oldest);
                continue;
            }
            share.bytes -= entry.known.script.source.len();
            entry.owners.retain(|other| other != owner);
            if entry.owners.is_empty() {
                self.entries.remove(&oldest);
            }
        }
    }

    fn remove_up_to(&mut self, stamp: u64) {
        self.entries.retain(|_, entry| entry.known.stamp > stamp);
        for share in self.shares.values_mut() {
            share.order.retain(|hash| self.entries.contains_key(hash));
            share.bytes = share.order.iter().map(|hash| self.entries[hash].known.script.source.len()).sum();
        }
    }

    fn oldest_first(&self) -> impl Iterator<Item = Known> {
        let hashes =
            self.shares.iter().flat_map(|(owner, share)| share.order.iter().map(|hash| (*owner, hash)));
        hashes.map(|(owner, hash)| Known { owner, ..self.entries[hash].known.clone() })
    }
}

#[derive(Default)]
struct Cache {
    loaded: Pool,
    evaluated: Pool,
    flushed: u64,
    /// The highest stamp that this server has seen.
    latest: u64,
}

impl Cache {
    fn get(&mut self, hash: &str) -> Option<&mut Known> {
        self.loaded.get(hash).or_else(|| self.evaluated.get(hash))
    }

    /// The stamp for a script that a client sends now.
    fn stamp(&mut self, now_ms: u64) -> u64 {
        let stamp = now_ms.max(self.flushed.saturating_add(1));
        self.latest = self.latest.max(stamp);
        stamp
    }

    fn insert(&mut self, known: Known) {
        self.latest = self.latest.max(known.stamp);
        match known.is_loaded {
            _ if known.stamp <= self.flushed => {}
            true => self.loaded.insert(known, LOADED_MAX),
            false => self.evaluated.insert(known, EVALUATED_MAX),
        }
    }

    fn flush_up_to(&mut self, stamp: u64) {
        if stamp > self.flushed {
            (self.flushed, self.latest) = (stamp, self.latest.max(stamp));
            self.loaded.remove_up_to(stamp);
            self.evaluated.remove_up_to(stamp);
        }
    }
}

#[derive(Default)]
pub(crate) struct Scripts(Mutex<Cache>);

/// A hash as scripts have it, if the word can be one.
fn normalized(hash: &[u8]) -> Option<String> {
    const DIGITS: usize = 40;
    (hash.len() == DIGITS).then(|| String::from_utf8_lossy(hash).to_ascii_lowercase())
}

impl Scripts {
    /// Keeps the script of `EVAL`. If it is new, also returns what to tell the other servers.
    pub(crate) fn add_evaluated(
        &self,
        source: &[u8],
        owner: impl FnOnce() -> u64,
        now_ms: u64,
    ) -> Result<(Arc<Script>, Option<ScriptBatch>), Refusal> {
        let (hash, mut cache) = (hash(source), locked(&self.0));
        let stamp = cache.stamp(now_ms);
        // SHA-1 has collisions.
        if let Some(known) = cache.get(&hash).filter(|known| known.script.source == source) {
            known.stamp = known.stamp.max(stamp);
            return Ok((Arc::clone(&known.script), None));
        }
        drop(cache);
        let script = Arc::new(Script::parse(source)?);
        Ok((Arc::clone(&script), Some(self.add(script, false, owner(), now_ms))))
    }

    /// Keeps a script that a client has sent. Returns what to tell the other servers.
    pub(crate) fn add(&self, script: Arc<Script>, is_loaded: bool, owner: u64, now_ms: u64) -> ScriptBatch {
        let mut cache = locked(&self.0);
        let known = Known { script, stamp: cache.stamp(now_ms), is_loaded, owner };
        cache.insert(known.clone());
        ScriptBatch { flushed: cache.flushed, scripts: vec![known] }
    }

    /// Looks a script up by its hash, in upper or lower case.
    pub(crate) fn find(&self, hash: &[u8]) -> Option<Arc<Script>> {
        let hash = normalized(hash)?;
        locked(&self.0).get(&hash).map(|known| Arc::clone(&known.script))
    }

    /// Whether a word can be a hash, but is none of a script here.
    pub(crate) fn lacks(&self, hash: &[u8]) -> bool {
        normalized(hash).is_some_and(|hash| locked(&self.0).get(&hash).is_none())
    }

    /// The scripts with these hashes, as far as they are known.
    pub(crate) fn select<'a>(&self, hashes: impl IntoIterator<Item = &'a [u8]>) -> ScriptBatch {
        let mut cache = locked(&self.0);
        let scripts = hashes.into_iter().filter_map(|hash| cache.get(&normalized(hash)?).cloned()).collect();
        ScriptBatch { flushed: cache.flushed, scripts }
    }

    pub(crate) fn all(&self) -> ScriptBatch {
        let cache = locked(&self.0);
        let scripts = cache.loaded.oldest_first().chain(cache.evaluated.oldest_first()).collect();
        ScriptBatch { flushed: cache.flushed, scripts }
    }

    /// Takes over what another server knows.
    pub(crate) fn merge(&self, batch: ScriptBatch) {
        let mut cache = locked(&self.0);
        cache.flush_up_to(batch.flushed);
        batch.scripts.into_iter().for_each(|known| cache.insert(known));
    }

    pub(crate) fn count(&self) -> usize {
        let Cache { loaded, evaluated, .. } = &*locked(&self.0);
        loaded.entries.len()
            + evaluated.entries.keys().filter(|hash| !loaded.entries.contains_key(*hash)).count()
    }

    pub(crate) fn latest_stamp(&self) -> u64 {
        locked(&self.0).latest
    }

    /// Removes all scripts, and later refuses those up to `stamp`. Returns what to tell the other servers.
    pub(crate) fn flush(&self, stamp: u64) -> ScriptBatch {
        let mut cache = locked(&self.0);
        let flushed = cache.latest.max(stamp);
        cache.flush_up_to(flushed);
        ScriptBatch { flushed, scripts: Vec::new() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load(scripts: &Scripts, source: &str, now_ms: u64) -> ScriptBatch {
        scripts.add(Arc::new(Script::parse(source.as_bytes()).unwrap()), true, 1, now_ms)
    }

    fn has(scripts: &Scripts, source: &str) -> bool {
        scripts.find(hash(source.as_bytes()).to_uppercase().as_bytes()).is_some()
    }

    #[test]
    fn a_server_that_has_missed_a_flush_keeps_only_later_scripts() {
        let (one, other) = (Scripts::default(), Scripts::default());
        other.merge(load(&one, "return 'old'", 10));
        one.flush(20);
        load(&other, "return 'new'", 30);
        one.merge(other.all());
        other.merge(one.all());
        for server in [one, other] {
            assert!(!has(&server, "return 'old'") && has(&server, "return 'new'"));
        }
    }

    #[test]
    fn the_order_of_loads_and_flushes_holds_if_clocks_differ() {
        let (ahead, behind) = (Scripts::default(), Scripts::default());
        behind.merge(load(&ahead, "return 1", 1000));
        ahead.merge(behind.flush(10));
        ahead.merge(load(&behind, "return 2", 11));
        for server in [ahead, behind] {
            assert!(!has(&server, "return 1") && has(&server, "return 2"));
        }
    }

    #[test]
    fn no_user_evicts_the_scripts_of_another_even_at_a_server_that_got_them_later() {
        let (first, scripts) = (Scripts::default(), Scripts::default());
        let load_as_other = |at: &Scripts, source: &str| {
            at.add(Arc::new(Script::parse(source.as_bytes()).unwrap()), true, 2, 1)
        };
        load_as_other(&first, "return 'shared'");
        load(&first, "return 'shared'", 1);
        load(&first, "return 'own'", 1);
        scripts.merge(first.all());
        for (count, padding) in [(LOADED_MAX.0 + 10, 0), (80, 500_000)] {
            for number in 0..count {
                load_as_other(&scripts, &format!("return {number}{}", " ".repeat(padding)));
            }
        }
        assert!(
            has(&scripts, "return 'shared'") && has(&scripts, "return 'own'") && !has(&scripts, "return 0")
        );
    }

    #[test]
    fn generated_scripts_evict_neither_loaded_ones_nor_those_in_use() {
        let scripts = Scripts::default();
        load(&scripts, "return 'loaded'", 1);
        scripts.add_evaluated(b"return 'used'", || 1, 1).unwrap();
        for (count, padding) in [(3 * EVALUATED_MAX.0, 0), (100, 500_000)] {
            for number in 0..count {
                scripts
                    .add_evaluated(format!("return {number}{}", " ".repeat(padding)).as_bytes(), || 1, 2)
                    .unwrap();
                assert!(has(&scripts, "return 'used'"));
            }
            let pool = &locked(&scripts.0).evaluated;
            let share = &pool.shares[&1];
            assert!(pool.entries.len() <= EVALUATED_MAX.0 && share.bytes <= EVALUATED_MAX.1);
            assert_eq!(
                share.bytes,
                pool.oldest_first().map(|known| known.script.source.len()).sum::<usize>()
            );
        }
        assert!(has(&scripts, "return 'loaded'") && !has(&scripts, "return 0"));
    }
}
