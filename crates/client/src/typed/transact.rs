//! Transactions that name their keys first, all in one map.
//!
//! So one read gives the closure a consistent state, and it needs no `await`. Callers queue in the order of their
//! arrival, which rules out deadlocks.

use std::any::type_name;
use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use super::attempts::{Attempts, Changes};
use super::changes::Change;
use super::error::{closure_is_late, invalid, timed_out};
use super::{AsKey, Key, Map, MapError};
use crate::entry::Entry;
use crate::error::quoted;
use crate::queues::{Keys, Name};

impl<K: Key, V: 'static> Map<K, V> {
    /// Changes several keys atomically. `change` gets those of `keys` that are present, and can insert, change and
    /// remove any of `keys`. If it returns `Ok`, its changes are written, once. Keys keep their expiry times, and
    /// values the fields that `V` does not know. Those fields cannot follow a value to another key, so such a move is
    /// refused: use [`Transaction::move_entry`](super::Transaction::move_entry).
    ///
    /// `change` runs again if another client has changed one of the keys meanwhile, so it should have no other effects.
    ///
    /// The calls of one client queue for each key. The timeout begins after that wait.
    ///
    /// ```no_run
    /// # type Error = Box<dyn std::error::Error + Send + Sync>;
    /// # async fn example(purses: raftmap_client::Map<String, u32>) -> Result<(), Error> {
    /// purses
    ///     .transact(["ann", "bob"], |purses| {
    ///         let ann = purses.get_mut("ann").ok_or("Ann has no purse")?;
    ///         *ann = ann.checked_sub(10).ok_or("Ann has too little")?;
    ///         *purses.entry("bob".into()).or_default() += 10;
    ///         Ok(())
    ///     })
    ///     .await
    /// # }
    /// ```
    ///
    /// # Errors
    /// Nothing is written if `change` fails, if it inserts another key, or if conflicts last for the client's timeout.
    /// A write with an [unknown outcome](MapError::maybe_applied) is not repeated: the call fails.
    pub async fn transact<T, E: From<MapError>>(
        &self,
        keys: impl IntoIterator<Item = impl AsKey<K>>,
        change: impl FnMut(&mut BTreeMap<K, V>) -> Result<T, E>,
    ) -> Result<T, E> {
        self.transact_on(self.sorted_names(keys), None, change).await
    }

    /// Like [`Self::transact`], but each key that `change` inserts or changes expires `ttl` after this write.
    pub async fn transact_with_ttl<T, E: From<MapError>>(
        &self,
        keys: impl IntoIterator<Item = impl AsKey<K>>,
        ttl: Duration,
        change: impl FnMut(&mut BTreeMap<K, V>) -> Result<T, E>,
    ) -> Result<T, E> {
        self.transact_on(self.sorted_names(keys), Some(ttl), change).await
    }

    fn sorted_names(&self, keys: impl IntoIterator<Item = impl AsKey<K>>) -> Vec<Name> {
        let mut names: Vec<_> = keys.into_iter().map(|key| self.name(key.to_stored().into())).collect();
        names.sort_unstable();
        names.dedup();
        names
    }

    async fn transact_on<T, E: From<MapError>>(
        &self,
        names: Vec<Name>,
        ttl: Option<Duration>,
        mut change: impl FnMut(&mut BTreeMap<K, V>) -> Result<T, E>,
    ) -> Result<T, E> {
        let closure = self.client.closure();
        let mut decide = |entries: &[Option<Entry>]| -> Result<(Changes, T), E> {
            let present = entries.iter().flatten().map(|entry| self.decode_both(entry));
            let mut draft = present.collect::<Result<BTreeMap<K, V>, MapError>>()?;
            // Not the stored bytes: another program may have written the same value in another form.
            let before = self.encode_all(&names, &draft)?;
            let result = closure.call(|| change(&mut draft))?;
            let after = self.encode_all(&names, &draft)?.into_iter().enumerate();
            let changes = after.filter(|(place, value)| before[*place] != *value).map(|(place, value)| {
                let stored = entries[place].as_ref().map(|entry| &entry.value);
                let value =
                    value.map(|value| self.keep_fields(&names[place].1, stored, value.into())).transpose()?;
                Ok((place, value.map_or(Change::Remove, |value| Change::Set(value, ttl.into()))))
            });
            let changes = changes.collect::<Result<_, MapError>>()?;
            self.check_nothing_is_lost(&names, entries, &changes)?;
            Ok((changes, result))
        };
        if names.is_empty() {
            return decide(&[]).map(|(_, result)| result);
        }
        // Before the queue, in which it could wait for the call that contains it.
        self.client.check_outside_closure().map_err(MapError::from)?;
        let timeout = self.client.timeouts(None).call;
        let late = || {
            MapError::from(timed_out(&names, timeout, "earlier calls of this client have made no progress"))
        };
        let place = self.client.queues().wait(Keys::updated(&names), timeout).await.ok_or_else(late)?;
        let deadline = Instant::now() + timeout;
        let mut attempts = Attempts::new(&self.client, names.clone(), deadline);
        loop {
            let entries = attempts.read().await.map_err(MapError::from)?;
            place.record_progress();
            let (changes, result) = decide(entries)?;
            if Instant::now() >= deadline {
                return Err(closure_is_late(timeout).into());
            }
            let is_done = changes.is_empty() || attempts.commit(changes).await.map_err(MapError::from)?;
            place.record_progress();
            if is_done {
                return Ok(result);
            }
        }
    }

    fn check_nothing_is_lost(
        &self,
        names: &[Name],
        entries: &[Option<Entry>],
        changes: &Changes,
    ) -> Result<(), MapError> {
        let inserted = changes.iter().find(|(place, _)| entries[*place].is_none());
        let Some((place, Change::Set(value, _))) = inserted else { return Ok(()) };
        let removed = changes.iter().filter(|(_, change)| matches!(change, Change::Remove));
        removed
            .filter_map(|(place, _)| self.removed(&names[*place].1, &entries[*place].as_ref()?.value))
            .try_for_each(|removed| removed.check_not_moved_to(&names[*place].1, type_name::<V>(), value))
    }

    /// The value that each of `names` has in `draft`.
    fn encode_all(&self, names: &[Name], draft: &BTreeMap<K, V>) -> Result<Vec<Option<Bytes>>, MapError> {
        let mut values = vec![None; names.len()];
        for (key, value) in draft {
            let key = Bytes::from(key.encode());
            let unnamed =
                |_| invalid(format!("the transaction sets the key {}: add it to its keys", quoted(&key)));
            let place = names.binary_search_by_key(&&key, |(_, key)| key).map_err(unnamed)?;
            values[place] = Some(self.encode(&key, value)?);
        }
        Ok(values)
    }
}
