//! The types of keys, and how the value of a key shows its type.
//!
//! The type is a reserved prefix. A field in each row would change every format for one kind of client.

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

/// The type of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Type {
    String,
    Collection(Kind),
    List,
    Stream,
}

/// The size of the header with which every value but a string begins.
pub const HEADER_BYTES: usize = 16;

/// A key's *due time* says when its fields expire or its rows are to be removed. This one has always passed.
pub const DUE_NOW: u64 = 1;

/// Where the elements are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Layout {
    /// In the value, after the header.
    Inline,
    /// In separate rows. The value holds the number of elements.
    Rows,
    /// In separate rows. The value holds the number of elements, the due time, and what else its type needs.
    Extended,
    /// Like `Extended`, for a sorted set with long members, a list with holes, or a stream with deleted consumers.
    Unlimited,
}

impl Layout {
    pub(super) fn extended(is_unlimited: bool) -> Self {
        if is_unlimited { Self::Unlimited } else { Self::Extended }
    }

    /// Whether the value holds a due time.
    pub fn is_extended(self) -> bool {
        matches!(self, Self::Extended | Self::Unlimited)
    }
}

const HEADERS: [(&[u8; HEADER_BYTES], Type, Layout); 14] = [
    (b"\0raftmap hash 1\0", Type::Collection(Kind::Hash), Layout::Inline),
    (b"\0raftmap hash 2\0", Type::Collection(Kind::Hash), Layout::Rows),
    (b"\0raftmap hash 3\0", Type::Collection(Kind::Hash), Layout::Extended),
    (b"\0raftmap set  1\0", Type::Collection(Kind::Set), Layout::Inline),
    (b"\0raftmap set  2\0", Type::Collection(Kind::Set), Layout::Rows),
    (b"\0raftmap zset 1\0", Type::Collection(Kind::SortedSet), Layout::Inline),
    (b"\0raftmap zset 2\0", Type::Collection(Kind::SortedSet), Layout::Rows),
    (b"\0raftmap zset 3\0", Type::Collection(Kind::SortedSet), Layout::Extended),
    (b"\0raftmap list 1\0", Type::List, Layout::Inline),
    (b"\0raftmap list 3\0", Type::List, Layout::Extended),
    (b"\0raftmap strm 3\0", Type::Stream, Layout::Extended),
    (b"\0raftmap zset 4\0", Type::Collection(Kind::SortedSet), Layout::Unlimited),
    (b"\0raftmap list 4\0", Type::List, Layout::Unlimited),
    (b"\0raftmap strm 4\0", Type::Stream, Layout::Unlimited),
];

#[inline]
pub fn parse_header(value: &[u8]) -> Option<(Type, Layout)> {
    let header = value.first_chunk().filter(|header| header[0] == 0)?;
    HEADERS.iter().find(|(known, ..)| *known == header).map(|(_, kind, layout)| (*kind, *layout))
}

/// Like [`parse_header`], but also accepts the layouts up to 9 that later versions may add. Returns the type, and
/// whether the items are in rows.
pub(crate) fn parse_any_header(value: &[u8]) -> Option<(Type, bool)> {
    let [name @ .., layout @ b'1'..=b'9', 0] = value.first_chunk::<HEADER_BYTES>()? else { return None };
    HEADERS.iter().find(|(known, ..)| known.starts_with(name)).map(|(_, kind, _)| (*kind, *layout != b'1'))
}

/// Whether a value has [`Layout::Unlimited`].
pub fn is_unlimited(value: &[u8]) -> bool {
    matches!(parse_header(value), Some((_, Layout::Unlimited)))
}

impl Kind {
    /// The type of a value; `None` unless it is a hash, a set or a sorted set.
    pub fn of(value: &[u8]) -> Option<Self> {
        if let Type::Collection(kind) = Type::of(value) { Some(kind) } else { None }
    }
}

impl Type {
    #[inline]
    pub fn of(value: &[u8]) -> Self {
        parse_header(value).map_or(Self::String, |(kind, _)| kind)
    }

    /// The name that `TYPE` returns.
    pub fn name(self) -> &'static str {
        match self {
            Self::String => "string",
            Self::Collection(Kind::Hash) => "hash",
            Self::Collection(Kind::Set) => "set",
            Self::Collection(Kind::SortedSet) => "zset",
            Self::List => "list",
            Self::Stream => "stream",
        }
    }

    /// How a value begins.
    ///
    /// # Panics
    /// If the type does not have this layout.
    pub fn header(self, layout: Layout) -> &'static [u8] {
        let found = HEADERS.iter().find(|header| (header.1, header.2) == (self, layout));
        found.expect("the type has this layout").0
    }
}
