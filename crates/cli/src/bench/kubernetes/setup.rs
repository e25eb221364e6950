//! What all steps are given.

use std::time::Duration;

use http::uri::Authority;

use super::objects::Objects;

/// How long to wait for a store that makes no progress.
pub(super) const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// The options that the steps share.
#[derive(Clone)]
pub(super) struct Setup {
    pub(super) endpoints: Vec<Authority>,
    pub(super) pids: Vec<u32>,
    pub(super) objects: Objects,
    pub(super) clients: u16,
    pub(super) duration: Duration,
    pub(super) progress: bool,
}
