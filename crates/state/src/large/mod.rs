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

mod lookahead;
mod packed;
mod stages;

pub(crate) use self::lookahead::{EarlierRows, Lookahead};
pub use self::packed::{PackedTxn, Staging};
pub(crate) use self::stages::Stages;
