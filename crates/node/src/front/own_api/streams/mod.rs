//! The calls that respond with a stream: `pipeline` for many requests, `scan` and `read` for the pages of one
//! snapshot, `count` for the number of its keys, `watch` for changes, and `backup` for the parts of a backup file.

pub(super) mod backup;
pub(super) mod count;
pub(super) mod pipeline;
pub(super) mod read;
pub(super) mod scan;
pub(super) mod watch;
