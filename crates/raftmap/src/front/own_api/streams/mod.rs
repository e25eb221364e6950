//! The calls that respond with a stream: `pipeline` for many requests, `scan` for the pages of one snapshot, `watch`
//! for changes, and `backup` for the parts of a backup file.

pub(super) mod backup;
pub(super) mod pipeline;
pub(super) mod scan;
pub(super) mod watch;
