//! The types of collections, and how the value of a key shows its type.

/// The type of a collection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Fields with values.
    Hash,
    /// Members, whose values are empty.
    Set,
    /// Members, whose values are their scores.
    SortedSet,
}

/// The size of the header with which the value of a collection begins.
pub(super) const HEADER_BYTES: usize = 16;

/// Where the elements are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Layout {
    /// In the value, after the header.
    Inline,
    /// In separate rows. The value holds the number of elements.
    Rows,
}

const HEADERS: [(&[u8; HEADER_BYTES], Kind, Layout); 6] = [
    (b"\0raftmap hash 1\0", Kind::Hash, Layout::Inline),
    (b"\0raftmap hash 2\0", Kind::Hash, Layout::Rows),
    (b"\0raftmap set  1\0", Kind::Set, Layout::Inline),
    (b"\0raftmap set  2\0", Kind::Set, Layout::Rows),
    (b"\0raftmap zset 1\0", Kind::SortedSet, Layout::Inline),
    (b"\0raftmap zset 2\0", Kind::SortedSet, Layout::Rows),
];

pub(super) fn parse_header(value: &[u8]) -> Option<(Kind, Layout)> {
    let header = value.first_chunk().filter(|header| header[0] == 0)?;
    HEADERS.iter().find(|(known, ..)| *known == header).map(|(_, kind, layout)| (*kind, *layout))
}

impl Kind {
    /// The type of a value; `None` for a string.
    pub fn of(value: &[u8]) -> Option<Self> {
        parse_header(value).map(|(kind, _)| kind)
    }

    /// The name that `TYPE` returns; `None` is a string.
    pub(crate) fn name(kind: Option<Self>) -> &'static str {
        match kind {
            None => "string",
            Some(Self::Hash) => "hash",
            Some(Self::Set) => "set",
            Some(Self::SortedSet) => "zset",
        }
    }

    pub(super) fn header(self, layout: Layout) -> &'static [u8; HEADER_BYTES] {
        let found = HEADERS.iter().find(|header| (header.1, header.2) == (self, layout));
        found.expect("each type has both layouts").0
    }
}
