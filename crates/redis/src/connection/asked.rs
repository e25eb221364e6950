//! What remains of a request while it runs.

use std::sync::Arc;

use raftmap_redis_lua::Script;

/// What is needed of a request to answer it.
pub(super) struct Asked {
    /// The name of its command; empty if that is unknown.
    pub(super) name: &'static str,
    /// Whether the client wants no reply.
    pub(super) is_muted: bool,
    /// The script that it runs, or the first one of its transaction.
    pub(super) script: Option<Arc<Script>>,
}
