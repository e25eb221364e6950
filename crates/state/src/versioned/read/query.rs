//! Selects keys of the versioned map: filters, sorts and limits them.

use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;

use super::past::Versions;
use super::tail::Tail;
use super::view::{Rows, View};
use crate::engine::{Engine, reserve_for_read};
use crate::error::StateError;
use crate::model::versioned::request::Keys;
use crate::model::versioned::version::{KeyValue, Position, Value};
use crate::versioned::write::step::Found;

/// The most memory that one query uses to sort, in bytes. The keys may take as much again.
const SORT_BYTES_MAX: usize = 64 << 20;

/// A sort that grows beyond this size waits until there is memory for the largest one.
const SMALL_SORT_BYTES_MAX: usize = 512 << 10;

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

/// The result of a query. It holds few values, if any, but can read them again.
pub struct Selection<E: Engine> {
    /// The number of existing keys among [`Query::keys`], regardless of filters and limit. `None` if the limit has
    /// ended the read early: then [`View::count`] finds it faster.
    pub count: Option<u64>,
    /// Whether the limit has excluded keys.
    pub more: bool,
    view: View<E>,
    query: Query,
    at: Position,
    /// The selected keys, if they are not in their own order.
    sorted: Option<Arc<[Box<[u8]>]>>,
    tail: Tail,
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

    /// Errors pass, so that they are reported.
    fn admits(&self, found: &Found) -> bool {
        let Ok((_, version)) = found else { return true };
        self.mod_revisions.contains(&version.written.revision)
            && self.create_revisions.contains(&version.created.revision)
    }

    fn sort_key(&self, found: &KeyValue) -> (i64, Bytes) {
        match self.sort_by {
            SortBy::Key => (0, Bytes::new()),
            SortBy::Version => (found.version, Bytes::new()),
            SortBy::CreateRevision => (found.create_revision, Bytes::new()),
            SortBy::ModRevision => (found.mod_revision, Bytes::new()),
            SortBy::Value => (0, Bytes::copy_from_slice(&found.value)),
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
        self.measure(query, at, usize::MAX, |found, _| visit(found))
    }

    /// Like [`Self::select`], but `visit` also gets the length of each value. Once the keys and values so far have
    /// `read_bytes`, further values may be left empty.
    pub fn measure(
        &self,
        query: Query,
        at: Position,
        read_bytes: usize,
        mut visit: impl FnMut(KeyValue, usize),
    ) -> Result<Option<Selection<E>>, StateError> {
        let mut tail = Tail::with_room(read_bytes);
        let mut visit_all = |versions: &mut dyn Iterator<Item = Found>| {
            let mut bytes_before = 0;
            let versions = versions.map(|found| {
                let (key, mut version) = found?;
                // From the half on, since a caller's encoding fills `read_bytes` sooner than keys and values do.
                if bytes_before < read_bytes / 2 {
                    tail.skip();
                } else {
                    tail.add(&key, &version);
                }
                if let Some(address) = version.value.address().filter(|_| bytes_before >= read_bytes) {
                    version.value = Value::Omitted { bytes: address.bytes };
                }
                bytes_before += key.len() + version.value.len();
                Ok((key, version))
            });
            self.read_values(versions).try_for_each(|found| {
                let (key, version) = found?;
                let value_bytes = version.value.len();
                visit(version.into_key_value(key), value_bytes);
                Ok::<_, StateError>(())
            })
        };
        let (view, sorted) = (self.clone(), None);
        let mut selection =
            Selection { count: None, more: false, view, query, at, sorted, tail: Tail::default() };
        if selection.query.sort_by != SortBy::Key {
            if !selection.sort()? {
                return Ok(None);
            }
            visit_all(&mut selection.selected()?)?;
            return Ok(Some(Selection { tail, ..selection }));
        }
        let mut count = 0;
        let counted = selection.versions()?.inspect(|_| count += 1);
        let mut admitted = counted.filter(|found| selection.query.admits(found));
        visit_all(&mut admitted.by_ref().take(selection.query.limit))?;
        let more = admitted.next().transpose()?.is_some();
        drop(admitted);
        Ok(Some(Selection { count: (!more).then_some(count), more, tail, ..selection }))
    }
}

impl<E: Engine> Selection<E> {
    /// The memory for the keys that it has sorted.
    pub fn sorted_bytes(&self) -> usize {
        self.sorted.iter().flat_map(|keys| &keys[..]).map(|key| size_of_val(key) + key.len()).sum()
    }

    /// Reads the selected keys again, without the first `skipped` ones.
    ///
    /// # Errors
    /// If the engine fails; the node must stop.
    pub fn rows_after(&self, skipped: usize) -> Result<Rows, StateError> {
        if let Some(versions) = self.tail.after(skipped) {
            return Ok(Box::new(self.view.with_values(versions.into_iter().map(Ok))));
        }
        let mut versions = self.selected()?;
        versions.by_ref().take(skipped).try_for_each(|found| found.map(drop))?;
        Ok(Box::new(self.view.with_values(versions)))
    }

    fn selected(&self) -> Result<Versions, StateError> {
        Ok(match self.sorted.clone() {
            Some(sorted) => {
                let (view, at) = (self.view.clone(), self.at);
                Box::new((0..sorted.len()).map(move |nth| {
                    let key = Bytes::copy_from_slice(&sorted[nth]);
                    let version =
                        view.version(&key, at)?.ok_or(StateError::Inconsistent("a sorted key is missing"))?;
                    Ok((key, version))
                }))
            }
            None => {
                let query = self.query.clone();
                Box::new(self.versions()?.filter(move |found| query.admits(found)).take(self.query.limit))
            }
        })
    }

    fn versions(&self) -> Result<Versions, StateError> {
        let Query { keys, sort_by, descending, .. } = &self.query;
        self.view.versions(keys, self.at, *sort_by == SortBy::Key && *descending)
    }

    /// Counts the keys, and sorts those that are selected. Returns whether that fits in memory.
    fn sort(&mut self) -> Result<bool, StateError> {
        type Item = ((i64, Bytes), Box<[u8]>);
        let add_bytes = |[items, keys]: [usize; 2], ((_, value), key): &Item| {
            [items + size_of::<Item>() + value.len(), keys + key.len()]
        };
        let is_too_large = |bytes: [usize; 2]| bytes.iter().any(|bytes| *bytes > SORT_BYTES_MAX);
        let Query { descending, limit, .. } = self.query;
        let keep_first = |items: &mut Vec<Item>| {
            items.sort_by(|(a, _), (b, _)| if descending { b.cmp(a) } else { a.cmp(b) });
            items.truncate(limit);
        };
        let (mut items, mut bytes, mut count, mut admitted) = (Vec::new(), [0, 0], 0, 0);
        let mut view = self.view.clone();
        view.reads_values = self.query.sort_by == SortBy::Value;
        let (reads_values, mut value_bytes) = (view.reads_values, 0);
        let versions = self.versions()?.inspect(|_| count += 1).filter(|found| self.query.admits(found));
        // Before the values are read, since a read reserves only once.
        let versions = versions.inspect(|found| {
            value_bytes += found.as_ref().map_or(0, |(_, version)| version.value.len());
            if reads_values && value_bytes > SMALL_SORT_BYTES_MAX {
                reserve_for_read(2 * SORT_BYTES_MAX);
            }
        });
        for found in view.with_values(versions) {
            let found = found?;
            admitted += 1;
            let item = (self.query.sort_key(&found), found.key[..].into());
            bytes = add_bytes(bytes, &item);
            items.push(item);
            if bytes.iter().any(|bytes| *bytes > SMALL_SORT_BYTES_MAX) {
                reserve_for_read(2 * SORT_BYTES_MAX);
            }
            if items.len() > limit.saturating_mul(2).max(SORT_BATCH_MIN) || is_too_large(bytes) {
                keep_first(&mut items);
                bytes = items.iter().fold([0, 0], add_bytes);
                if is_too_large(bytes) {
                    return Ok(false);
                }
            }
        }
        keep_first(&mut items);
        (self.count, self.more) = (Some(count), admitted > limit);
        self.sorted = Some(items.into_iter().map(|(_, key)| key).collect());
        Ok(true)
    }
}
