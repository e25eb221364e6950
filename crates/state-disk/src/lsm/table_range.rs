//! Reads a range of a table's file, and loses no row if the process runs out of file descriptors.
//!
//! lsm-tree opens the file when it needs a block. If that fails, it reports an error and skips the block. So this
//! iterator waits for a descriptor, and opens the range again after the last key that it has returned.

use bytes::Bytes;
use lsm_tree::{InternalValue, Slice};
use raftmap_os::descriptors;

use crate::error::engine_error;
use raftmap_state::engine::merge::{End, SourceRow};

/// `open` returns the newest item of each key from a start (inclusive) to an end (exclusive).
pub(super) struct TableRange<F, I> {
    open: F,
    items: I,
    /// The keys that were read last at each end, or else the bounds of the range.
    start: Slice,
    end: Slice,
    is_start_read: bool,
}

impl<F, I> TableRange<F, I>
where
    F: Fn(Slice, Slice) -> I,
    I: DoubleEndedIterator<Item = lsm_tree::Result<InternalValue>>,
{
    pub(super) fn new(start: Slice, end: Slice, open: F) -> Self {
        Self { items: open(start.clone(), end.clone()), open, start, end, is_start_read: false }
    }

    fn next_at(&mut self, end: End) -> Option<SourceRow> {
        let item = loop {
            match end.next(&mut self.items)?.map_err(|error| engine_error("read a range", error)) {
                Ok(item) => break item,
                Err(error) if error.lacks_descriptors() && descriptors::pause() => self.reopen(),
                Err(error) => return Some(Err(error)),
            }
        };
        let (key, is_removed) = (Bytes::copy_from_slice(&item.key.user_key), item.is_tombstone());
        match end {
            End::Front => (self.start, self.is_start_read) = (item.key.user_key, true),
            End::Back => self.end = item.key.user_key,
        }
        Some(Ok((key, (!is_removed).then(|| Bytes::from_owner(item.value)))))
    }

    fn reopen(&mut self) {
        let after: &[u8] = if self.is_start_read { &[0] } else { &[] };
        self.items = (self.open)([&self.start[..], after].concat().into(), self.end.clone());
    }
}

impl<F, I> Iterator for TableRange<F, I>
where
    F: Fn(Slice, Slice) -> I,
    I: DoubleEndedIterator<Item = lsm_tree::Result<InternalValue>>,
{
    type Item = SourceRow;

    fn next(&mut self) -> Option<SourceRow> {
        self.next_at(End::Front)
    }
}

impl<F, I> DoubleEndedIterator for TableRange<F, I>
where
    F: Fn(Slice, Slice) -> I,
    I: DoubleEndedIterator<Item = lsm_tree::Result<InternalValue>>,
{
    fn next_back(&mut self) -> Option<SourceRow> {
        self.next_at(End::Back)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::io;

    use lsm_tree::ValueType;
    use raftmap_os::descriptors::RetryScope;
    use rustix::io::Errno;

    use super::*;

    #[test]
    fn each_row_is_read_once_although_every_other_read_fails() {
        let fails = &Cell::new(false);
        let open = |start: Slice, end: Slice| {
            let keys = (0..10_u8).filter(move |key| (&start[..]..&end[..]).contains(&&[*key][..]));
            keys.map(move |key| match fails.replace(!fails.get()) {
                true => Ok(InternalValue::from_components(vec![key], "value", 0, ValueType::Value)),
                false => Err(io::Error::from(Errno::MFILE).into()),
            })
        };
        let mut rows = TableRange::new(vec![1].into(), vec![7].into(), open);
        let ends = [End::Front, End::Back].into_iter().cycle();
        let keys = ends.map_while(|end| rows.next_at(end)).take(10).map(|row| row.unwrap().0[0]);
        assert_eq!(RetryScope::default().during(|| Vec::from_iter(keys)), [1, 6, 2, 5, 3, 4]);
    }
}
