//! Reads a database of [bbolt](super::bolt_format). Only its meta pages have checksums, so every number is checked
//! before it is used.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;

use bytes::Bytes;

use super::bolt_format::{BUCKET_BYTES, ELEMENT_BYTES, HEADER_BYTES, MAGIC, PageType, VERSION, fnv_1a};

/// The size of a meta page's fields, with the checksum.
const META_BYTES: usize = 64;
/// Far above two values of the largest size that etcd advises, which is the least that a node can have.
const NODE_BYTES_MAX: u64 = 256 << 20;
/// With two children for each branch, that is more leaves than a disk has pages.
const DEPTH_MAX: usize = 48;
const IS_BUCKET: u32 = 1;

/// A file, or its bytes.
pub(crate) trait Source {
    fn size(&self) -> io::Result<u64>;
    fn read(&self, offset: u64, bytes: usize) -> io::Result<Bytes>;
}

impl Source for File {
    fn size(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }

    fn read(&self, offset: u64, bytes: usize) -> io::Result<Bytes> {
        let mut buffer = vec![0; bytes];
        self.read_exact_at(&mut buffer, offset).map(|()| buffer.into())
    }
}

impl Source for Bytes {
    fn size(&self) -> io::Result<u64> {
        Ok(self.len() as u64)
    }

    fn read(&self, offset: u64, bytes: usize) -> io::Result<Bytes> {
        slice(self, usize::try_from(offset).unwrap_or(usize::MAX), bytes)
    }
}

pub(crate) fn damaged(reason: impl Into<String>) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, reason.into())
}

fn slice(bytes: &Bytes, start: usize, length: usize) -> io::Result<Bytes> {
    let end = start.checked_add(length).filter(|end| *end <= bytes.len());
    end.map(|end| bytes.slice(start..end)).ok_or_else(|| damaged("a part lies beyond its page"))
}

/// A little-endian number of up to 8 bytes.
fn number(bytes: &Bytes, start: usize, length: usize) -> io::Result<u64> {
    Ok(slice(bytes, start, length)?.iter().rev().fold(0, |number, byte| number << 8 | u64::from(*byte)))
}

fn size(bytes: &Bytes, start: usize, length: usize) -> io::Result<usize> {
    usize::try_from(number(bytes, start, length)?).map_err(|_| damaged("a size is too large"))
}

/// The last transaction of a database.
pub(crate) struct Bolt<S> {
    source: S,
    meta: Meta,
}

#[derive(Clone, Copy)]
struct Meta {
    page_bytes: usize,
    root: u64,
    pages: u64,
    transaction: u64,
}

impl Meta {
    fn read(source: &impl Source, offset: usize) -> Option<Self> {
        let fields = source.read((offset + HEADER_BYTES) as u64, META_BYTES).ok()?;
        let field = |start, length| number(&fields, start, length).ok();
        let is_valid = (field(0, 4)?, field(4, 4)?) == (MAGIC.into(), VERSION.into())
            && field(56, 8)? == fnv_1a(&fields[..56]);
        let page_bytes =
            size(&fields, 8, 4).ok().filter(|bytes| is_valid && Self::page_sizes().any(|it| it == *bytes))?;
        Some(Self { page_bytes, root: field(16, 8)?, pages: field(40, 8)?, transaction: field(48, 8)? })
    }

    fn page_sizes() -> impl Iterator<Item = usize> {
        (9..=16).map(|power| 1 << power)
    }
}

/// What is done with each key and value, and whether that is a bucket.
type Visit<'a> = dyn FnMut(Bytes, Bytes, bool) -> io::Result<()> + 'a;

impl<S: Source> Bolt<S> {
    pub(crate) fn open(source: S) -> io::Result<Self> {
        let first = Meta::read(&source, 0);
        let second = Meta::page_sizes()
            .find_map(|bytes| Meta::read(&source, bytes).filter(|meta| meta.page_bytes == bytes));
        let meta = first.into_iter().chain(second).max_by_key(|meta| meta.transaction);
        let meta =
            meta.ok_or_else(|| damaged("it is not a database of etcd, or its first pages are damaged"))?;
        if meta.pages > source.size()? / meta.page_bytes as u64 {
            return Err(damaged("it is shorter than its first page says"));
        }
        Ok(Self { source, meta })
    }

    /// Passes the keys and values of a bucket to `visit`, from the last to the first. A missing bucket is empty.
    pub(crate) fn each_backwards(
        &self,
        bucket: &str,
        mut visit: impl FnMut(Bytes, Bytes) -> io::Result<()>,
    ) -> io::Result<()> {
        let (mut found, mut pages_left) = (None, self.meta.pages);
        self.walk(
            &self.node(self.meta.root, &mut pages_left)?,
            0,
            &mut pages_left,
            &mut |name, value, is_bucket| {
                if is_bucket && name == bucket {
                    found = Some(value);
                }
                Ok(())
            },
        )?;
        let Some(value) = found else { return Ok(()) };
        let root = match number(&value, 0, 8)? {
            // A small bucket has its only node in its value.
            0 => slice(&value, BUCKET_BYTES, value.len().saturating_sub(BUCKET_BYTES))?,
            page => self.node(page, &mut pages_left)?,
        };
        let mut later: Option<Bytes> = None;
        self.walk(&root, 0, &mut pages_left, &mut |key, value, is_bucket| {
            if is_bucket || later.replace(key.clone()).is_some_and(|later| later <= key) {
                return Err(damaged(format!("the bucket {bucket} is out of order")));
            }
            visit(key, value)
        })
    }

    /// Reads the node at a page. No walk reads more pages than the file has, so a circle ends.
    fn node(&self, page: u64, pages_left: &mut u64) -> io::Result<Bytes> {
        let wrong = || damaged(format!("page {page} is damaged"));
        let page_bytes = self.meta.page_bytes;
        if !(2..self.meta.pages).contains(&page) {
            return Err(wrong());
        }
        let offset = page * page_bytes as u64;
        let first = self.source.read(offset, page_bytes)?;
        let pages = number(&first, 12, 4)? + 1;
        if number(&first, 0, 8)? != page
            || pages > self.meta.pages - page
            || pages * page_bytes as u64 > NODE_BYTES_MAX
        {
            return Err(wrong());
        }
        *pages_left = pages_left.checked_sub(pages).ok_or_else(wrong)?;
        if pages == 1 { Ok(first) } else { self.source.read(offset, (size(&first, 12, 4)? + 1) * page_bytes) }
    }

    fn walk(
        &self,
        node: &Bytes,
        depth: usize,
        pages_left: &mut u64,
        visit: &mut Visit<'_>,
    ) -> io::Result<()> {
        let (kind, count) = (number(node, 8, 2)?, size(node, 10, 2)?);
        let is_leaf = kind == PageType::Leaf as u64;
        if !is_leaf && (kind != PageType::Branch as u64 || depth == DEPTH_MAX) {
            return Err(damaged("a page of a bucket has another type"));
        }
        for element in (0..count).rev().map(|index| HEADER_BYTES + index * ELEMENT_BYTES) {
            if !is_leaf {
                self.walk(
                    &self.node(number(node, element + 8, 8)?, pages_left)?,
                    depth + 1,
                    pages_left,
                    visit,
                )?;
                continue;
            }
            let start = size(node, element + 4, 4)?.saturating_add(element);
            let key = slice(node, start, size(node, element + 8, 4)?)?;
            let value = slice(node, start + key.len(), size(node, element + 12, 4)?)?;
            visit(key, value, number(node, element, 4)? == u64::from(IS_BUCKET))?;
        }
        Ok(())
    }
}
