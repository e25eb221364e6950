//! Writes a database of [bbolt](super::bolt_format).
//!
//! The first pages depend on the size of all trees. So the trees are laid out from the lengths of the records, and the
//! file is then written from start to end, which also works for a pipe.

use std::io;
use std::ops::Range;

use bytes::BufMut;

use super::bolt_format::{BUCKET_BYTES, ELEMENT_BYTES, HEADER_BYTES, MAGIC, PageType, VERSION, fnv_1a};

const PAGE_BYTES: usize = 4096;
/// bbolt panics when it rebalances below a branch that has only one child.
const ELEMENTS_MIN: usize = 2;

const FREE_LIST_PAGE: u64 = 2;

/// What the values of a tree are: the flags of its leaves' elements.
#[derive(Clone, Copy)]
enum Values {
    Data = 0,
    Buckets = 1,
}

/// The records of a bucket, in the order of their keys.
pub(super) trait Records {
    fn count(&self) -> usize;
    fn key(&self, index: usize) -> Vec<u8>;
    fn value_bytes(&self, index: usize) -> usize;
    fn append_value(&self, index: usize, out: &mut Vec<u8>) -> io::Result<()>;
}

/// Keys and values in memory.
pub(super) type Pairs = Vec<(Vec<u8>, Vec<u8>)>;

impl Records for Pairs {
    fn count(&self) -> usize {
        self.len()
    }

    fn key(&self, index: usize) -> Vec<u8> {
        self[index].0.clone()
    }

    fn value_bytes(&self, index: usize) -> usize {
        self[index].1.len()
    }

    fn append_value(&self, index: usize, out: &mut Vec<u8>) -> io::Result<()> {
        out.extend_from_slice(&self[index].1);
        Ok(())
    }
}

/// Passes a database with these buckets, sorted by name, to `out`, one node at a time, each with the number of bytes
/// that follow it.
pub(super) fn write(
    buckets: &[(&str, &dyn Records)],
    mut out: impl FnMut(&[u8], u64) -> io::Result<()>,
) -> io::Result<()> {
    let mut next_page = FREE_LIST_PAGE + 1;
    // The layout of the root bucket only needs the lengths of its values, which are set afterwards.
    let mut names: Pairs =
        buckets.iter().map(|(name, _)| (name.as_bytes().to_vec(), vec![0; BUCKET_BYTES])).collect();
    let root = Tree::lay_out(&names, &mut next_page);
    let trees: Vec<Tree> =
        buckets.iter().map(|(_, records)| Tree::lay_out(*records, &mut next_page)).collect();
    for ((_, value), tree) in names.iter_mut().zip(&trees) {
        *value = tree.as_bucket();
    }

    let mut remaining_bytes = next_page * PAGE_BYTES as u64;
    let mut out = |node: &[u8]| {
        remaining_bytes -= node.len() as u64;
        out(node, remaining_bytes)
    };
    for page in 0..FREE_LIST_PAGE {
        out(&padded(meta(page, &root, next_page)))?;
    }
    out(&padded(header(FREE_LIST_PAGE, PageType::FreeList, 0, 1)))?;
    root.write(&names, Values::Buckets, &mut out)?;
    let mut trees = trees.iter().zip(buckets);
    trees.try_for_each(|(tree, (_, records))| tree.write(*records, Values::Data, &mut out))
}

/// The layout of a bucket.
struct Tree {
    /// From the leaves to the root, in the order of their pages.
    levels: Vec<Vec<Node>>,
    root_page: u64,
}

struct Node {
    page: u64,
    pages: usize,
    /// The records of a leaf, or the children of a branch in the level below.
    elements: Range<usize>,
    /// The first record in or below this node.
    first_record: usize,
}

impl Tree {
    fn lay_out(records: &dyn Records, next_page: &mut u64) -> Self {
        let mut place = |(elements, bytes): (Range<usize>, usize), first_record| {
            let node = Node { page: *next_page, pages: bytes.div_ceil(PAGE_BYTES), elements, first_record };
            *next_page += node.pages as u64;
            node
        };
        let sizes = (0..records.count()).map(|index| records.key(index).len() + records.value_bytes(index));
        let mut level = Vec::new();
        for group in group(sizes) {
            let first_record = group.0.start;
            level.push(place(group, first_record));
        }
        let mut levels = Vec::new();
        while level.len() > 1 {
            let mut parents = Vec::new();
            for group in group(level.iter().map(|child| records.key(child.first_record).len())) {
                let first_record = level[group.0.start].first_record;
                parents.push(place(group, first_record));
            }
            levels.push(std::mem::replace(&mut level, parents));
        }
        let root_page = level[0].page;
        levels.push(level);
        Self { levels, root_page }
    }

    fn as_bucket(&self) -> Vec<u8> {
        [self.root_page, 0].map(u64::to_le_bytes).concat()
    }

    fn write(
        &self,
        records: &dyn Records,
        values: Values,
        out: &mut impl FnMut(&[u8]) -> io::Result<()>,
    ) -> io::Result<()> {
        for node in &self.levels[0] {
            out(&padded(leaf(node, records, values)?))?;
        }
        for (children, branches) in self.levels.iter().zip(&self.levels[1..]) {
            for node in branches {
                out(&padded(branch(node, &children[node.elements.clone()], records)))?;
            }
        }
        Ok(())
    }
}

/// Divides elements with data of these sizes into full nodes. Returns the elements and the size of each node. Without
/// elements, there is one empty node.
fn group(sizes: impl ExactSizeIterator<Item = usize>) -> Vec<(Range<usize>, usize)> {
    let count = sizes.len();
    let (mut nodes, mut start, mut bytes) = (Vec::new(), 0, HEADER_BYTES);
    for (index, size) in sizes.enumerate() {
        let size = ELEMENT_BYTES + size;
        let is_full = bytes + size > bytes.next_multiple_of(PAGE_BYTES);
        if is_full && index - start >= ELEMENTS_MIN && count - index >= ELEMENTS_MIN {
            nodes.push((start..index, bytes));
            (start, bytes) = (index, HEADER_BYTES);
        }
        bytes += size;
    }
    nodes.push((start..count, bytes));
    nodes
}

fn leaf(node: &Node, records: &dyn Records, values: Values) -> io::Result<Vec<u8>> {
    let mut bytes = header(node.page, PageType::Leaf, node.elements.len(), node.pages);
    let mut data = Vec::new();
    for index in node.elements.clone() {
        let key = records.key(index);
        bytes.put_u32_le(values as u32);
        bytes.put_u32_le(narrow((node.elements.end - index) * ELEMENT_BYTES + data.len()));
        bytes.put_u32_le(narrow(key.len()));
        bytes.put_u32_le(narrow(records.value_bytes(index)));
        data.extend_from_slice(&key);
        records.append_value(index, &mut data)?;
    }
    bytes.extend_from_slice(&data);
    Ok(bytes)
}

fn branch(node: &Node, children: &[Node], records: &dyn Records) -> Vec<u8> {
    let mut bytes = header(node.page, PageType::Branch, children.len(), node.pages);
    let mut data = Vec::new();
    for (index, child) in children.iter().enumerate() {
        let key = records.key(child.first_record);
        bytes.put_u32_le(narrow((children.len() - index) * ELEMENT_BYTES + data.len()));
        bytes.put_u32_le(narrow(key.len()));
        bytes.put_u64_le(child.page);
        data.extend_from_slice(&key);
    }
    bytes.extend_from_slice(&data);
    bytes
}

fn meta(page: u64, root: &Tree, pages: u64) -> Vec<u8> {
    let mut bytes = header(page, PageType::Meta, 0, 1);
    bytes.extend([MAGIC, VERSION, narrow(PAGE_BYTES), 0].into_iter().flat_map(u32::to_le_bytes));
    bytes.extend(root.as_bucket());
    // Even transactions use the first meta page, odd ones the second.
    let transaction = page;
    bytes.extend([FREE_LIST_PAGE, pages, transaction].into_iter().flat_map(u64::to_le_bytes));
    bytes.put_u64_le(fnv_1a(&bytes[HEADER_BYTES..]));
    bytes
}

fn header(page: u64, page_type: PageType, elements: usize, pages: usize) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(pages * PAGE_BYTES);
    bytes.put_u64_le(page);
    bytes.put_u16_le(page_type as u16);
    bytes.put_u16_le(narrow(elements));
    bytes.put_u32_le(narrow(pages - 1));
    bytes
}

fn padded(mut node: Vec<u8>) -> Vec<u8> {
    node.resize(node.len().next_multiple_of(PAGE_BYTES), 0);
    node
}

fn narrow<T: TryFrom<usize, Error: std::fmt::Debug>>(number: usize) -> T {
    T::try_from(number).expect("a node has a few hundred elements, and a response limits their size")
}

#[cfg(test)]
mod tests {
    use bytes::Buf;

    use super::*;

    /// Reads a tree as bbolt does, and marks its pages as used. Returns its records and its height.
    fn read(file: &[u8], page: u64, used: &mut [bool]) -> (Pairs, usize) {
        let first = usize::try_from(page).unwrap();
        let mut fields = &file[first * PAGE_BYTES..];
        assert_eq!(fields.get_u64_le(), page);
        let (page_type, count) = (fields.get_u16_le(), usize::from(fields.get_u16_le()));
        let end = first + 1 + fields.get_u32_le() as usize;
        assert!(!used[first..end].contains(&true), "page {page} is used twice");
        used[first..end].fill(true);
        let (mut records, mut height) = (Pairs::new(), 1);
        for index in 0..count {
            let element = &file[first * PAGE_BYTES + HEADER_BYTES + index * ELEMENT_BYTES..end * PAGE_BYTES];
            let field = |number: usize| (&element[4 * number..]).get_u32_le() as usize;
            if page_type == PageType::Leaf as u16 {
                let (key, value) = element[field(1)..][..field(2) + field(3)].split_at(field(2));
                records.push((key.to_vec(), value.to_vec()));
            } else {
                assert!(count >= 2, "page {page} has one child");
                let (below, levels) = read(file, (&element[8..]).get_u64_le(), used);
                assert_eq!(element[field(0)..][..field(1)], below[0].0);
                records.extend(below);
                height = levels + 1;
            }
        }
        (records, height)
    }

    /// Writes a bucket with values of these sizes and reads it back. Returns the height of its tree.
    fn round_trip(key_bytes: usize, sizes: impl Iterator<Item = usize>) -> usize {
        let record = |(index, size): (usize, usize)| {
            (format!("{index:0key_bytes$}").into_bytes(), vec![index.to_le_bytes()[0]; size])
        };
        let records: Pairs = sizes.enumerate().map(record).collect();
        let mut file = Vec::new();
        let append = |bytes: &[u8], _| {
            file.extend_from_slice(bytes);
            Ok(())
        };
        write(&[("a", &records), ("b", &Pairs::new())], append).unwrap();

        let meta = |offset: usize| (&file[PAGE_BYTES + HEADER_BYTES + offset..]).get_u64_le();
        assert_eq!(meta(40) * PAGE_BYTES as u64, file.len() as u64);
        let mut used = vec![false; file.len() / PAGE_BYTES];
        let (names, _) = read(&file, meta(16), &mut used);
        let [a, b] = [0, 1].map(|index| read(&file, (&names[index].1[..]).get_u64_le(), &mut used));
        assert!(a.0 == records && b.0.is_empty(), "{} records differ", records.len());
        assert!(!used[3..].contains(&false), "a page is unreachable");
        a.1
    }

    #[test]
    fn trees_of_every_shape_can_be_read_back() {
        // With such keys, a node has four elements.
        let heights: Vec<usize> = (0..100).map(|count| round_trip(1000, (0..count).map(|_| 0))).collect();
        assert_eq!((heights[0], heights[99]), (1, 4));
    }

    #[test]
    fn values_can_end_anywhere_in_a_page() {
        for size in (1990..2050).chain(4030..4100).chain([0, 100_000]) {
            round_trip(17, [size, size, 1, size, 0, 0, size].into_iter());
        }
    }

    #[test]
    fn the_checksum_is_fnv_1a() {
        assert_eq!(fnv_1a(b"foobar"), 0x8594_4171_f739_67e8);
    }
}
