//! The state that all users of a node's versioned map share.

use std::sync::Arc;
use std::time::Duration;

use super::feed::Feed;

pub(in crate::node) struct Versioned {
    /// See [`crate::node::NodeConfig::etcd_history`]; 0: no limit.
    pub(super) history_seconds: u64,
    /// See [`crate::node::NodeOptions::keep_etcd_history`].
    pub(super) keeps_history: bool,
    pub(in crate::node) feed: Arc<Feed>,
}

impl Versioned {
    pub(in crate::node) fn new(history: Option<Duration>, keeps_history: bool) -> Self {
        let history_seconds = history.map_or(0, |history| history.as_secs().max(1));
        Self { history_seconds, keeps_history, feed: Arc::default() }
    }
}
