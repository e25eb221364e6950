//! Commands on streams.

pub(super) mod claims;
pub(super) mod entries;
pub(super) mod groups;
mod ids;
pub(super) mod info;
mod read;

pub use self::read::resolve_ids;
pub(super) use self::read::{Read, read};
