//! Writes of any size.
//!
//! A write is encoded as *blocks*. If they are too large for one log entry, they are *staged*: each [`Part`] is an
//! entry that only stores some of their bytes. One small [`Commit`] then applies them all. So a large write has one
//! revision, like any other, and no reader, watcher or backup needs to know about stages.
//!
//! ```text
//! PackedTxn or Write ─► blocks ─► Part, Part, … ─► rows of a stage ─► Commit ─► keys
//!                                                        └─ no commit in time ─► removed
//! ```
//!
//! - A stage expires 30 s after its last part, so a server that fails leaves nothing behind. A new leader continues
//!   with the stored parts. If a part is missing, the commit changes nothing.
//! - Only the commit has a session tag. Repeating a part does no harm, and a sequence number that stayed open for
//!   seconds would block the other writes of its session.
//! - Rows are not built while the parts arrive, because only the commit decides their revision, expiry times and IDs of
//!   elements. Each operation would need a second implementation that agrees with the first in every bit.

mod difference;
mod lookahead;
mod packed;
mod stages;

pub(crate) use self::lookahead::{EarlierRows, Lookahead};
pub use self::packed::{PackedTxn, Staging};
pub(crate) use self::stages::Stages;
