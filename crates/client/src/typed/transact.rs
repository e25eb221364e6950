//! Read, change, write: optimistic transactions that are repeated after a conflict.
//!
//! A transaction names its keys first. So one read gives the function a consistent state, and the function needs no
//! `await`. Callers can take turns in key order, which rules out deadlocks.
//!
//! Between clients, pauses make fairness likely. A lock for each contended key would be a hidden key in the user's map,
//! and every writer would have to know about it.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use raftmap_proto::v1::failure::Code;
use tokio::time::Instant;

use super::error::{invalid, not_applied, quoted};
use super::{AsKey, Key, Map, MapError};
use crate::client::Client;
use crate::entry::Entry;
use crate::txn::{Expected, Operation, Txn};

/// The longest pause after conflicts: in round trips, and as a fraction of the timeout.
const PAUSE_ROUND_TRIPS: u32 = 64;
const PAUSE_FRACTION: u32 = 10;
/// How many keys a message names.
const NAMED_KEYS_MAX: usize = 3;

/// The keys to write, by their place among those that were read, each with its new value. `None`: remove it.
type Writes = Vec<(usize, Option<Bytes>)>;

impl<K: Key, V: 'static> Map<K, V> {
    /// Replaces the value of `key` by the result of `change`, atomically and once. Returns the new value. The key keeps
    /// its expiry time.
    ///
    /// `change` runs again if another client has changed the key meanwhile, so it should have no other effects.
    ///
    /// # Errors
    /// See [`Self::transact`].
    pub async fn update(
        &self,
        key: impl AsKey<K>,
        mut change: impl FnMut(Option<V>) -> V,
    ) -> Result<V, MapError> {
        let keys = [Bytes::from(key.to_stored())];
        let decide = |entries: &[Option<Entry>]| {
            let value = change(entries[0].as_ref().map(|entry| self.decode(entry)).transpose()?);
            Ok((vec![(0, Some(self.encode(&keys[0], &value)?))], value))
        };
        run(&self.client, &keys, decide).await
    }

    /// Changes several keys atomically. `change` gets those of `keys` that are present, and can insert, change and
    /// remove any of `keys`. If it returns `Ok`, its changes are written, once. Keys keep their expiry times.
    ///
    /// `change` runs again if another client has changed one of the keys meanwhile, so it should have no other effects.
    ///
    /// The calls of one client take turns for each key. The timeout begins with the turn.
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
        mut change: impl FnMut(&mut BTreeMap<K, V>) -> Result<T, E>,
    ) -> Result<T, E> {
        let mut keys: Vec<Bytes> = keys.into_iter().map(|key| key.to_stored().into()).collect();
        keys.sort_unstable();
        keys.dedup();
        let decide = |entries: &[Option<Entry>]| {
            let present = entries.iter().flatten().map(|entry| self.decode_both(entry));
            let mut draft = present.collect::<Result<BTreeMap<K, V>, MapError>>()?;
            // Not the stored bytes: another program may have written the same value in another form.
            let before = self.encode_all(&keys, &draft)?;
            let result = change(&mut draft)?;
            let after = self.encode_all(&keys, &draft)?.into_iter().enumerate();
            Ok((after.filter(|(place, value)| before[*place] != *value).collect(), result))
        };
        run(&self.client, &keys, decide).await
    }

    /// The value that each of `keys` has in `draft`.
    fn encode_all(&self, keys: &[Bytes], draft: &BTreeMap<K, V>) -> Result<Vec<Option<Bytes>>, MapError> {
        let mut values = vec![None; keys.len()];
        for (key, value) in draft {
            let key = Bytes::from(key.encode());
            let unnamed =
                |_| invalid(format!("the transaction sets the key {}: add it to its keys", quoted(&key)));
            values[keys.binary_search(&key).map_err(unnamed)?] = Some(self.encode(&key, value)?);
        }
        Ok(values)
    }
}

/// Reads `keys`, which are sorted and distinct, and writes what `decide` returns if none of them has changed since.
async fn run<T, E: From<MapError>>(
    client: &Client,
    keys: &[Bytes],
    mut decide: impl FnMut(&[Option<Entry>]) -> Result<(Writes, T), E>,
) -> Result<T, E> {
    if keys.is_empty() {
        return decide(&[]).map(|(_, result)| result);
    }
    let timeout = client.timeouts(None).call;
    let turn = client.turns().take(client.map_name(), keys, timeout).await;
    let turn =
        turn.ok_or_else(|| timed_out(keys, timeout, "earlier calls of this client have made no progress"))?;
    let (started, mut conflicts, mut round_trip, mut known) = (Instant::now(), 0, timeout, None);
    // In another cluster, the same revision of a key can have another value.
    let mut pinned = client.pinned();
    loop {
        let entries = match known.take() {
            Some(entries) => entries,
            None => client.get_many(keys.iter().cloned()).await.map_err(MapError::from)?.entries,
        };
        turn.record_progress();
        let (writes, result) = decide(&entries)?;
        if writes.is_empty() {
            return Ok(result);
        }
        let sent = Instant::now();
        let answer = match commit(&pinned, keys, &entries, &writes, true).await {
            // The first release knows no conditions on the expiry, but cannot change one without a new revision either.
            Err(error) if !error.maybe_applied() && error.cause().field == "conditions.expected" => {
                commit(&pinned, keys, &entries, &writes, false).await
            }
            Err(error) if !error.maybe_applied() && pinned.is_stranded() => {
                pinned = client.pinned();
                continue;
            }
            answer => answer,
        };
        let answer = answer.map_err(MapError::from)?;
        turn.record_progress();
        if answer.succeeded {
            return Ok(result);
        }
        conflicts += 1;
        if started.elapsed() >= timeout {
            return Err(
                timed_out(keys, timeout, &format!("other clients were faster {conflicts} times")).into()
            );
        }
        // The shortest one, because others may include an election.
        round_trip = round_trip.min(sent.elapsed());
        if ends_series(conflicts) {
            let limit = (round_trip * PAUSE_ROUND_TRIPS).min(timeout / PAUSE_FRACTION);
            tokio::time::sleep(limit.mul_f64(fastrand::f64())).await;
        } else {
            known = Some(answer.results.into_iter().map(|result| result.entry).collect());
        }
    }
}

/// The transaction that applies `writes` if `keys` still have these entries, and otherwise returns the current ones.
fn commit<'a>(
    client: &'a Client,
    keys: &[Bytes],
    entries: &[Option<Entry>],
    writes: &Writes,
    checks_expiry: bool,
) -> Txn<'a> {
    let mut txn = client.txn();
    for (key, entry) in keys.iter().zip(entries) {
        let expected = entry.as_ref().map_or(Expected::Absent, |entry| Expected::Revision(entry.revision));
        txn = txn.when(key.clone(), expected).otherwise(Operation::get(key.clone()));
    }
    for (place, value) in writes.iter().cloned() {
        let key = &keys[place];
        let Some(value) = value else {
            txn = txn.then(Operation::delete(key.clone()));
            continue;
        };
        txn = txn.then(Operation::put(key.clone(), value));
        if let Some(Entry { expires_at_ms, .. }) = entries[place] {
            // A new expiry time leaves the revision as it is.
            if checks_expiry {
                txn = txn.when(key.clone(), Expected::ExpiresAt(expires_at_ms));
            }
            if let Some(time_ms) = expires_at_ms {
                txn = txn.then(Operation::expire_at(key.clone(), time_ms));
            }
        }
    }
    txn
}

/// Whether a call pauses after this many conflicts. It makes 2 attempts in a row, then 3, then 4. An attempt that follows
/// a conflict at once needs no read, so it beats new calls, and a longer series beats shorter ones.
fn ends_series(conflicts: u32) -> bool {
    (2..).map(|length| length * (length + 1) / 2 - 1).find(|end| *end >= conflicts) == Some(conflicts)
}

fn timed_out(keys: &[Bytes], timeout: Duration, cause: &str) -> MapError {
    let named: Vec<_> = keys.iter().take(NAMED_KEYS_MAX).map(|key| quoted(key)).collect();
    let more = if keys.len() > NAMED_KEYS_MAX { " and others" } else { "" };
    not_applied(
        Code::DEADLINE,
        format!("cannot change {}{more} within {timeout:?}: {cause}", named.join(", ")),
    )
}

#[cfg(test)]
mod tests {
    #[test]
    fn series_of_attempts_get_longer() {
        assert_eq!(
            (1..=20).filter(|conflicts| super::ends_series(*conflicts)).collect::<Vec<_>>(),
            [2, 5, 9, 14, 20]
        );
    }
}
