//! Where an engine has stored a large value.

/// The place of a value in the value files of one engine. Other servers have the same value at other addresses, so
/// addresses are in no snapshot and in no digest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Address {
    pub(crate) start: u64,
    /// The size of the value.
    pub bytes: u32,
}
