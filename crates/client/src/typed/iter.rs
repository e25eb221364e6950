//! Reads many keys of a typed map.

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures::stream::{self, BoxStream};
use futures::{Stream, StreamExt, TryStreamExt};

use super::range::StoredRange;
use super::{Key, KeyRange, Map, MapError};
use crate::entry::Entry;

/// The entries, keys or events of a [`Map`]. Read them with [`Self::try_next`], or as a [`Stream`].
///
/// After [`MapError::WrongType`], it continues with the next key. After any other error, it ends.
///
/// Over the network, a client reads up to [`SCANS_MAX`](crate::SCANS_MAX) iterations at once. Others wait within their timeout.
#[must_use = "it does nothing until it is read"]
pub struct Iter<T>(pub(super) BoxStream<'static, Result<T, MapError>>);

impl<T> Iter<T> {
    /// Returns the next item, or `None` at the end.
    pub async fn try_next(&mut self) -> Result<Option<T>, MapError> {
        self.0.try_next().await
    }
}

impl<T> Stream for Iter<T> {
    type Item = Result<T, MapError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_next_unpin(cx)
    }
}

impl<T> fmt::Debug for Iter<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Iter").finish_non_exhaustive()
    }
}

impl<K: Key, V: 'static> Map<K, V> {
    /// Returns all entries in key order, from one revision. They are loaded while you read them.
    ///
    /// ```no_run
    /// # async fn example(stock: raftmap_client::Map<String, u32>) -> Result<(), raftmap_client::MapError> {
    /// let mut entries = stock.iter();
    /// while let Some((name, count)) = entries.try_next().await? {
    ///     println!("{count} {name}");
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// If the server fails meanwhile, so does the iteration: continue with [`Self::range`] after the last key.
    pub fn iter(&self) -> Iter<(K, V)> {
        self.scan(Some(StoredRange::default()), false, Self::decode_both)
    }

    /// Like [`Self::iter`], for a range of keys, such as `"a".."c"` or `100..`.
    pub fn range(&self, range: impl KeyRange<K>) -> Iter<(K, V)> {
        self.scan(StoredRange::of(&range), false, Self::decode_both)
    }

    /// Like [`Self::iter`], without the values.
    pub fn keys(&self) -> Iter<K> {
        self.scan(Some(StoredRange::default()), true, Self::decode_key)
    }

    /// Returns the number of keys, of any type. This reads all of them.
    pub async fn len(&self) -> Result<usize, MapError> {
        let pages = self.client.scan().keys_only().open_in_turn().await?;
        Ok(pages.try_fold(0, async |count, page| Ok(count + page.entries.len())).await?)
    }

    /// Returns whether the map has no keys.
    pub async fn is_empty(&self) -> Result<bool, MapError> {
        let pages = self.client.scan().keys_only().limit(1).open_in_turn().await?;
        Ok(pages.entries().try_next().await?.is_none())
    }

    fn scan<T: 'static>(
        &self,
        range: Option<StoredRange>,
        keys_only: bool,
        decode: fn(&Self, &Entry) -> Result<T, MapError>,
    ) -> Iter<T> {
        let (client, map) = (self.client.clone(), self.clone());
        let entries = stream::iter(range).then(move |StoredRange { start, end }| {
            let client = client.clone();
            async move {
                let scan = client.scan().start(start).end(end);
                let scan = if keys_only { scan.keys_only() } else { scan };
                scan.open_in_turn().await.map(|pages| pages.entries())
            }
        });
        Iter(entries.try_flatten().map(move |entry| decode(&map, &entry?)).boxed())
    }
}
