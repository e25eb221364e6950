//! Puts and deletes.

use std::time::Duration;

use bytes::Bytes;
use raftmap_proto::v1::tagged_request::Request;
use raftmap_proto::v1::tagged_response::Response;
use raftmap_proto::v1::{DeleteRequest, GetResult, PutEntry, PutRequest};

use crate::call::{into_future, previous_option, timeout_option, unexpected_write_answer};
use crate::client::Client;
use crate::entry::Entry;
use crate::error::Error;

impl Client {
    /// Sets `key` to `value`. The key does not expire, unless [`Put::ttl`] is set.
    pub fn put(&self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Put<'_> {
        let entry = PutEntry { key: key.into(), value: value.into(), ttl_ms: 0 };
        Put { client: self, entry, return_previous: false, timeout: None }
    }

    /// Sets several keys atomically.
    pub fn put_many<K: Into<Bytes>, V: Into<Bytes>>(
        &self,
        entries: impl IntoIterator<Item = (K, V)>,
    ) -> PutMany<'_> {
        let entries = entries
            .into_iter()
            .map(|(key, value)| PutEntry { key: key.into(), value: value.into(), ttl_ms: 0 })
            .collect();
        PutMany { client: self, entries, return_previous: false, timeout: None }
    }

    /// Deletes `key`. Deleting an absent key succeeds.
    pub fn delete(&self, key: impl Into<Bytes>) -> Delete<'_> {
        Delete { client: self, key: key.into(), return_previous: false, timeout: None }
    }

    /// Sets `key` to `value`, and returns its previous entry. For more options, see [`Put::return_previous`].
    ///
    /// # Errors
    /// Those of [`Self::put`].
    pub async fn exchange(
        &self,
        key: impl Into<Bytes>,
        value: impl Into<Bytes>,
    ) -> Result<Option<Entry>, Error> {
        Ok(self.put(key, value).return_previous().await?.previous)
    }

    /// Deletes `key`, and returns its entry. For more options, see [`Delete::return_previous`].
    ///
    /// # Errors
    /// Those of [`Self::delete`].
    pub async fn pop(&self, key: impl Into<Bytes>) -> Result<Option<Entry>, Error> {
        Ok(self.delete(key).return_previous().await?.previous)
    }

    /// Deletes several keys atomically.
    pub fn delete_many<K: Into<Bytes>>(&self, keys: impl IntoIterator<Item = K>) -> DeleteMany<'_> {
        let keys = keys.into_iter().map(Into::into).collect();
        DeleteMany { client: self, keys, return_previous: false, timeout: None }
    }
}

/// The result of [`Client::put`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Written {
    /// The revision of the write: its index in the replicated log.
    pub revision: u64,
    /// The previous value, if [requested](Put::return_previous) and present.
    pub previous: Option<Entry>,
}

/// The result of [`Client::put_many`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WrittenMany {
    /// The revision of the write: its index in the replicated log.
    pub revision: u64,
    /// The previous value of each key, in order; `None` if the key was absent. Empty unless
    /// [requested](PutMany::return_previous).
    pub previous: Vec<Option<Entry>>,
}

/// The result of [`Client::delete`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Deleted {
    /// The revision of the write: its index in the replicated log.
    pub revision: u64,
    /// Whether the key was present.
    pub existed: bool,
    /// The previous value, if [requested](Delete::return_previous) and present.
    pub previous: Option<Entry>,
}

/// The result of [`Client::delete_many`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeletedMany {
    /// The revision of the write: its index in the replicated log.
    pub revision: u64,
    /// How many of the keys were present.
    pub deleted: u64,
    /// The previous value of each key, in order; `None` if the key was absent. Empty unless
    /// [requested](DeleteMany::return_previous).
    pub previous: Vec<Option<Entry>>,
}

/// The previous value of each key; empty unless it was requested. Fails unless there is one result for each key.
fn previous(results: Vec<GetResult>, requested: bool, key_count: usize) -> Result<Vec<Option<Entry>>, Error> {
    match results.len() {
        _ if !requested => Ok(Vec::new()),
        count if count == key_count => Ok(results.into_iter().map(Entry::of_result).collect()),
        _ => Err(unexpected_write_answer()),
    }
}

/// A put of several keys. Await it to run it.
#[must_use = "a call runs once it is awaited"]
pub struct PutMany<'a> {
    client: &'a Client,
    entries: Vec<PutEntry>,
    return_previous: bool,
    timeout: Option<Duration>,
}

impl PutMany<'_> {
    timeout_option!();
    previous_option!();

    /// Sets the time after which all of the keys expire; see [`Put::ttl`].
    pub fn ttl(mut self, ttl: Duration) -> Self {
        for entry in &mut self.entries {
            entry.ttl_ms = ttl_ms(ttl);
        }
        self
    }

    async fn run(self) -> Result<WrittenMany, Error> {
        let key_count = self.entries.len();
        let mut request = Request::Put(PutRequest {
            entries: self.entries,
            return_previous: self.return_previous,
            map: self.client.map_name().to_string(),
            ..PutRequest::default()
        });
        let Response::Put(put) = self.client.write(&mut request, self.timeout).await? else {
            return Err(unexpected_write_answer());
        };
        Ok(WrittenMany {
            revision: put.revision,
            previous: previous(put.previous, self.return_previous, key_count)?,
        })
    }
}

into_future!(PutMany::run -> WrittenMany);

/// A put of one key. Await it to run it.
#[must_use = "a call runs once it is awaited"]
pub struct Put<'a> {
    client: &'a Client,
    entry: PutEntry,
    return_previous: bool,
    timeout: Option<Duration>,
}

/// In whole milliseconds, at least 1: in a request, 0 means that the key never expires.
pub(crate) fn ttl_ms(ttl: Duration) -> u64 {
    u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX).max(1)
}

impl Put<'_> {
    timeout_option!();
    previous_option!();

    /// Sets the time after which the key expires. Without it, the key never expires, even if its previous value had an
    /// expiry time.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.entry.ttl_ms = ttl_ms(ttl);
        self
    }

    async fn run(self) -> Result<Written, Error> {
        let Self { client, entry, return_previous, timeout } = self;
        let many = PutMany { client, entries: vec![entry], return_previous, timeout }.run().await?;
        Ok(Written { revision: many.revision, previous: many.previous.into_iter().next().flatten() })
    }
}

into_future!(Put::run -> Written);

/// A delete of several keys. Await it to run it.
#[must_use = "a call runs once it is awaited"]
pub struct DeleteMany<'a> {
    client: &'a Client,
    keys: Vec<Bytes>,
    return_previous: bool,
    timeout: Option<Duration>,
}

impl DeleteMany<'_> {
    timeout_option!();
    previous_option!();

    async fn run(self) -> Result<DeletedMany, Error> {
        let key_count = self.keys.len();
        let mut request = Request::Delete(DeleteRequest {
            keys: self.keys,
            return_previous: self.return_previous,
            map: self.client.map_name().to_string(),
            ..DeleteRequest::default()
        });
        let Response::Delete(delete) = self.client.write(&mut request, self.timeout).await? else {
            return Err(unexpected_write_answer());
        };
        Ok(DeletedMany {
            revision: delete.revision,
            deleted: delete.deleted,
            previous: previous(delete.previous, self.return_previous, key_count)?,
        })
    }
}

into_future!(DeleteMany::run -> DeletedMany);

/// A delete of one key. Await it to run it.
#[must_use = "a call runs once it is awaited"]
pub struct Delete<'a> {
    client: &'a Client,
    key: Bytes,
    return_previous: bool,
    timeout: Option<Duration>,
}

impl Delete<'_> {
    timeout_option!();
    previous_option!();

    async fn run(self) -> Result<Deleted, Error> {
        let Self { client, key, return_previous, timeout } = self;
        let many = DeleteMany { client, keys: vec![key], return_previous, timeout }.run().await?;
        Ok(Deleted {
            revision: many.revision,
            existed: many.deleted > 0,
            previous: many.previous.into_iter().next().flatten(),
        })
    }
}

into_future!(Delete::run -> Deleted);

#[cfg(test)]
mod tests {
    use super::*;

    fn bytes_of<F: Future>(_: impl Fn(&'static Client) -> F) -> usize {
        size_of::<F>()
    }

    /// Each call allocates its future on the heap, so rare cases must not be part of it.
    #[test]
    fn calls_are_small() {
        let put = bytes_of(|client| client.put("key", "value").run());
        let delete = bytes_of(|client| client.delete("key").run());
        assert!(put.max(delete) < 2048, "a put takes {put} bytes, a delete {delete}");
    }
}
