//! What a log entry did to a key, as the state machine passes it on.

use bytes::Bytes;

use super::map_name::MapName;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ChangeKind {
    Set,
    Deleted,
    Expired,
    Published,
    /// All keys of the map were removed.
    MapDropped,
}

#[derive(Clone, Copy)]
pub(crate) struct KeyChange<'a> {
    pub(crate) kind: ChangeKind,
    pub(crate) map: &'a MapName,
    pub(crate) key: &'a [u8],
    /// The [head](crate::format::Head) of the new row, or the message.
    pub(crate) row: Option<&'a Bytes>,
}
