//! Writes a Redis collection part by part to a temporary key, and then renames that. So no client sees half of it.

use std::time::Duration;

use bytes::Bytes;
use raftmap_client::{Client, Error, Expected, Operation, Txn};
use raftmap_redis::dump::timer_of;
use raftmap_state::internal::import_key;
use raftmap_state::validate::RequestLimits;

/// The time to live of a temporary key, so that an interruption does not leave it behind.
const TEMPORARY_TTL: Duration = Duration::from_secs(3600);

/// The value of a temporary key. It gets the header of its collection together with the last elements.
const UNFINISHED: &[u8] = b"unfinished import";

/// Whether so many bytes can exceed the default limits of ordinary requests.
pub(crate) fn is_large(bytes: usize) -> bool {
    bytes > RequestLimits::default().value_bytes_max
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum CollectionError {
    #[error(transparent)]
    Cluster(#[from] Error),
    #[error("its temporary key was deleted")]
    Deleted,
}

/// A large request can be applied twice, so ordinary ones create and rename the key.
pub(crate) struct Collection<'a> {
    client: &'a Client,
    key: Bytes,
    temporary: Bytes,
    exists: bool,
    /// The last part so far. It is sent with the header if no further one follows.
    held: Option<Bytes>,
}

impl<'a> Collection<'a> {
    pub(crate) fn new(client: &'a Client, key: Bytes) -> Self {
        let temporary = import_key(&key, fastrand::u64(..));
        Self { client, key, temporary, exists: false, held: None }
    }

    /// Adds encoded elements.
    pub(crate) async fn add(&mut self, part: Bytes) -> Result<(), CollectionError> {
        let is_too_large_to_create = !self.exists && is_large(part.len());
        let before = self.held.replace(part).or_else(|| is_too_large_to_create.then(Bytes::new));
        match before {
            Some(before) => self.send(before).await,
            None => Ok(()),
        }
    }

    /// Gives the collection its header and its key. `expiry` sets or removes the expiry time of that key.
    /// Returns `false`, and discards the collection, if that key is not as `expected`.
    pub(crate) async fn finish(
        mut self,
        header: Bytes,
        expiry: Operation,
        expected: Option<Expected>,
    ) -> Result<bool, CollectionError> {
        let last = match self.held.take() {
            Some(part) if !is_large(part.len()) => part,
            other => self.send(other.unwrap_or_default()).await.map(|()| Bytes::new())?,
        };
        let bytes = header.len().max(last.len());
        let mut txn =
            self.txn(header.clone(), last).then(Operation::rename(self.temporary.clone(), self.key.clone()));
        if let Some((timer, value)) = timer_of(&self.key, &header) {
            txn = txn.then(Operation::put(timer, value));
        }
        if let Some(expected) = expected {
            txn = txn.when(self.key.clone(), expected);
        }
        let has_held = self.commit(txn.then(expiry), bytes).await?;
        if !has_held && self.exists && self.client.delete_many([self.temporary.clone()]).await?.deleted == 0 {
            return Err(CollectionError::Deleted);
        }
        Ok(has_held)
    }

    async fn send(&mut self, part: Bytes) -> Result<(), CollectionError> {
        let bytes = part.len();
        let txn = self.txn(Bytes::from_static(UNFINISHED), part);
        self.exists =
            self.commit(txn.then(Operation::extend(self.temporary.clone(), TEMPORARY_TTL)), bytes).await?;
        self.exists.then_some(()).ok_or(CollectionError::Deleted)
    }

    fn txn(&self, value: Bytes, part: Bytes) -> Txn<'a> {
        let expected = if self.exists { Expected::Present } else { Expected::Absent };
        let elements = Operation::elements(self.temporary.clone(), value, part);
        self.client.txn().when(self.temporary.clone(), expected).then(elements)
    }

    /// Sends a transaction whose largest part has `bytes` bytes. Returns whether its conditions held.
    async fn commit(&self, txn: Txn<'_>, bytes: usize) -> Result<bool, Error> {
        match is_large(bytes) {
            true => txn.commit_large(bytes).await,
            false => Ok(txn.await?.succeeded),
        }
    }
}
