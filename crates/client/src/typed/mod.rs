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

mod codec;
mod error;
mod iter;
mod key;
mod range;
mod transact;
mod watch;

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use self::codec::Json;
use self::error::{invalid, quoted};
use crate::client::Client;
use crate::entry::Entry;
use crate::txn::Operation;

pub use self::codec::{Codec, CodecError};
pub use self::error::{MapError, WrongType};
pub use self::iter::Iter;
pub use self::key::{AsKey, Key};
pub use self::range::KeyRange;
pub use self::watch::{Event, Mirror};

impl Client {
    /// Returns the map `name`, whose values are JSON. The empty name is that of the default map. This sends no request.
    ///
    /// JSON has no NaN or infinity. A value with one is refused, but in an `Option` it becomes `None`.
    pub fn typed<K: Key, V: Serialize + DeserializeOwned>(&self, name: impl AsRef<str>) -> Map<K, V> {
        self.typed_with(name, Json)
    }

    /// Like [`Self::typed`], with another format for the values.
    pub fn typed_with<K: Key, V>(&self, name: impl AsRef<str>, codec: impl Codec<V>) -> Map<K, V> {
        Map { client: self.map(name), codec: Arc::new(codec), keys: PhantomData }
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
    keys: PhantomData<fn() -> K>,
}

impl<K: Key, V: 'static> Map<K, V> {
    /// Returns the value of `key`, or `None` if it is absent.
    pub async fn get(&self, key: impl AsKey<K>) -> Result<Option<V>, MapError> {
        let entry = self.client.get(key.to_stored()).await?;
        entry.map(|entry| self.decode(&entry)).transpose()
    }

    /// Returns whether `key` is present, with a value of any type.
    pub async fn contains_key(&self, key: impl AsKey<K>) -> Result<bool, MapError> {
        Ok(self.client.get(key.to_stored()).await?.is_some())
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

    /// Makes `key` expire after `ttl` from now. Returns whether it is present.
    pub async fn expire(&self, key: impl AsKey<K>, ttl: Duration) -> Result<bool, MapError> {
        let answer = self.client.txn().then(Operation::extend(key.to_stored(), ttl)).await?;
        Ok(answer.results.iter().any(|result| result.entry.is_some()))
    }

    /// Removes `key`, and returns its value. Of several callers, only one gets it.
    ///
    /// # Errors
    /// A value of another type is removed, too. The error has its bytes.
    pub async fn remove(&self, key: impl AsKey<K>) -> Result<Option<V>, MapError> {
        let Some(entry) = self.client.pop(key.to_stored()).await? else { return Ok(None) };
        let removed = |cause| WrongType { is_removed: true, ..self.wrong_type(&entry, Some(cause)) };
        Ok(Some(self.codec.decode(&entry.value).map_err(removed)?))
    }

    /// Removes all keys at once.
    pub async fn clear(&self) -> Result<(), MapError> {
        self.client.clear().await?;
        Ok(())
    }

    fn encode(&self, key: &[u8], value: &V) -> Result<Bytes, MapError> {
        let refused = |cause| invalid(format!("cannot encode the value of the key {}: {cause}", quoted(key)));
        self.codec.encode(value).map(Bytes::from).map_err(refused)
    }

    fn decode(&self, entry: &Entry) -> Result<V, MapError> {
        Ok(self.codec.decode(&entry.value).map_err(|cause| self.wrong_type(entry, Some(cause)))?)
    }

    fn decode_key(&self, entry: &Entry) -> Result<K, MapError> {
        Ok(K::decode(&entry.key).ok_or_else(|| self.wrong_type(entry, None))?)
    }

    fn decode_both(&self, entry: &Entry) -> Result<(K, V), MapError> {
        Ok((self.decode_key(entry)?, self.decode(entry)?))
    }

    /// `cause` is that of the value's codec. `None`: the key has another type.
    fn wrong_type(&self, entry: &Entry, cause: Option<CodecError>) -> WrongType {
        let reason = match cause {
            Some(cause) => format!("has a value that is no {}: {cause}", std::any::type_name::<V>()),
            None => format!("is no {}", std::any::type_name::<K>()),
        };
        let (map, key, value) = (self.client.map_name().to_string(), entry.key.clone(), entry.value.clone());
        WrongType { map, key, value, is_removed: false, reason }
    }
}

impl<K, V> Clone for Map<K, V> {
    fn clone(&self) -> Self {
        Self { client: self.client.clone(), codec: Arc::clone(&self.codec), keys: PhantomData }
    }
}

impl<K, V> fmt::Debug for Map<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Map").field(self.client.map_name()).finish()
    }
}
