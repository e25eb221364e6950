//! The rows of one large collection, as a scan returns them, kept in a file.
//!
//! As a [`Source`], they let an export read the collection with the code that the commands use. Only the first name
//! of each page and a few decoded pages are in memory.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, Read, Seek, SeekFrom, Write};
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use raftmap_raft::LogIndex;
use raftmap_state::{ElementChanges, ElementsId, KeyHead, KeyRange, UnreadValue, WriteId, locked};

use crate::source::{ListedKeys, Pairs, Source};

/// A type looks up rows in a few places at once, and mostly in ascending order.
const CACHED_PAGES_MAX: usize = 4;

/// The rows of a page, in order.
type Rows = Arc<[(Bytes, Bytes)]>;

struct Page {
    first_name: Box<[u8]>,
    offset: u64,
    bytes: usize,
}

pub struct CopiedRows<F> {
    pages: Vec<Page>,
    store: Mutex<Store<F>>,
}

struct Store<F> {
    /// `None` if there are no rows.
    file: Option<F>,
    /// The most recently used pages come first.
    cached: VecDeque<(usize, Rows)>,
    error: Option<io::Error>,
}

fn decode(page: Bytes) -> io::Result<impl Iterator<Item = (Bytes, Bytes)>> {
    let changes = ElementChanges::decode(page).map_err(|_| ErrorKind::InvalidData)?;
    Ok(changes.iter().filter_map(|(name, value)| Some((name, value?))))
}

impl<F> Default for CopiedRows<F> {
    fn default() -> Self {
        Self {
            pages: Vec::new(),
            store: Mutex::new(Store { file: None, cached: VecDeque::new(), error: None }),
        }
    }
}

impl<F: Read + Write + Seek> CopiedRows<F> {
    /// `file` must be empty.
    pub fn new(file: F) -> Self {
        let rows = Self::default();
        rows.store().file = Some(file);
        rows
    }

    /// Appends the next encoded [`ElementChanges`] of the scan.
    pub fn push(&mut self, page: &Bytes) -> io::Result<()> {
        let Some((name, _)) = decode(page.clone())?.next() else { return Ok(()) };
        self.store().file.as_mut().ok_or(ErrorKind::NotFound)?.write_all(page)?;
        let offset = self.pages.last().map_or(0, |last| last.offset + last.bytes as u64);
        self.pages.push(Page { first_name: name[..].into(), offset, bytes: page.len() });
        Ok(())
    }

    /// The error of a read that has failed, if any.
    pub(super) fn take_error(&self) -> Option<io::Error> {
        self.store().error.take()
    }

    fn store(&self) -> MutexGuard<'_, Store<F>> {
        locked(&self.store)
    }

    /// The index of the page that would have this name.
    fn find(&self, name: &[u8]) -> usize {
        self.pages.partition_point(|page| *page.first_name <= *name).saturating_sub(1)
    }

    fn page(&self, index: usize) -> Rows {
        let mut store = self.store();
        let cached = store.cached.iter().position(|(cached, _)| *cached == index);
        let rows = match cached.and_then(|nth| store.cached.remove(nth)) {
            Some((_, rows)) => rows,
            None => store.read(self.pages.get(index)).unwrap_or_else(|error| {
                store.error = Some(error);
                Rows::default()
            }),
        };
        store.cached.truncate(CACHED_PAGES_MAX - 1);
        store.cached.push_front((index, Arc::clone(&rows)));
        rows
    }
}

impl<F: Read + Seek> Store<F> {
    fn read(&mut self, page: Option<&Page>) -> io::Result<Rows> {
        let Some((file, page)) = self.file.as_mut().zip(page) else { return Ok(Rows::default()) };
        let mut bytes = vec![0; page.bytes];
        file.seek(SeekFrom::Start(page.offset))?;
        file.read_exact(&mut bytes)?;
        decode(bytes.into()).map(Iterator::collect)
    }
}

/// It has no keys, and the same elements for each ID.
impl<F: Read + Write + Seek + Send> Source for CopiedRows<F> {
    fn revision(&self) -> LogIndex {
        LogIndex(0)
    }

    fn keys(&self, _: usize, _: &KeyRange, _: bool) -> ListedKeys<'_> {
        Box::new(std::iter::empty())
    }

    fn revision_of(&self, _: WriteId) -> Option<LogIndex> {
        None
    }

    fn head(&self, _: usize, _: &Bytes) -> Option<KeyHead> {
        None
    }

    fn read(&self, _: &UnreadValue) -> Bytes {
        Bytes::new()
    }

    fn element(&self, _: ElementsId, name: &[u8]) -> Option<Bytes> {
        let rows = self.page(self.find(name));
        rows.binary_search_by(|(other, _)| other[..].cmp(name)).ok().map(|nth| rows[nth].1.clone())
    }

    fn elements(&self, _: ElementsId, (start, end): (&[u8], &[u8]), reverse: bool) -> Pairs<'_> {
        let (pages, bounds) = (self.find(start)..=self.find(end), [start.to_vec(), end.to_vec()]);
        let all = pages.flat_map(move |index| {
            let rows = self.page(index);
            let [first, end] = bounds.each_ref().map(|bound| rows.partition_point(|(name, _)| name < bound));
            (first..end).map(move |nth| rows[nth].clone())
        });
        if reverse { Box::new(all.rev()) } else { Box::new(all) }
    }

    fn element_names(&self, id: ElementsId, range: (&[u8], &[u8]), reverse: bool) -> Pairs<'_> {
        Box::new(self.elements(id, range, reverse).map(|(name, _)| (name, Bytes::new())))
    }
}
