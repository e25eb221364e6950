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

/// An expiry that the [`ChangeKind`] does not show, because the same entry has also set the key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lapse {
    /// The entry has replaced an expired key.
    Before,
    /// The key has expired as soon as it was set.
    After,
}

#[derive(Clone, Copy)]
pub(crate) struct KeyChange<'a> {
    pub(crate) kind: ChangeKind,
    pub(crate) lapse: Option<Lapse>,
    pub(crate) map: &'a MapName,
    pub(crate) key: &'a [u8],
    /// The [head](crate::format::Head) of the new row, or the message.
    pub(crate) row: Option<&'a Bytes>,
}
