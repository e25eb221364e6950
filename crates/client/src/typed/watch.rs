//! Watches and mirrors of typed maps.

use std::fmt;
use std::time::Duration;

use futures::{StreamExt, stream};

use super::error::invalid;
use super::range::StoredRange;
use super::{AsKey, Iter, Key, KeyRange, Map, MapError};
use crate::entry::Entry;
use crate::watch::{Change, ChangeKind, Changes};

/// What a [watch](Map::watch) reports.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Event<K, V> {
    /// Forget all earlier events: the current entries follow, as [`Self::Inserted`]. A watch begins with this. It also
    /// happens after an interruption for which the servers no longer have the changes.
    Reset,
    /// The key has this value now.
    Inserted(K, V),
    /// The key was removed, or has expired.
    Removed(K),
}

impl<K: Key, V: 'static> Map<K, V> {
    /// Reports the current entries, then every change in order. If a server fails, the watch continues on another one.
    ///
    /// ```no_run
    /// use raftmap_client::typed::Event;
    ///
    /// # async fn example(stock: raftmap_client::Map<String, u32>) -> Result<(), raftmap_client::MapError> {
    /// let mut events = stock.watch().await?;
    /// while let Some(event) = events.try_next().await? {
    ///     if let Event::Inserted(name, 0) = event {
    ///         println!("{name} are sold out");
    ///     }
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn watch(&self) -> Result<Iter<Event<K, V>>, MapError> {
        self.watch_stored(StoredRange::default()).await
    }

    /// Like [`Self::watch`], for a range of keys that is not empty. For one key, pass `key..=key`.
    pub async fn watch_range(&self, range: impl KeyRange<K>) -> Result<Iter<Event<K, V>>, MapError> {
        let empty = || invalid("the range to watch is empty: for one key, pass key..=key".to_owned());
        self.watch_stored(StoredRange::of(&range).ok_or_else(empty)?).await
    }

    /// Keeps a copy of the map in memory. Returns once the copy is complete.
    pub async fn mirror(&self) -> Result<Mirror<K, V>, MapError> {
        self.mirror_stored(StoredRange::default()).await
    }

    pub(super) async fn mirror_stored(&self, range: StoredRange) -> Result<Mirror<K, V>, MapError> {
        Ok(Mirror { copy: self.client.mirror_range(range.start, range.end).await?, map: self.clone() })
    }

    pub(super) async fn watch_stored(&self, range: StoredRange) -> Result<Iter<Event<K, V>>, MapError> {
        let watching = self.client.watch().range(range.start, range.end).await?;
        // `None` stands for a reset.
        let changes = watching.flat_map(|changes| match changes {
            Ok(Changes { reset, changes, .. }) => {
                let changes = changes.into_iter().filter(|change| change.kind != ChangeKind::Extended);
                stream::iter(reset.then_some(None).into_iter().chain(changes.map(Some)).map(Ok)).left_stream()
            }
            Err(error) => stream::iter([Err(error)]).right_stream(),
        });
        let map = self.clone();
        Ok(Iter(changes.map(move |change| change?.map_or(Ok(Event::Reset), |it| map.event(it))).boxed()))
    }

    fn event(&self, change: Change) -> Result<Event<K, V>, MapError> {
        match change.entry {
            Some(entry) => self.decode_both(&entry).map(|(key, value)| Event::Inserted(key, value)),
            None => self.decode_key(&Entry { key: change.key, ..Entry::default() }).map(Event::Removed),
        }
    }
}

/// A copy of a [`Map`] in this program's memory, updated in the background. Reads need no network. It never has only
/// a part of a transaction, or an expired entry. Only dropping it ends the updates.
///
/// While no server can be reached, reads return the copy, and its [age](Self::age) grows. If the servers refuse the
/// mirror, or its embedded node has stopped, reads fail with that error until the mirror is current again.
pub struct Mirror<K, V> {
    copy: crate::Mirror,
    map: Map<K, V>,
}

impl<K, V> fmt::Debug for Mirror<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Mirror").field(&self.map).finish()
    }
}

impl<K: Key, V: 'static> Mirror<K, V> {
    /// Returns the value of `key`, or `None` if it is absent.
    pub fn get(&self, key: impl AsKey<K>) -> Result<Option<V>, MapError> {
        self.copy.check()?;
        self.copy.get(key.to_stored()).map(|entry| self.map.decode(&entry)).transpose()
    }

    /// Returns all entries in key order, from one revision.
    pub fn iter(&self) -> impl Iterator<Item = Result<(K, V), MapError>> {
        let refusal = self.copy.check().err();
        let entries = if refusal.is_some() { Vec::new() } else { self.copy.entries() };
        let entries = entries.into_iter().map(|entry| self.map.decode_both(&entry));
        refusal.map(|error| Err(error.into())).into_iter().chain(entries)
    }

    /// Returns the time since a server last confirmed that the copy is complete. It is at most about two seconds while
    /// the cluster can be reached.
    pub fn age(&self) -> Duration {
        self.copy.age()
    }

    /// Waits until something has changed since the last call, or since the mirror started.
    ///
    /// # Errors
    /// If the servers refuse the mirror. It keeps trying, so a later call returns once it is current again.
    pub async fn changed(&mut self) -> Result<(), MapError> {
        self.copy.changed().await?;
        Ok(())
    }
}
