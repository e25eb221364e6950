//! The names under which Sentinel clients know the primary. Any name means this cluster, but a client heeds only the
//! announcements that have its own.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use raftmap_node::api::Call;
use raftmap_node::node::Node;
use raftmap_state::{Records, RecordsChange, locked};
use tokio::sync::Notify;
use tokio::time::sleep;

/// The name that is known before any client has asked.
const DEFAULT_NAME: &str = "mymaster";
/// The maximum number of other names, at a port and in the records. The user with the most loses its oldest one.
const NAMES_MAX: usize = 256;
/// The maximum length of a name that is remembered.
const NAME_BYTES_MAX: usize = 256;

/// The start of the key of a name's record.
const PREFIX: &[u8] = b"redis-primary/";
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause after a write, so that clients with ever new names cause few log entries.
const PAUSE: Duration = Duration::from_secs(1);

/// Names with the numbers of their users, the one that was asked for last at the end.
type Names = Vec<(String, u64)>;

/// Removes a name if there are too many.
fn take_excess(names: &mut Names) -> Option<String> {
    names.get(NAMES_MAX)?;
    let mut users = Vec::from_iter(names.iter().map(|(_, user)| *user));
    users.sort_unstable();
    let most = users.chunk_by(u64::eq).max_by_key(|of_one| of_one.len())?[0];
    Some(names.remove(names.iter().position(|(_, user)| *user == most)?).0)
}

#[derive(Default)]
struct Recent(Mutex<Names>);

impl Recent {
    /// Adds a name, unless an announcement cannot contain it: its parts are separated by spaces, so such a name could
    /// direct other clients to any address.
    fn add(&self, name: &[u8], user: u64) {
        let Ok(name) = std::str::from_utf8(name) else { return };
        let is_word = (1..=NAME_BYTES_MAX).contains(&name.len())
            && !name.contains(|letter: char| letter.is_whitespace() || letter.is_control());
        if !is_word || name == DEFAULT_NAME {
            return;
        }
        let mut names = locked(&self.0);
        names.retain(|known| known.0 != name || known.1 != user);
        names.push((name.to_owned(), user));
        take_excess(&mut names);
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

fn key_of(name: &str) -> Vec<u8> {
    [PREFIX, name.as_bytes()].concat()
}

/// The change that adds names, and removes others to make room. The value of a record is its user, if that is known.
fn addition(records: &Records, names: &Names) -> RecordsChange {
    let user_of = |value: &[u8]| value.first_chunk().copied().map_or(0, u64::from_le_bytes);
    let stored = records
        .below(PREFIX)
        .map(|(name, value)| (String::from_utf8_lossy(name).into_owned(), user_of(value)));
    let mut all = Vec::from_iter(stored);
    all.sort_by_cached_key(|(name, _)| records.version(&key_of(name)));
    for new in names {
        if all.iter().all(|(name, _)| *name != new.0) {
            all.push(new.clone());
            take_excess(&mut all);
        }
    }
    let mut change = RecordsChange::default();
    let removed =
        records.below(PREFIX).filter(|(old, _)| all.iter().all(|(name, _)| name.as_bytes() != *old));
    removed.for_each(|(name, _)| change.delete([PREFIX, name].concat()));
    let added = all.iter().filter(|(name, _)| records.get(&key_of(name)).is_none());
    added.for_each(|(name, user)| change.set(key_of(name), user.to_le_bytes().to_vec()));
    change
}

impl PrimaryNames {
    pub(crate) fn new(node: Node) -> Self {
        Self { node, asked: Recent::default(), unshared: Recent::default(), has_unshared: Notify::new() }
    }

    pub(crate) fn remember(&self, name: &[u8], user: u64) {
        self.asked.add(name, user);
        self.unshared.add(name, user);
        self.has_unshared.notify_one();
    }

    /// All names, the default one first.
    pub(crate) fn all(&self) -> Vec<String> {
        let records = self.node.records();
        let shared = records.below(PREFIX).map(|(name, _)| String::from_utf8_lossy(name).into_owned());
        let others: BTreeSet<String> =
            shared.chain(locked(&self.asked.0).iter().map(|(name, _)| name.clone())).collect();
        std::iter::once(DEFAULT_NAME.to_owned()).chain(others).collect()
    }

    /// Writes the records of new names, as long as the port is open.
    pub(crate) async fn share(&self) {
        loop {
            self.has_unshared.notified().await;
            let names = std::mem::take(&mut *locked(&self.unshared.0));
            let change = addition(&self.node.records(), &names);
            if change.is_empty() {
                continue;
            }
            let call =
                Call { request_id: String::new(), deadline: Instant::now() + WRITE_TIMEOUT, trace: None };
            if self.node.change_records(change, None, call).await.is_err() {
                names.iter().for_each(|(name, user)| self.remember(name.as_bytes(), *user));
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
            names.add(name.as_bytes(), 1);
        }
        assert_eq!(*locked(&names.0), [("shop".to_owned(), 1)]);
    }

    #[test]
    fn a_name_in_use_outlasts_many_others_and_so_does_that_of_another_user() {
        let names = Recent::default();
        names.add(b"blog", 2);
        for number in 0..3 * NAMES_MAX {
            names.add(number.to_string().as_bytes(), 1);
            if number % 100 == 0 {
                names.add(b"shop", 1);
            }
        }
        let all = locked(&names.0);
        assert_eq!(all.len(), NAMES_MAX);
        assert_eq!(["shop", "blog", "0"].map(|name| all.iter().any(|it| it.0 == name)), [true, true, false]);
    }
}
