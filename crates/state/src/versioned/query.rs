//! Selects keys of the versioned map: filters, sorts and limits them.

use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;

use super::request::Keys;
use super::version::{KeyValue, Position, Version};
use super::view::{Rows, Versions, View};
use crate::engine::Engine;
use crate::error::StateError;

/// The most memory that one query uses to sort, in bytes.
const SORT_BYTES_MAX: usize = 64 << 20;

/// With a limit, a sort collects at least this many keys before it drops those that cannot be in the result.
const SORT_BATCH_MIN: usize = 1024;

const ALL_REVISIONS: RangeInclusive<i64> = i64::MIN..=i64::MAX;

/// Which keys to read, and in which order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Query {
    /// The keys.
    pub keys: Keys,
    /// Only keys that were last set in these revisions.
    pub mod_revisions: RangeInclusive<i64>,
    /// Only keys that were created in these revisions.
    pub create_revisions: RangeInclusive<i64>,
    /// The order. Keys that are equal in this respect are in ascending order.
    pub sort_by: SortBy,
    /// Whether the order is descending.
    pub descending: bool,
    /// The maximum number of keys.
    pub limit: usize,
}

/// The field of [`KeyValue`] by which a [`Query`] sorts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "the names are those of the fields")]
pub enum SortBy {
    Key,
    Version,
    CreateRevision,
    ModRevision,
    Value,
}

/// The result of a query. It holds no values, but can read them again.
pub struct Selection<E: Engine> {
    /// The number of existing keys among [`Query::keys`], regardless of filters and limit. `None` if the limit has
    /// ended the read early: then [`View::count`] finds it faster.
    pub count: Option<u64>,
    /// Whether the limit has excluded keys.
    pub more: bool,
    view: View<E>,
    query: Query,
    at: Position,
    /// The selected versions, if they are not in the order of their keys.
    sorted: Option<Arc<[Position]>>,
}

impl Query {
    /// All of these keys, in ascending order.
    pub fn all(keys: Keys) -> Self {
        Self {
            keys,
            mod_revisions: ALL_REVISIONS,
            create_revisions: ALL_REVISIONS,
            sort_by: SortBy::Key,
            descending: false,
            limit: usize::MAX,
        }
    }

    fn admits(&self, version: &Version) -> bool {
        self.mod_revisions.contains(&version.written.revision)
            && self.create_revisions.contains(&version.created.revision)
    }

    fn sort_key(&self, version: &Version) -> (i64, Bytes) {
        match self.sort_by {
            SortBy::Key => (0, Bytes::new()),
            SortBy::Version => (version.number, Bytes::new()),
            SortBy::CreateRevision => (version.created.revision, Bytes::new()),
            SortBy::ModRevision => (version.written.revision, Bytes::new()),
            SortBy::Value => (0, Bytes::copy_from_slice(&version.value)),
        }
    }
}

impl<E: Engine> View<E> {
    /// Runs a query, and calls `visit` with each selected key, in order. `None`: sorting would take more than 64 MiB.
    pub fn select(
        &self,
        query: Query,
        at: Position,
        mut visit: impl FnMut(KeyValue),
    ) -> Result<Option<Selection<E>>, StateError> {
        let mut selection =
            Selection { count: None, more: false, view: self.clone(), query, at, sorted: None };
        if selection.query.sort_by != SortBy::Key {
            if !selection.sort()? {
                return Ok(None);
            }
            selection.rows()?.try_for_each(|found| found.map(&mut visit))?;
            return Ok(Some(selection));
        }
        let (mut count, mut left) = (0, selection.query.limit);
        for found in selection.versions()? {
            let (key, version) = found?;
            count += 1;
            if !selection.query.admits(&version) {
                continue;
            }
            if left == 0 {
                return Ok(Some(Selection { more: true, ..selection }));
            }
            left -= 1;
            visit(version.into_key_value(key));
        }
        Ok(Some(Selection { count: Some(count), ..selection }))
    }
}

impl<E: Engine> Selection<E> {
    /// Reads the selected keys again.
    ///
    /// # Errors
    /// If the engine fails; the node must stop.
    pub fn rows(&self) -> Result<Rows, StateError> {
        let versions: Versions = match self.sorted.clone() {
            Some(sorted) => {
                let view = self.view.clone();
                Box::new((0..sorted.len()).map(move |nth| view.load(sorted[nth])))
            }
            None => {
                let query = self.query.clone();
                let admitted = self
                    .versions()?
                    .filter(move |found| found.as_ref().map_or(true, |(_, it)| query.admits(it)));
                Box::new(admitted.take(self.query.limit))
            }
        };
        Ok(Box::new(versions.map(|found| found.map(|(key, version)| version.into_key_value(key)))))
    }

    fn versions(&self) -> Result<Versions, StateError> {
        let Query { keys, sort_by, descending, .. } = &self.query;
        self.view.versions(keys, self.at, *sort_by == SortBy::Key && *descending)
    }

    /// Counts the keys, and sorts the positions of those that are selected. Returns whether that fits in memory.
    fn sort(&mut self) -> Result<bool, StateError> {
        type Item = ((i64, Bytes), Position);
        let item_bytes = |((_, value), _): &Item| size_of::<Item>() + value.len();
        let Query { descending, limit, .. } = self.query;
        let keep_first = |items: &mut Vec<Item>| {
            items.sort_by(|(a, _), (b, _)| if descending { b.cmp(a) } else { a.cmp(b) });
            items.truncate(limit);
        };
        let (mut items, mut bytes, mut count, mut admitted) = (Vec::new(), 0, 0, 0);
        for found in self.versions()? {
            let (_, version) = found?;
            count += 1;
            if !self.query.admits(&version) {
                continue;
            }
            admitted += 1;
            let item = (self.query.sort_key(&version), version.written);
            bytes += item_bytes(&item);
            items.push(item);
            if items.len() > limit.saturating_mul(2).max(SORT_BATCH_MIN) || bytes > SORT_BYTES_MAX {
                keep_first(&mut items);
                bytes = items.iter().map(item_bytes).sum();
                if bytes > SORT_BYTES_MAX {
                    return Ok(false);
                }
            }
        }
        keep_first(&mut items);
        (self.count, self.more) = (Some(count), admitted > limit);
        self.sorted = Some(items.into_iter().map(|(_, written)| written).collect());
        Ok(true)
    }
}
