//! The scripts that `EVALSHA` can run. The [mesh](crate::relay::mesh) copies them to all servers.
//!
//! Each script has a *stamp* for when a client last sent it, and `SCRIPT FLUSH` removes those up to its own stamp. So a
//! server that has missed a flush neither brings old scripts back, nor loses those that it has got since. A stamp is
//! cluster time, raised where needed to keep the order of what this server has seen: a hybrid logical clock.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use foldhash::HashMap;
use raftmap_redis_data::refusal::Refusal;
use raftmap_redis_lua::{Script, hash};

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
}

/// Scripts by their hashes. Eviction takes the oldest one, but gives those in use a second chance.
#[derive(Default)]
struct Pool {
    entries: HashMap<String, Entry>,
    order: VecDeque<String>,
    bytes: usize,
}

impl Pool {
    fn get(&mut self, hash: &str) -> Option<&mut Known> {
        let entry = self.entries.get_mut(hash)?;
        entry.is_used = true;
        Some(&mut entry.known)
    }

    fn insert(&mut self, known: Known, (count_max, bytes_max): (usize, usize)) {
        let hash = known.script.hash.clone();
        if let Some(entry) = self.entries.get_mut(&hash) {
            entry.known.stamp = entry.known.stamp.max(known.stamp);
            return;
        }
        self.bytes += known.script.source.len();
        while (self.entries.len() >= count_max || self.bytes > bytes_max)
            && let Some(oldest) = self.order.pop_front()
        {
            if self.entries.get_mut(&oldest).is_some_and(|entry| std::mem::take(&mut entry.is_used)) {
                self.order.push_back(oldest);
            } else if let Some(entry) = self.entries.remove(&oldest) {
                self.bytes -= entry.known.script.source.len();
            }
        }
        self.order.push_back(hash.clone());
        self.entries.insert(hash, Entry { known, is_used: false });
    }

    fn remove_up_to(&mut self, stamp: u64) {
        self.entries.retain(|_, entry| entry.known.stamp > stamp);
        self.order.retain(|hash| self.entries.contains_key(hash));
        self.bytes = self.entries.values().map(|entry| entry.known.script.source.len()).sum();
    }

    fn oldest_first(&self) -> impl Iterator<Item = Known> {
        self.order.iter().filter_map(|hash| self.entries.get(hash)).map(|entry| entry.known.clone())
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
    fn lock(&self) -> MutexGuard<'_, Cache> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Keeps the script of `EVAL`. If it is new, also returns what to tell the other servers.
    pub(crate) fn add_evaluated(
        &self,
        source: &[u8],
        now_ms: u64,
    ) -> Result<(Arc<Script>, Option<ScriptBatch>), Refusal> {
        let (hash, mut cache) = (hash(source), self.lock());
        let stamp = cache.stamp(now_ms);
        // SHA-1 has collisions.
        if let Some(known) = cache.get(&hash).filter(|known| known.script.source == source) {
            known.stamp = known.stamp.max(stamp);
            return Ok((Arc::clone(&known.script), None));
        }
        drop(cache);
        let script = Arc::new(Script::parse(source)?);
        Ok((Arc::clone(&script), Some(self.add(script, false, now_ms))))
    }

    /// Keeps a script that a client has sent. Returns what to tell the other servers.
    pub(crate) fn add(&self, script: Arc<Script>, is_loaded: bool, now_ms: u64) -> ScriptBatch {
        let mut cache = self.lock();
        let known = Known { script, stamp: cache.stamp(now_ms), is_loaded };
        cache.insert(known.clone());
        ScriptBatch { flushed: cache.flushed, scripts: vec![known] }
    }

    /// Looks a script up by its hash, in upper or lower case.
    pub(crate) fn find(&self, hash: &[u8]) -> Option<Arc<Script>> {
        let hash = normalized(hash)?;
        self.lock().get(&hash).map(|known| Arc::clone(&known.script))
    }

    /// Whether a word can be a hash, but is none of a script here.
    pub(crate) fn lacks(&self, hash: &[u8]) -> bool {
        normalized(hash).is_some_and(|hash| self.lock().get(&hash).is_none())
    }

    /// The scripts with these hashes, as far as they are known.
    pub(crate) fn select<'a>(&self, hashes: impl IntoIterator<Item = &'a [u8]>) -> ScriptBatch {
        let mut cache = self.lock();
        let scripts = hashes.into_iter().filter_map(|hash| cache.get(&normalized(hash)?).cloned()).collect();
        ScriptBatch { flushed: cache.flushed, scripts }
    }

    pub(crate) fn all(&self) -> ScriptBatch {
        let cache = self.lock();
        let scripts = cache.loaded.oldest_first().chain(cache.evaluated.oldest_first()).collect();
        ScriptBatch { flushed: cache.flushed, scripts }
    }

    /// Takes over what another server knows.
    pub(crate) fn merge(&self, batch: ScriptBatch) {
        let mut cache = self.lock();
        cache.flush_up_to(batch.flushed);
        batch.scripts.into_iter().for_each(|known| cache.insert(known));
    }

    pub(crate) fn latest_stamp(&self) -> u64 {
        self.lock().latest
    }

    /// Removes all scripts, and later refuses those up to `stamp`. Returns what to tell the other servers.
    pub(crate) fn flush(&self, stamp: u64) -> ScriptBatch {
        let mut cache = self.lock();
        let flushed = cache.latest.max(stamp);
        cache.flush_up_to(flushed);
        ScriptBatch { flushed, scripts: Vec::new() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load(scripts: &Scripts, source: &str, now_ms: u64) -> ScriptBatch {
        scripts.add(Arc::new(Script::parse(source.as_bytes()).unwrap()), true, now_ms)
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
    fn generated_scripts_evict_neither_loaded_ones_nor_those_in_use() {
        let scripts = Scripts::default();
        load(&scripts, "return 'loaded'", 1);
        scripts.add_evaluated(b"return 'used'", 1).unwrap();
        for (count, padding) in [(3 * EVALUATED_MAX.0, 0), (100, 500_000)] {
            for number in 0..count {
                scripts
                    .add_evaluated(format!("return {number}{}", " ".repeat(padding)).as_bytes(), 2)
                    .unwrap();
                assert!(has(&scripts, "return 'used'"));
            }
            let pool = &scripts.lock().evaluated;
            assert!(pool.order.len() <= EVALUATED_MAX.0 && pool.bytes <= EVALUATED_MAX.1);
            assert_eq!(pool.bytes, pool.oldest_first().map(|known| known.script.source.len()).sum::<usize>());
        }
        assert!(has(&scripts, "return 'loaded'") && !has(&scripts, "return 0"));
    }
}
