//! The names under which Sentinel clients know the primary. Any name means this cluster, but a client heeds only the
//! announcements that have its own.

use std::collections::{BTreeSet, VecDeque};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use raftmap::ReadAndWrite;
use raftmap::api::Call;
use raftmap::node::Node;
use raftmap::state::{LEVEL_OF_RECORDS, Records, RecordsChange};
use tokio::sync::Notify;
use tokio::time::sleep;

/// The name that is known before any client has asked.
const DEFAULT_NAME: &str = "mymaster";
/// The maximum number of other names, at a port and in the records. The oldest one is forgotten first.
const NAMES_MAX: usize = 256;
/// The maximum length of a name that is remembered.
const NAME_BYTES_MAX: usize = 256;

/// The start of the key of a name's record.
const PREFIX: &[u8] = b"redis-primary/";
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause after a write, so that clients with ever new names cause few log entries.
const PAUSE: Duration = Duration::from_secs(1);

/// Names, the one that was asked for last at the end.
#[derive(Default)]
struct Recent(Mutex<VecDeque<String>>);

impl Recent {
    fn lock(&self) -> MutexGuard<'_, VecDeque<String>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a name, unless an announcement cannot contain it: its parts are separated by spaces, so such a name could
    /// direct other clients to any address.
    fn add(&self, name: &[u8]) {
        let Ok(name) = std::str::from_utf8(name) else { return };
        let is_word = (1..=NAME_BYTES_MAX).contains(&name.len())
            && !name.contains(|letter: char| letter.is_whitespace() || letter.is_control());
        if !is_word || name == DEFAULT_NAME {
            return;
        }
        let mut names = self.lock();
        names.retain(|known| known != name);
        if names.len() == NAMES_MAX {
            names.pop_front();
        }
        names.push_back(name.to_owned());
    }
}

/// The names that clients have asked any port for. They are replicated as records, because a client may ask one server
/// and subscribe at another.
pub(crate) struct PrimaryNames {
    node: Node,
    /// Those of this port, which it announces even while no record can be written.
    asked: Recent,
    unshared: Recent,
    has_unshared: Notify,
}

fn key_of(name: &[u8]) -> Vec<u8> {
    [PREFIX, name].concat()
}

/// The change that adds names, and removes the oldest ones to make room.
fn addition(records: &Records, names: &VecDeque<String>) -> RecordsChange {
    let keys = names.iter().map(|name| key_of(name.as_bytes()));
    let new: Vec<_> = keys.filter(|key| records.get(key).is_none()).collect();
    let mut old: Vec<_> = records.below(PREFIX).map(|(name, _)| key_of(name)).collect();
    old.sort_by_cached_key(|key| records.version(key));
    old.truncate((old.len() + new.len()).saturating_sub(NAMES_MAX));
    let mut change = RecordsChange::default();
    old.into_iter().for_each(|key| change.delete(key));
    new.into_iter().for_each(|key| change.set(key, ""));
    change
}

impl PrimaryNames {
    pub(crate) fn new(node: Node) -> Self {
        Self { node, asked: Recent::default(), unshared: Recent::default(), has_unshared: Notify::new() }
    }

    pub(crate) fn remember(&self, name: &[u8]) {
        self.asked.add(name);
        self.unshared.add(name);
        self.has_unshared.notify_one();
    }

    /// All names, the default one first.
    pub(crate) fn all(&self) -> Vec<String> {
        let records = self.node.records();
        let shared = records.below(PREFIX).map(|(name, _)| String::from_utf8_lossy(name).into_owned());
        let others: BTreeSet<String> = shared.chain(self.asked.lock().iter().cloned()).collect();
        std::iter::once(DEFAULT_NAME.to_owned()).chain(others).collect()
    }

    /// Writes the records of new names, as long as the port is open.
    pub(crate) async fn share(&self) {
        loop {
            self.has_unshared.notified().await;
            let names = std::mem::take(&mut *self.unshared.lock());
            let change = addition(&self.node.records(), &names);
            if change.is_empty() {
                continue;
            }
            let call =
                Call { request_id: String::new(), deadline: Instant::now() + WRITE_TIMEOUT, trace: None };
            if self.node.feature_level() < LEVEL_OF_RECORDS
                || self.node.change_records(change, None, call).await.is_err()
            {
                names.iter().for_each(|name| self.remember(name.as_bytes()));
            }
            sleep(PAUSE).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_name_is_kept_once_and_only_if_it_can_be_announced() {
        let names = Recent::default();
        for name in
            ["shop", "mymaster", "shop", "", "mymaster a 1 b 2", "a\n", &"x".repeat(NAME_BYTES_MAX + 1)]
        {
            names.add(name.as_bytes());
        }
        assert_eq!(*names.lock(), ["shop"]);
    }

    #[test]
    fn a_name_in_use_outlasts_many_others() {
        let names = Recent::default();
        for number in 0..3 * NAMES_MAX {
            names.add(number.to_string().as_bytes());
            if number % 100 == 0 {
                names.add(b"shop");
            }
        }
        let all = names.lock();
        assert_eq!(all.len(), NAMES_MAX);
        assert!(all.contains(&"shop".to_owned()) && !all.contains(&"0".to_owned()));
    }
}
