//! The request to run a script.

use std::sync::Arc;

use bytes::Bytes;
use raftmap::users::Rights;

/// A script to run, with its arguments.
#[derive(Debug)]
pub(crate) struct Call {
    pub(crate) source: Bytes,
    /// The source without its header.
    pub(crate) code: Bytes,
    pub(crate) keys: Vec<Bytes>,
    pub(crate) arguments: Vec<Bytes>,
    pub(crate) rights: Arc<Rights>,
    /// Whether it may change keys.
    pub(crate) writes: bool,
    /// Whether it may use more memory than the limit.
    pub(crate) allows_oom: bool,
}
