//! A map with types for its keys and values, for a client and for an embedded node.
//!
//! ```no_run
//! use raftmap_client::{Client, Map};
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let stock: Map<String, u32> = Client::from_env().await?.typed("stock");
//! stock.insert("apples", &3).await?;
//! stock.update("apples", |count| count.unwrap_or(0) + 1).await?;
//! assert_eq!(stock.get("apples").await?, Some(4));
//! # Ok(()) }
//! ```
//!
//! Values are stored as JSON, unless you choose another [`Codec`]. The clients for Python and JavaScript store keys and
//! values in the same way.
//!
//! `insert` does not return the previous value. That would need permission to read, and would report a value of the
//! wrong type only after replacing it.

mod attempts;
mod changes;
mod codec;
mod error;
mod finite;
mod iter;
mod kept_fields;
mod key;
mod listing;
mod moves;
mod range;
mod rounding;
mod run_transaction;
mod scan;
mod transact;
mod transaction;
mod transaction_ranges;
mod transaction_state;
mod tuple;
mod update;
mod watch;

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use self::attempts::Attempts;
use self::changes::Change;
use self::codec::Json;
use self::error::invalid;
use crate::client::Client;
use crate::entry::Entry;
use crate::error::quoted;
use crate::queues::Name;
use crate::txn::{Expected, Operation};

pub use self::codec::{Codec, CodecError};
pub use self::error::{MapError, WrongType};
pub use self::iter::Iter;
pub use self::key::{AsKey, Key};
pub use self::range::KeyRange;
pub use self::scan::Scan;
pub use self::transaction::Transaction;
pub use self::tuple::{AsPrefix, Tuple};
#[doc(hidden)]
pub use self::tuple::{end_of_parts, join_parts, split_parts};
pub use self::watch::{Event, Mirror};

impl Client {
    /// Returns the map `name`, whose values are JSON. The empty name is that of the default map. This sends no request.
    ///
    /// JSON has no NaN or infinity. A value with one is refused.
    pub fn typed<K: Key, V: Serialize + DeserializeOwned>(&self, name: impl AsRef<str>) -> Map<K, V> {
        self.typed_with(name, Json)
    }

    /// Like [`Self::typed`], with another format for the values.
    pub fn typed_with<K: Key, V>(&self, name: impl AsRef<str>, codec: impl Codec<V>) -> Map<K, V> {
        Map { client: self.map(name), codec: Arc::new(codec), is_stale: false, keys: PhantomData }
    }
}

/// A replicated map from `K` to `V`, in the order of its keys. Reads are linearizable, and each write is applied at most
/// once. Clones are cheap.
///
/// Every call can fail with [`MapError::Call`]. One that returns keys or values fails with [`MapError::WrongType`] if it
/// finds another type.
pub struct Map<K, V> {
    client: Client,
    codec: Arc<dyn Codec<V>>,
    is_stale: bool,
    keys: PhantomData<fn() -> K>,
}

/// The result of [`Map::ttl`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ttl {
    /// The key is absent.
    Absent,
    /// The key never expires.
    Unlimited,
    /// The key expires after this time.
    Left(Duration),
}

impl<K: Key, V: 'static> Map<K, V> {
    /// Returns the same map, but its gets, loops and counts read the copy of one server, without asking the leader. For
    /// an embedded node, that is its own. They may miss recent writes of other clients, but none that was acknowledged
    /// to this one. Updates and transactions are as exact as ever.
    #[must_use]
    pub fn stale(&self) -> Self {
        Self { is_stale: true, ..self.clone() }
    }

    /// The revision that a stale read must include; `None` for a linearizable one.
    fn stale_from(&self) -> Option<u64> {
        self.is_stale.then(|| self.client.last_written())
    }

    async fn entries(&self, keys: Vec<Vec<u8>>) -> Result<Vec<Option<Entry>>, MapError> {
        let get = self.client.get_many(keys);
        let get =
            if let Some(revision) = self.stale_from() { get.stale().min_revision(revision) } else { get };
        Ok(get.await?.entries)
    }

    /// Returns the value of `key`, or `None` if it is absent.
    pub async fn get(&self, key: impl AsKey<K>) -> Result<Option<V>, MapError> {
        let entry = self.entries(vec![key.to_stored()]).await?.pop().flatten();
        entry.map(|entry| self.decode(&entry)).transpose()
    }

    /// Returns the value of each key, all at one revision.
    pub async fn get_many(
        &self,
        keys: impl IntoIterator<Item = impl AsKey<K>>,
    ) -> Result<Vec<Option<V>>, MapError> {
        let keys: Vec<_> = keys.into_iter().map(|key| key.to_stored()).collect();
        let entries = if keys.is_empty() { Vec::new() } else { self.entries(keys).await? };
        entries.into_iter().map(|entry| entry.map(|entry| self.decode(&entry)).transpose()).collect()
    }

    /// Returns whether `key` is present, with a value of any type.
    pub async fn contains_key(&self, key: impl AsKey<K>) -> Result<bool, MapError> {
        Ok(self.entries(vec![key.to_stored()]).await?.pop().flatten().is_some())
    }

    /// Sets the value of `key`, which then never expires. The previous value is not read, and may have any type.
    pub async fn insert(&self, key: impl AsKey<K>, value: &V) -> Result<(), MapError> {
        let key = key.to_stored();
        let value = self.encode(&key, value)?;
        self.client.put(key, value).await?;
        Ok(())
    }

    /// Like [`Self::insert`], for a key that expires after `ttl`.
    pub async fn insert_with_ttl(
        &self,
        key: impl AsKey<K>,
        value: &V,
        ttl: Duration,
    ) -> Result<(), MapError> {
        let key = key.to_stored();
        let value = self.encode(&key, value)?;
        self.client.put(key, value).ttl(ttl).await?;
        Ok(())
    }

    /// Sets several keys in one atomic step, like [`Self::insert`]. They must fit in one request.
    pub async fn insert_many(
        &self,
        entries: impl IntoIterator<Item = (impl AsKey<K>, impl Borrow<V>)>,
    ) -> Result<(), MapError> {
        let entries = self.encode_entries(entries)?;
        if !entries.is_empty() {
            self.client.put_many(entries).await?;
        }
        Ok(())
    }

    /// Like [`Self::insert_many`], for keys that expire after `ttl`.
    pub async fn insert_many_with_ttl(
        &self,
        entries: impl IntoIterator<Item = (impl AsKey<K>, impl Borrow<V>)>,
        ttl: Duration,
    ) -> Result<(), MapError> {
        let entries = self.encode_entries(entries)?;
        if !entries.is_empty() {
            self.client.put_many(entries).ttl(ttl).await?;
        }
        Ok(())
    }

    /// Sets the value of `key` if it is absent, and returns whether it was. Of several callers, only one gets `true`.
    pub async fn try_insert(&self, key: impl AsKey<K>, value: &V) -> Result<bool, MapError> {
        let key = Bytes::from(key.to_stored());
        let put = Operation::put(key.clone(), self.encode(&key, value)?);
        Ok(self.client.txn().when(key, Expected::Absent).then(put).await?.succeeded)
    }

    /// Like [`Self::try_insert`], for a key that expires after `ttl`. A key that is present keeps its expiry time.
    pub async fn try_insert_with_ttl(
        &self,
        key: impl AsKey<K>,
        value: &V,
        ttl: Duration,
    ) -> Result<bool, MapError> {
        let key = Bytes::from(key.to_stored());
        let put = Operation::put_with_ttl(key.clone(), self.encode(&key, value)?, ttl);
        Ok(self.client.txn().when(key, Expected::Absent).then(put).await?.succeeded)
    }

    /// Returns the time until `key` expires, by the cluster's clock.
    pub async fn ttl(&self, key: impl AsKey<K>) -> Result<Ttl, MapError> {
        let (names, timeout) = ([self.name(key.to_stored().into())], self.client.timeouts(None).call);
        let read = self.client.get_from_maps(&names, timeout).await?;
        Ok(match read.entries[0].as_ref().map(|entry| entry.expires_at_ms) {
            None => Ttl::Absent,
            Some(None) => Ttl::Unlimited,
            Some(Some(time_ms)) => {
                Ttl::Left(Duration::from_millis(time_ms.saturating_sub(read.cluster_time_ms)))
            }
        })
    }

    /// Makes `key` expire after `ttl` from now. Returns whether it is present.
    pub async fn expire(&self, key: impl AsKey<K>, ttl: Duration) -> Result<bool, MapError> {
        let answer = self.client.txn().then(Operation::extend(key.to_stored(), ttl)).await?;
        Ok(answer.results.iter().any(|result| result.entry.is_some()))
    }

    /// Removes `key`, and returns its value. Of several callers, only one gets it.
    ///
    /// # Errors
    /// A value of another type stays. To remove it anyway, use [`Transaction::remove`], which does not read it.
    pub async fn remove(&self, key: impl AsKey<K>) -> Result<Option<V>, MapError> {
        let deadline = Instant::now() + self.client.timeouts(None).call;
        let mut attempts = Attempts::new(&self.client, self.name(key.to_stored().into()), deadline);
        loop {
            let Some(entry) = attempts.read().await? else { return Ok(None) };
            // Decoded twice, because a `V` that is kept during the commit would have to be `Send`.
            self.decode(&entry)?;
            if attempts.commit(Some(Change::Remove)).await? {
                return self.decode(&entry).map(Some);
            }
        }
    }

    /// Removes all keys at once.
    pub async fn clear(&self) -> Result<(), MapError> {
        self.client.clear().await?;
        Ok(())
    }

    /// The servers refuse a key that appears twice, so only its last value is kept.
    fn encode_entries(
        &self,
        entries: impl IntoIterator<Item = (impl AsKey<K>, impl Borrow<V>)>,
    ) -> Result<BTreeMap<Vec<u8>, Bytes>, MapError> {
        let stored = entries.into_iter().map(|(key, value)| (key.to_stored(), value));
        stored.map(|(key, value)| self.encode(&key, value.borrow()).map(|value| (key, value))).collect()
    }

    fn encode(&self, key: &[u8], value: &V) -> Result<Bytes, MapError> {
        let refused = |cause| invalid(format!("cannot encode the value of the key {}: {cause}", quoted(key)));
        self.codec.encode(value).map(Bytes::from).map_err(refused)
    }

    /// Like [`Self::encode`], for a value that was derived from `stored`.
    fn encode_over(&self, key: &[u8], stored: Option<&Bytes>, value: &V) -> Result<Bytes, MapError> {
        self.keep_fields(key, stored, self.encode(key, value)?.into())
    }

    fn keep_fields(&self, key: &[u8], stored: Option<&Bytes>, encoded: Vec<u8>) -> Result<Bytes, MapError> {
        let Some(stored) = stored else { return Ok(encoded.into()) };
        let recode = |bytes: &[u8]| self.codec.encode(&self.codec.decode(bytes).ok()?).ok();
        let kept = kept_fields::keep(stored, encoded, recode).map_err(|field| {
            invalid(format!(
                "cannot update the key {}: its field {} would be lost, which {} does not know; add the field to the \
                 type, or replace the value with `Map::insert`",
                quoted(key),
                field.trim_start_matches('.'),
                std::any::type_name::<V>(),
            ))
        })?;
        if let Some(integer) = rounding::rounded_integer(stored, &kept) {
            return Err(invalid(format!(
                "cannot update the key {}: {} would round its number {integer}; use a type that holds the number, or \
                 replace the value with `Map::insert`",
                quoted(key),
                std::any::type_name::<V>(),
            )));
        }
        Ok(kept.into())
    }

    fn name(&self, key: Bytes) -> Name {
        (Arc::clone(self.client.map_name()), key)
    }

    fn decode(&self, entry: &Entry) -> Result<V, MapError> {
        self.decode_value(&entry.key, &entry.value)
    }

    fn decode_value(&self, key: &Bytes, stored: &Bytes) -> Result<V, MapError> {
        Ok(self.codec.decode(stored).map_err(|cause| self.wrong_type(key, stored, Some(cause)))?)
    }

    fn decode_key(&self, entry: &Entry) -> Result<K, MapError> {
        Ok(K::decode(&entry.key).ok_or_else(|| self.wrong_type(&entry.key, &entry.value, None))?)
    }

    fn decode_both(&self, entry: &Entry) -> Result<(K, V), MapError> {
        Ok((self.decode_key(entry)?, self.decode(entry)?))
    }

    /// `cause` is that of the value's codec. `None`: the key has another type.
    fn wrong_type(&self, key: &Bytes, value: &Bytes, cause: Option<CodecError>) -> WrongType {
        let reason = match cause {
            Some(cause) => format!("has a value that is no {}: {cause}", std::any::type_name::<V>()),
            None => format!("is no {}", std::any::type_name::<K>()),
        };
        let (map, key, value) = (self.client.map_name().to_string(), key.clone(), value.clone());
        WrongType { map, key, value, reason }
    }
}

impl<K, V> Clone for Map<K, V> {
    fn clone(&self) -> Self {
        Self { client: self.client.clone(), codec: Arc::clone(&self.codec), ..*self }
    }
}

impl<K, V> fmt::Debug for Map<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Map").field(self.client.map_name()).finish()
    }
}
