//! The reads of ranges in a transaction.
//!
//! Each page becomes a condition of the commit: its part of the range must have as many keys, and none of them newer.
//!
//! For example, a page has 3 keys at revision 10. A removal leaves 2 keys, and an insertion makes 4. A change, or a removal
//! together with an insertion, leaves 3, but one of them has a revision above 10. The commit fails in all these cases.

use std::iter::repeat_n;
use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use futures::{Stream, TryStreamExt, stream};

use super::changes::Change;
use super::error::{is_too_large, range_is_too_large};
use super::iter::Iter;
use super::listing::{Listing, Query};
use super::range::StoredRange;
use super::transaction::Transaction;
use super::transaction_state::Interruption;
use super::{Key, KeyRange, Map, MapError, Scan};
use crate::client::Client;
use crate::entry::Entry;
use crate::error::Error;
use crate::outside::outside_transaction;

/// Pages grow, because each one may have to be checked against all earlier ones.
const FIRST_PAGE_KEYS: usize = 256;
const PAGE_GROWTH: usize = 4;

/// The default limit of the operations in a request.
const OPERATIONS_DEFAULT: usize = 10_000;

impl Transaction {
    /// Like [`Map::scan`]. It sees the writes of the transaction, which commits only if no key has come, gone or changed
    /// in the part that it has read.
    ///
    /// ```no_run
    /// # use raftmap_client::{Client, Map, MapError};
    /// # async fn example(client: Client, orders: Map<u64, String>) -> Result<(), MapError> {
    /// client
    ///     .transaction(async |tx| {
    ///         let last = tx.scan(&orders).reverse().limit(1).keys().try_next().await?;
    ///         tx.insert(&orders, last.unwrap_or(0) + 1, &"tea".to_owned())
    ///     })
    ///     .await
    /// # }
    /// ```
    pub fn scan<K: Key, V: 'static>(&self, map: &Map<K, V>) -> Scan<K, V> {
        map.scan().in_transaction(self.clone())
    }

    /// Like [`Map::iter`]; see [`Self::scan`].
    pub fn iter<K: Key, V: 'static>(&self, map: &Map<K, V>) -> Iter<(K, V)> {
        self.scan(map).iter()
    }

    /// Like [`Map::range`]; see [`Self::scan`].
    pub fn range<K: Key, V: 'static>(&self, map: &Map<K, V>, range: impl KeyRange<K>) -> Iter<(K, V)> {
        self.scan(map).range(range).iter()
    }

    /// Like [`Map::keys`]; see [`Self::scan`].
    pub fn keys<K: Key, V: 'static>(&self, map: &Map<K, V>) -> Iter<K> {
        self.scan(map).keys()
    }

    /// Like [`Map::len`]. The transaction commits only if the map still has so many keys.
    pub async fn len<K: Key, V: 'static>(&self, map: &Map<K, V>) -> Result<usize, MapError> {
        self.scan(map).count().await
    }

    /// Like [`Map::is_empty`]; see [`Self::scan`].
    pub async fn is_empty<K: Key, V: 'static>(&self, map: &Map<K, V>) -> Result<bool, MapError> {
        Ok(self.scan(map).limit(1).count().await? == 0)
    }

    /// The keys and values that a query selects in the map of a client.
    pub(super) fn list(
        self,
        of_map: Client,
        query: Query,
    ) -> impl Stream<Item = Result<(Bytes, Bytes), MapError>> {
        let asked = query.range.clone();
        let pages = stream::try_unfold((Some(query), FIRST_PAGE_KEYS), move |(query, page_keys)| {
            let (transaction, of_map, asked) = (self.clone(), of_map.clone(), asked.clone());
            async move {
                let Some(query) = query else { return Ok::<_, MapError>(None) };
                transaction.state(&of_map)?.asked.insert((Arc::clone(of_map.map_name()), asked));
                let Listing { seen, rest, .. } = transaction.page(&of_map, query, page_keys).await?;
                Ok(Some((
                    stream::iter(seen.into_iter().map(Ok)),
                    (rest, page_keys.saturating_mul(PAGE_GROWTH)),
                )))
            }
        });
        pages.try_flatten()
    }

    /// Returns how many keys it has removed.
    pub(super) async fn remove_all<K: Key, V: 'static>(
        self,
        map: &Map<K, V>,
        query: Query,
    ) -> Result<usize, MapError> {
        let mut listed = pin!(self.clone().list(map.client.clone(), query));
        let (mut keys, mut next_check) = (Vec::new(), OPERATIONS_DEFAULT + 1);
        while let Some((key, _)) = listed.try_next().await? {
            keys.push(key);
            // Otherwise millions of keys would be listed, only for the commit to be refused.
            if keys.len() == next_check {
                self.check_fit(&map.client, keys.len()).await?;
                next_check *= 2;
            }
        }
        let count = keys.len();
        keys.into_iter().try_for_each(|key| self.remove_stored(map, key)).map(|()| count)
    }

    /// Fails if a request cannot have so many keys. Servers name their limit only in a refusal, so this sends a read of
    /// that many keys. They are empty, so the servers refuse the read in any case, and look nothing up.
    async fn check_fit(&self, of_map: &Client, keys: usize) -> Result<(), MapError> {
        let probe = of_map.get_many(repeat_n(Bytes::new(), keys)).timeout(self.time_left());
        match outside_transaction(probe).await {
            Err(error) if is_too_large(&error) => Err(range_is_too_large(error.cause())),
            _ => Ok(()),
        }
    }

    pub(super) async fn count(self, of_map: Client, query: Query) -> Result<usize, MapError> {
        let map = Arc::clone(of_map.map_name());
        let is_written = self.state(&of_map)?.written_in(&map, &query.range).next().is_some();
        if is_written || query.limit.is_some() {
            return self.list(of_map, query).try_fold(0, async |count, _| Ok(count + 1)).await;
        }
        let _reading = self.start_reading().await;
        self.state(&of_map)?.asked.insert((Arc::clone(&map), query.range.clone()));
        let counted = self.read_together(Vec::new(), Some((&map, &query.range))).await;
        let keys = self.unless_interrupted(&of_map, counted)?.unwrap_or(0);
        Ok(usize::try_from(keys).unwrap_or(usize::MAX))
    }

    async fn page(&self, of_map: &Client, query: Query, page_keys: usize) -> Result<Listing, MapError> {
        let map = Arc::clone(of_map.map_name());
        let added: Vec<_> = {
            let state = self.state(of_map)?;
            let added =
                state.written_in(&map, &query.range).filter(|(_, change)| matches!(change, Change::Add(_)));
            added.map(|(name, _)| name.clone()).collect()
        };
        // Their sums depend on the stored values.
        self.values(of_map, &added).await?;
        let _reading = self.start_reading().await;
        let removed = {
            let state = self.state(of_map)?;
            state
                .written_in(&map, &query.range)
                .filter(|(_, change)| matches!(change, Change::Remove))
                .count()
        };
        let limit = query.limit.map_or(page_keys, |limit| limit.saturating_add(removed));
        let read =
            outside_transaction(self.read_stored(&map, &query, limit)).await.map_err(Interruption::Failed);
        let (revision, stored, has_more) = self.unless_interrupted(of_map, read)?;
        let has_values = !query.keys_only;
        let (mut listing, fits) = self.state(of_map)?.add_page(&map, query, (revision, stored, has_more));
        if !fits {
            let checked = self.read_together(Vec::new(), None).await;
            self.unless_interrupted(of_map, checked)?;
        }
        let mut state = self.state(of_map)?;
        for entry in listing.stored.drain(..).filter(|_| has_values) {
            let name = (Arc::clone(&map), entry.key.clone());
            if !state.changes.contains_key(&name) {
                state.listed.insert(name, entry);
            }
        }
        Ok(listing)
    }

    /// The revision, the first entries, and whether more follow.
    async fn read_stored(
        &self,
        map: &str,
        query: &Query,
        limit: usize,
    ) -> Result<(u64, Vec<Entry>, bool), Error> {
        let (client, StoredRange { start, end }) = (self.client().map(map), query.range.clone());
        let mut scan = client.scan().start(start).end(end).limit(u32::try_from(limit).unwrap_or(u32::MAX));
        (scan.request.reverse, scan.request.keys_only) = (query.is_reversed, query.keys_only);
        let mut pages = scan.timeout(self.time_left()).await?;
        let (mut revision, mut stored) = (0, Vec::new());
        while let Some(page) = pages.next_page().await? {
            revision = page.revision;
            stored.extend(page.entries);
        }
        Ok((revision, stored, pages.more()))
    }
}
