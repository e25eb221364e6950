//! One attempt of a transaction over several maps: the calls of its closure, and the reads of single keys.
//!
//! All that the closure has read was true at one revision, so it never sees a mix of two states.
//!
//! For example, the closure reads `a` at revision 10, and then `b` at revision 14. If `b` was last written at 8, it had the
//! same value at 10. If it was written at 12, or is absent, the client reads both keys again with one request, say at 15.
//! If `a` is unchanged, the attempt continues at revision 15. Otherwise it ends with a conflict.

use std::any::type_name;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use raftmap_proto::v1::{MapRange, RangeCondition, RangeState};
use tokio::time::Instant;

use super::changes::{Change, Expiry};
use super::error::invalid;
use super::range::StoredRange;
use super::transaction_state::{Interruption, Known, State, condition, no_sum, sum};
use super::{AsKey, Key, Map, MapError};
use crate::client::Client;
use crate::entry::Entry;
use crate::error::{Cause, Error};
use crate::outside::outside_transaction;
use crate::queues::Name;
use crate::several_maps::Snapshot;

/// The default limit of a response. Beyond it, all keys are read together at once, as after a conflict. Otherwise a
/// transaction that is too large would fail only while others write.
const UNCHECKED_BYTES_MAX: usize = 4 << 20;

/// The reads and writes of [`Client::transaction`]. Reads see the state at one revision, and the transaction's own
/// writes. Writes are sent when its closure returns.
///
/// A key that was read and is then set keeps its expiry time, and the fields that its type does not know. A key that is
/// set without a read is replaced, as by [`Map::insert`].
///
/// A value that was read is a copy without those fields, so move it with [`Self::move_entry`]. A transaction that reads
/// and removes a value with unknown fields, and inserts one like it at a new key, is refused.
///
/// Return the errors of its methods from the closure. One of them starts the next attempt after a conflict.
#[derive(Clone)]
pub struct Transaction(Arc<Shared>);

struct Shared {
    client: Client,
    deadline: Instant,
    state: Mutex<State>,
    /// Each read must be checked against all earlier ones.
    reading: tokio::sync::Mutex<()>,
}

impl Transaction {
    /// `earlier` has the keys that were read in advance.
    pub(super) fn new(client: Client, deadline: Instant, earlier: Option<(&[Name], Snapshot)>) -> Self {
        let mut state = State::default();
        if let Some((names, Snapshot { revision, entries, .. })) = earlier {
            let known = entries.into_iter().map(|entry| Known { entry, is_read: false });
            (state.revision, state.known) = (Some(revision), names.iter().cloned().zip(known).collect());
        }
        Self(Arc::new(Shared {
            client,
            deadline,
            state: Mutex::new(state),
            reading: tokio::sync::Mutex::default(),
        }))
    }

    pub(super) fn end(&self) -> State {
        std::mem::replace(&mut *self.lock(), State { has_ended: true, ..State::default() })
    }

    /// Returns the value of `key`, or `None` if it is absent.
    pub async fn get<K: Key, V: 'static>(
        &self,
        map: &Map<K, V>,
        key: impl AsKey<K>,
    ) -> Result<Option<V>, MapError> {
        let name = map.name(key.to_stored().into());
        let stored = self.values(&map.client, std::slice::from_ref(&name)).await?.pop().flatten();
        stored.map(|stored| self.returned(map, &name, &stored)).transpose()
    }

    /// Like [`Self::get`] for each key, with one request.
    pub async fn get_many<K: Key, V: 'static>(
        &self,
        map: &Map<K, V>,
        keys: impl IntoIterator<Item = impl AsKey<K>>,
    ) -> Result<Vec<Option<V>>, MapError> {
        let names: Vec<_> = keys.into_iter().map(|key| map.name(key.to_stored().into())).collect();
        let values = self.values(&map.client, &names).await?.into_iter().zip(&names);
        values
            .map(|(stored, name)| stored.map(|stored| self.returned(map, name, &stored)).transpose())
            .collect()
    }

    fn returned<K: Key, V: 'static>(
        &self,
        map: &Map<K, V>,
        name: &Name,
        stored: &Bytes,
    ) -> Result<V, MapError> {
        let value = map.decode_value(&name.1, stored)?;
        self.lock().returned.insert(name.clone());
        Ok(value)
    }

    /// Sets the value of `key`.
    pub fn insert<K: Key, V: 'static>(
        &self,
        map: &Map<K, V>,
        key: impl AsKey<K>,
        value: &V,
    ) -> Result<(), MapError> {
        self.set(map, key.to_stored().into(), value, None)
    }

    /// Like [`Self::insert`], for a key that expires `ttl` after the commit.
    pub fn insert_with_ttl<K: Key, V: 'static>(
        &self,
        map: &Map<K, V>,
        key: impl AsKey<K>,
        value: &V,
        ttl: Duration,
    ) -> Result<(), MapError> {
        self.set(map, key.to_stored().into(), value, Some(ttl))
    }

    /// Sets `key` to exactly this value. Unlike [`Self::insert`], it keeps no unknown fields and no expiry time.
    pub fn replace<K: Key, V: 'static>(
        &self,
        map: &Map<K, V>,
        key: impl AsKey<K>,
        value: &V,
    ) -> Result<(), MapError> {
        self.overwrite(map, key.to_stored().into(), value, Expiry::Never)
    }

    /// Like [`Self::replace`], for a key that expires `ttl` after the commit.
    pub fn replace_with_ttl<K: Key, V: 'static>(
        &self,
        map: &Map<K, V>,
        key: impl AsKey<K>,
        value: &V,
        ttl: Duration,
    ) -> Result<(), MapError> {
        self.overwrite(map, key.to_stored().into(), value, Expiry::After(ttl))
    }

    /// Removes `key`, without reading it.
    pub fn remove<K: Key, V: 'static>(&self, map: &Map<K, V>, key: impl AsKey<K>) -> Result<(), MapError> {
        self.remove_stored(map, key.to_stored().into())
    }

    pub(super) fn remove_stored<K: Key, V: 'static>(
        &self,
        map: &Map<K, V>,
        key: Bytes,
    ) -> Result<(), MapError> {
        let (name, mut state) = (map.name(key), self.state(&map.client)?);
        if state.returned.remove(&name)
            && let Some(stored) =
                state.value(&name).unwrap_or(state.listed.get(&name).map(|entry| &entry.value))
            && let Some(removed) = map.removed(&name.1, stored)
        {
            state.removed.push((name.clone(), removed));
        }
        state.inserted.remove(&name);
        state.changes.insert(name, Change::Remove);
        Ok(())
    }

    /// Adds to a number without reading it, so other additions cause no conflict. An absent key counts as 0. The key
    /// keeps its expiry time.
    ///
    /// The commit fails if the key then holds something else, or the sum does not fit.
    pub fn add<K: Key>(&self, map: &Map<K, i64>, key: impl AsKey<K>, amount: i64) -> Result<(), MapError> {
        let name = map.name(key.to_stored().into());
        if map.encode(&name.1, &amount)? != amount.to_string() {
            return Err(invalid(
                "`add` needs a map that stores numbers as decimal digits, as JSON does".to_owned(),
            ));
        }
        let mut state = self.state(&map.client)?;
        state.use_listed(&name);
        let change = match state.changes.get(&name) {
            Some(Change::Add(earlier)) => {
                Change::Add(earlier.checked_add(amount).ok_or_else(|| no_sum(&name))?)
            }
            None if !state.known.get(&name).is_some_and(|known| known.is_read) => Change::Add(amount),
            _ => Change::Set(sum(&name, state.value(&name).flatten(), amount)?, state.expiry_of(&name)),
        };
        state.changes.insert(name, change);
        Ok(())
    }

    /// Moves a value, with its unknown fields and its expiry time, and returns whether `key` was present. It replaces
    /// what `target` has at `target_key`. To change the value as well, [`insert`](Self::insert) it there afterwards.
    ///
    /// # Errors
    /// [`MapError::WrongType`] if the value is no `W`.
    pub async fn move_entry<K: Key, V: 'static, L: Key, W: 'static>(
        &self,
        map: &Map<K, V>,
        key: impl AsKey<K>,
        target: &Map<L, W>,
        target_key: impl AsKey<L>,
    ) -> Result<bool, MapError> {
        let (from, to) = (map.name(key.to_stored().into()), target.name(target_key.to_stored().into()));
        self.values(&map.client, std::slice::from_ref(&from)).await?;
        let mut state = self.state(&target.client)?;
        let Some(stored) = state.value(&from).flatten().cloned() else { return Ok(false) };
        target.decode_value(&to.1, &stored)?;
        state.move_entry(from, to, stored);
        Ok(true)
    }

    /// Makes `key` expire `ttl` after the commit. Returns whether it is present.
    pub async fn expire<K: Key, V: 'static>(
        &self,
        map: &Map<K, V>,
        key: impl AsKey<K>,
        ttl: Duration,
    ) -> Result<bool, MapError> {
        let name = map.name(key.to_stored().into());
        let is_present =
            self.values(&map.client, std::slice::from_ref(&name)).await?.pop().flatten().is_some();
        let mut state = self.state(&map.client)?;
        match state.changes.get_mut(&name) {
            Some(Change::Set(_, expiry)) => *expiry = Expiry::After(ttl),
            Some(Change::Remove) => {}
            _ if is_present => drop(state.changes.insert(name, Change::Expire(ttl))),
            _ => {}
        }
        Ok(is_present)
    }

    fn set<K: Key, V: 'static>(
        &self,
        map: &Map<K, V>,
        key: Bytes,
        value: &V,
        ttl: Option<Duration>,
    ) -> Result<(), MapError> {
        let encoded = map.encode(&key, value)?;
        self.set_encoded(map, key, encoded, ttl)
    }

    pub(super) fn set_encoded<K: Key, V: 'static>(
        &self,
        map: &Map<K, V>,
        key: Bytes,
        encoded: Bytes,
        ttl: Option<Duration>,
    ) -> Result<(), MapError> {
        let (name, mut state) = (map.name(key), self.state(&map.client)?);
        // A page may have more keys than the closure has looked at.
        if state.returned.contains(&name) {
            state.use_listed(&name);
        }
        let stored = match state.changes.get(&name) {
            Some(Change::Remove) => None,
            Some(Change::Set(stored, _)) => Some(stored),
            _ => state.read_entry(&name).map(|entry| &entry.value),
        };
        let value = map.keep_fields(&name.1, stored, encoded.into())?;
        if stored.is_none() {
            state.inserted.insert(name.clone(), type_name::<V>());
        }
        let expiry = ttl.map_or(state.expiry_of(&name), Expiry::After);
        state.changes.insert(name, Change::Set(value, expiry));
        Ok(())
    }

    fn overwrite<K: Key, V: 'static>(
        &self,
        map: &Map<K, V>,
        key: Bytes,
        value: &V,
        expiry: Expiry,
    ) -> Result<(), MapError> {
        let (name, mut state) = (map.name(key), self.state(&map.client)?);
        let value = map.encode(&name.1, value)?;
        state.inserted.remove(&name);
        state.changes.insert(name, Change::Set(value, expiry));
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The state, if this attempt can continue with a map of this client.
    pub(super) fn state(&self, of_map: &Client) -> Result<MutexGuard<'_, State>, MapError> {
        if !self.0.client.shares_connections_with(of_map) {
            return Err(invalid("this map belongs to another client than the transaction".to_owned()));
        }
        let state = self.lock();
        match &state.interruption {
            _ if state.has_ended => {
                Err(invalid("this transaction has ended: use it only in its closure".to_owned()))
            }
            Some(Interruption::Failed(error)) => Err(error.clone().into()),
            Some(Interruption::Conflict { .. }) => {
                let reason = "another client has changed a key that this transaction has read; it runs again"
                    .to_owned();
                Err(Error::NotApplied(Box::new(Cause { reason, ..Cause::default() })).into())
            }
            None => Ok(state),
        }
    }

    pub(super) fn client(&self) -> &Client {
        &self.0.client
    }

    pub(super) fn time_left(&self) -> Duration {
        self.0.deadline.saturating_duration_since(Instant::now())
    }

    pub(super) async fn start_reading(&self) -> tokio::sync::MutexGuard<'_, ()> {
        self.0.reading.lock().await
    }

    /// Ends the attempt if a read has failed.
    pub(super) fn unless_interrupted<T>(
        &self,
        of_map: &Client,
        read: Result<T, Interruption>,
    ) -> Result<T, MapError> {
        let read = read.map_err(|interruption| self.lock().interruption = Some(interruption));
        self.state(of_map).map(|_| read.expect("the state has the interruption"))
    }

    /// The values of keys of one map.
    pub(super) async fn values(
        &self,
        of_map: &Client,
        names: &[Name],
    ) -> Result<Vec<Option<Bytes>>, MapError> {
        let _reading = self.start_reading().await;
        let mut missing: Vec<_> = {
            let mut state = self.state(of_map)?;
            names.iter().for_each(|name| state.use_listed(name));
            names.iter().filter(|name| state.value(name).is_none()).cloned().collect()
        };
        missing.sort_unstable();
        missing.dedup();
        if !missing.is_empty() {
            let loaded = self.load(missing).await;
            self.unless_interrupted(of_map, loaded)?;
        }
        let mut state = self.state(of_map)?;
        names.iter().map(|name| state.read(name)).collect()
    }

    /// Adds keys of one map to those that are known, if all fit together.
    async fn load(&self, missing: Vec<Name>) -> Result<(), Interruption> {
        let map = self.client().map(&missing[0].0);
        let get = map.get_many(missing.iter().map(|(_, key)| key.clone())).timeout(self.time_left());
        let got = outside_transaction(get).await.map_err(Interruption::Failed)?;
        {
            let mut state = self.lock();
            let revision = *state.revision.get_or_insert(got.revision);
            // An absent key may have been removed since.
            let was_there =
                |entry: &Option<Entry>| entry.as_ref().is_some_and(|entry| entry.revision <= revision);
            let read = state.known.values().map(|known| &known.entry).chain(&got.entries).flatten();
            let is_small =
                read.map(|entry| entry.key.len() + entry.value.len()).sum::<usize>() <= UNCHECKED_BYTES_MAX;
            if is_small && (got.revision == revision || got.entries.iter().all(was_there)) {
                let known = got.entries.into_iter().map(|entry| Known { entry, is_read: false });
                state.known.extend(missing.into_iter().zip(known));
                return Ok(());
            }
        }
        self.read_together(missing, None).await.map(drop)
    }

    /// Reads all that is known again at one revision, with further keys. Returns the number of keys in `counted`, on which
    /// the commit then depends.
    pub(super) async fn read_together(
        &self,
        missing: Vec<Name>,
        counted: Option<(&str, &StoredRange)>,
    ) -> Result<Option<u64>, Interruption> {
        let counted =
            counted.map(|(map, range)| RangeCondition { count_only: true, ..condition(map, range, 0, 0) });
        let (mut all, ranges): (Vec<_>, Vec<_>) = {
            let state = self.lock();
            let range = |it: &RangeCondition| MapRange {
                start: it.start.clone(),
                end: it.end.clone(),
                map: it.map.clone(),
            };
            (
                state.known.keys().chain(&missing).cloned().collect(),
                state.ranges.iter().chain(&counted).map(range).collect(),
            )
        };
        all.sort_unstable();
        let read = outside_transaction(self.client().get_with_ranges(&all, ranges, self.time_left())).await;
        let (snapshot, mut states) = read.map_err(Interruption::Failed)?;
        let mut state = self.lock();
        for (name, entry) in all.into_iter().zip(snapshot.entries) {
            let known = state.known.entry(name.clone()).or_insert(Known { entry: None, is_read: false });
            let revision_of = |entry: &Option<Entry>| entry.as_ref().map(|entry| entry.revision);
            if known.is_read && revision_of(&known.entry) != revision_of(&entry) {
                return Err(Interruption::Conflict { changed: Some(name), missing });
            }
            known.entry = entry;
        }
        if !state.ranges.iter().zip(&states).all(|(condition, now)| is_met_by(condition, now)) {
            return Err(Interruption::Conflict { changed: None, missing });
        }
        let revision = snapshot.revision;
        let counted =
            counted.zip(states.pop()).map(|(it, now)| RangeCondition { keys: now.keys, revision, ..it });
        let keys = counted.as_ref().map(|it| it.keys);
        state.ranges.extend(counted);
        state.revision = Some(revision);
        Ok(keys)
    }
}

fn is_met_by(condition: &RangeCondition, now: &RangeState) -> bool {
    now.keys == condition.keys && (condition.count_only || now.newest_revision <= condition.revision)
}

impl fmt::Debug for Transaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Transaction").finish_non_exhaustive()
    }
}
