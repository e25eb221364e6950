//! Scans of a typed map, with options.

use std::fmt;
use std::ops::Bound;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};

use super::error::{invalid, is_too_large, range_is_too_large};
use super::iter::Iter;
use super::listing::Query;
use super::range::StoredRange;
use super::transaction::Transaction;
use super::tuple::{AsPrefix, Tuple, end_of_parts};
use super::{AsKey, Event, Key, KeyRange, Map, MapError, Mirror};
use crate::entry::Entry;
use crate::error::Cause;
use crate::scan::end_of_prefix;

/// Selects entries of a [`Map`]. Created by [`Map::scan`].
///
/// ```no_run
/// # async fn example(orders: raftmap_client::Map<u64, String>) -> Result<(), raftmap_client::MapError> {
/// let last = orders.scan().range(..100).reverse().limit(1).iter().try_next().await?;
/// # Ok(()) }
/// ```
#[must_use = "call `iter`, `keys`, `count`, `remove`, `watch` or `mirror`"]
pub struct Scan<K, V> {
    map: Map<K, V>,
    /// `None` if it is empty.
    range: Option<StoredRange>,
    /// 0: none.
    limit: u32,
    is_reversed: bool,
    /// Whether the range begins [after](Self::after) a key.
    is_paged: bool,
    resumes: bool,
    transaction: Option<Transaction>,
}

impl<K: Key, V: 'static> Map<K, V> {
    /// Returns all entries in key order, from one revision. They are loaded as you read them, at any pace.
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
    /// If the server fails meanwhile, so does the iteration, unless you use [`Scan::resume`].
    pub fn iter(&self) -> Iter<(K, V)> {
        self.scan().iter()
    }

    /// Like [`Self::iter`], for a range of keys, such as `"a".."c"` or `100..`.
    pub fn range(&self, range: impl KeyRange<K>) -> Iter<(K, V)> {
        self.scan().range(range).iter()
    }

    /// Like [`Self::iter`], without the values.
    pub fn keys(&self) -> Iter<K> {
        self.scan().keys()
    }

    /// Like [`Self::iter`], with options: a range, a prefix, the reverse order, a limit.
    pub fn scan(&self) -> Scan<K, V> {
        Scan {
            map: self.clone(),
            range: Some(StoredRange::default()),
            limit: 0,
            is_reversed: false,
            is_paged: false,
            resumes: false,
            transaction: None,
        }
    }

    /// Returns the number of keys, of any type. The server counts them.
    pub async fn len(&self) -> Result<usize, MapError> {
        self.scan().count().await
    }

    /// Returns whether the map has no keys.
    pub async fn is_empty(&self) -> Result<bool, MapError> {
        Ok(self.scan().limit(1).count().await? == 0)
    }
}

impl<V: 'static> Scan<String, V> {
    /// Selects only the keys that begin with `prefix`.
    pub fn prefix(self, prefix: impl AsKey<String>) -> Self {
        self.with_prefix(prefix.to_stored())
    }
}

impl<V: 'static> Scan<Vec<u8>, V> {
    /// Selects only the keys that begin with `prefix`.
    pub fn prefix(self, prefix: impl AsKey<Vec<u8>>) -> Self {
        self.with_prefix(prefix.to_stored())
    }
}

impl<K: Tuple, V: 'static> Scan<K, V> {
    /// Selects only the keys that begin with these parts, such as `("hall",)`.
    pub fn prefix(self, parts: impl AsPrefix<K>) -> Self {
        let start = parts.to_stored_prefix();
        self.within(Some(StoredRange { end: end_of_parts(&start).into(), start: start.into() }))
    }

    /// Selects only the keys that begin with these parts, or with later ones.
    pub fn start(self, parts: impl AsPrefix<K>) -> Self {
        self.within(StoredRange::of::<Vec<u8>>(&(parts.to_stored_prefix()..)))
    }

    /// Selects only the keys that begin with earlier parts than these.
    pub fn end(self, parts: impl AsPrefix<K>) -> Self {
        self.within(StoredRange::of::<Vec<u8>>(&(..parts.to_stored_prefix())))
    }
}

impl<K: Key, V: 'static> Scan<K, V> {
    /// Selects only the keys in a range, such as `"a".."c"` or `100..`.
    pub fn range(self, range: impl KeyRange<K>) -> Self {
        self.within(StoredRange::of(&range))
    }

    /// Selects only the keys after this one, for paging. It is refused with [`Self::reverse`]: pass the last key as the
    /// end of a [`Self::range`] instead.
    pub fn after(self, key: impl AsKey<K>) -> Self {
        Self { is_paged: true, ..self }.range((Bound::Excluded(key), Bound::Unbounded))
    }

    /// Returns the entries in descending key order.
    pub fn reverse(self) -> Self {
        Self { is_reversed: true, ..self }
    }

    /// Returns at most this many entries.
    pub fn limit(self, entries: usize) -> Self {
        Self { limit: u32::try_from(entries).unwrap_or(0), range: self.range.filter(|_| entries > 0), ..self }
    }

    /// If the server fails, continues after the last key at another one. The rest is then from a later revision.
    pub fn resume(self) -> Self {
        Self { resumes: true, ..self }
    }

    /// Returns the entries.
    pub fn iter(self) -> Iter<(K, V)> {
        self.read(false, Map::decode_both)
    }

    /// Returns the keys.
    pub fn keys(self) -> Iter<K> {
        self.read(true, Map::decode_key)
    }

    /// Returns the number of keys, of any type. The server counts them.
    pub async fn count(self) -> Result<usize, MapError> {
        self.check_paging()?;
        let Some(range) = self.range.clone() else { return Ok(0) };
        if let Some(transaction) = self.transaction.clone() {
            return transaction.count(self.map.client.clone(), self.query(range, true)?).await;
        }
        Ok(usize::try_from(self.of_bytes(range).count().await?.keys).unwrap_or(usize::MAX))
    }

    pub(super) fn in_transaction(self, transaction: Transaction) -> Self {
        Self { transaction: Some(transaction), ..self }
    }

    /// In reverse order, the keys after the last one of a page are the first page again.
    fn check_paging(&self) -> Result<(), MapError> {
        if self.is_paged && self.is_reversed {
            return Err(invalid(
                "`after` does not page in reverse order: use `range(..last_key)`".to_owned(),
            ));
        }
        Ok(())
    }

    fn query(&self, range: StoredRange, keys_only: bool) -> Result<Query, MapError> {
        if self.resumes {
            return Err(invalid("a transaction sees one revision, so its scans cannot `resume`".to_owned()));
        }
        let limit = (self.limit > 0).then_some(self.limit as usize);
        Ok(Query { range, is_reversed: self.is_reversed, limit, keys_only })
    }

    /// Removes the selected keys in one atomic step, and returns their number. Their values may have any type.
    ///
    /// # Errors
    /// Nothing is removed if the keys do not fit in one request, which by default has up to 10,000. To remove them in
    /// steps, set a [`limit`](Self::limit), and repeat the call until it returns 0.
    ///
    /// Outside of a transaction, a range of all keys is refused: use [`Map::clear`].
    pub async fn remove(self) -> Result<usize, MapError> {
        self.check_paging()?;
        let Some(range) = self.range.clone() else { return Ok(0) };
        let has_all_keys = range == StoredRange::default() && self.limit == 0;
        if let Some(transaction) = self.transaction.clone() {
            return transaction.remove_all(&self.map, self.query(range, true)?).await;
        }
        if has_all_keys {
            return Err(invalid("this range has all keys: to remove them, use `Map::clear`".to_owned()));
        }
        let scan = Self { resumes: false, ..self };
        let (map, query) = (&scan.map, scan.query(range, true)?);
        match map.client.transaction(|tx| tx.remove_all(map, query.clone())).await {
            Err(MapError::Call(error)) if is_too_large(&error) && !is_about_bound(error.cause()) => {
                Err(range_is_too_large(error.cause()))
            }
            removed => removed,
        }
    }

    /// Like [`Map::watch`], for the selected keys.
    ///
    /// # Errors
    /// If the range is empty, or the scan has a limit or the reverse order, or belongs to a transaction.
    pub async fn watch(self) -> Result<Iter<Event<K, V>>, MapError> {
        self.map.watch_stored(self.watched()?).await
    }

    /// Like [`Map::mirror`], for the selected keys.
    ///
    /// # Errors
    /// Those of [`Self::watch`].
    pub async fn mirror(self) -> Result<Mirror<K, V>, MapError> {
        self.map.mirror_stored(self.watched()?).await
    }

    fn watched(&self) -> Result<StoredRange, MapError> {
        if self.transaction.is_some() {
            return Err(invalid("a transaction cannot watch or mirror: use the map's own `scan`".to_owned()));
        }
        if self.limit > 0 || self.is_reversed {
            return Err(invalid("a watch or a mirror cannot have a limit or the reverse order".to_owned()));
        }
        self.range.clone().ok_or_else(|| invalid("the range to watch is empty".to_owned()))
    }

    fn with_prefix(self, prefix: Vec<u8>) -> Self {
        let end = end_of_prefix(&prefix).unwrap_or_default();
        self.within(Some(StoredRange { start: Bytes::from(prefix), end }))
    }

    fn within(self, other: Option<StoredRange>) -> Self {
        Self { range: self.range.zip(other).and_then(|(own, other)| own.intersection(other)), ..self }
    }

    fn of_bytes(&self, StoredRange { start, end }: StoredRange) -> crate::scan::Scan<'_> {
        let scan = self.map.client.scan().start(start).end(end).limit(self.limit);
        let scan = if self.is_reversed { scan.reverse() } else { scan };
        let scan =
            if let Some(from) = self.map.stale_from() { scan.stale().min_revision(from) } else { scan };
        if self.resumes { scan.resume() } else { scan }
    }

    fn read<T: 'static>(
        self,
        keys_only: bool,
        decode: fn(&Map<K, V>, &Entry) -> Result<T, MapError>,
    ) -> Iter<T> {
        if let Err(error) = self.check_paging() {
            return Iter(stream::iter([error]).map(Err).boxed());
        }
        let map = self.map.clone();
        if let (Some(transaction), Some(range)) = (self.transaction.clone(), self.range.clone()) {
            let query = match self.query(range, keys_only) {
                Ok(query) => query,
                Err(error) => return Iter(stream::iter([error]).map(Err).boxed()),
            };
            let listed = transaction.clone().list(map.client.clone(), query).map(move |listed| {
                let (key, value) = listed?;
                let decoded =
                    decode(&map, &Entry { key: key.clone(), value, revision: 0, expires_at_ms: None })?;
                if !keys_only {
                    transaction.state(&map.client)?.returned.insert(map.name(key));
                }
                Ok(decoded)
            });
            return Iter(listed.boxed());
        }
        let opened = stream::iter(self.range.clone().map(|range| (self, range))).then(
            move |(scan, range)| async move {
                let scan = scan.of_bytes(range).for_single_entries();
                let scan = if keys_only { scan.keys_only() } else { scan };
                scan.await.map(|pages| pages.entries())
            },
        );
        Iter(opened.try_flatten().map(move |entry| decode(&map, &entry?)).boxed())
    }
}

/// Whether the start or the end of a range is too long. No limit would help then.
fn is_about_bound(cause: &Cause) -> bool {
    cause.field.ends_with("start") || cause.field.ends_with("end")
}

impl<K, V> fmt::Debug for Scan<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Scan").field("map", &self.map).finish_non_exhaustive()
    }
}
