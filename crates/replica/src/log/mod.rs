//! How much of the log is kept.
//!
//! `compaction` decides when the log is compacted and up to where, based on `log_size`. `retention` decides for which
//! members it keeps entries.

pub(crate) mod compaction;
pub(crate) mod log_size;
pub(crate) mod retention;
