//! The `transact` of a map: a transaction that names its keys in advance, so that its closure needs no `await`.
//!
//! Only the final state of the closure's `BTreeMap` counts. Its difference from the first state becomes sets and removals
//! of a [`Transaction`], whose rules for unknown fields, moves and expiry thus apply.
//!
//! For example, a call names `a`, `b`, `c` and `d`, and reads `a` = 1, `b` = 2 and `c` = 3. Its closure sets `a` to 9,
//! removes `b`, and inserts `d` = 2. The commit writes these three keys, but fails if any of the four has changed.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;

use super::error::{invalid, timed_out};
use super::run_transaction::Run;
use super::transaction::Transaction;
use super::{AsKey, Key, Map, MapError};
use crate::error::quoted;
use crate::queues::{Keys, Name};

impl<K: Key, V: 'static> Map<K, V> {
    /// Changes several keys atomically. `change` gets those of `keys` that are present, and can insert, change and
    /// remove any of `keys`. If it returns `Ok`, its changes are written, once. Keys keep their expiry times, and
    /// values the fields that `V` does not know. Those fields cannot follow a value to another key, so such a move is
    /// refused: use [`Transaction::move_entry`].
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
        // In a closure, the call could wait in the queues for the call that contains it.
        if !names.is_empty() {
            self.client.check_outside_closure().map_err(MapError::from)?;
        }
        let timeout = self.client.timeouts(None).call;
        let Some(place) = self.client.queues().wait(Keys::updated(&names), timeout).await else {
            let cause = "earlier calls of this client have made no progress";
            return Err(MapError::from(timed_out(&names, timeout, cause)).into());
        };
        let mut run = Run::of_named_keys(&self.client, Keys::updated(&names), place);
        loop {
            let transaction = run.begin().await?;
            let result = self.change_in(&transaction, &names, ttl, &mut change)?;
            if run.finish(transaction.end(), true).await? {
                return Ok(result);
            }
        }
    }

    /// Runs `change` on the entries that `transaction` has read in advance, and writes the difference to it.
    fn change_in<T, E: From<MapError>>(
        &self,
        transaction: &Transaction,
        names: &[Name],
        ttl: Option<Duration>,
        change: &mut impl FnMut(&mut BTreeMap<K, V>) -> Result<T, E>,
    ) -> Result<T, E> {
        let present = transaction.state(&self.client)?.read_all();
        let decoded = present.iter().map(|entry| self.decode_both(entry));
        let mut draft = decoded.collect::<Result<BTreeMap<K, V>, MapError>>()?;
        // The stored bytes would not do here: another program may have written the same value in another form.
        let before = self.encode_all(names, &draft)?;
        let result = self.client.closure().call(|| change(&mut draft))?;
        let after = self.encode_all(names, &draft)?;
        for (((_, key), old), new) in names.iter().zip(before).zip(after) {
            if new == old {
                continue;
            }
            match new {
                Some(value) => transaction.set_encoded(self, key.clone(), value, ttl)?,
                None => transaction.remove_stored(self, key.clone())?,
            }
        }
        Ok(result)
    }

    /// The value that each of `names` has in `draft`. Fails if `draft` has another key.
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
