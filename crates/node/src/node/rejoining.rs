//! Whether a restarted server is back in its cluster, so that a rollout may stop the next one.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crate::api::{Call, ReadAndWrite};
use crate::peers::Peers;

/// A server has caught up if it applies within this time all that the cluster has committed.
const LAG_MAX: Duration = Duration::from_secs(1);

/// Each stays true, so that a busy moment or a failed name server does not take all servers out of service.
#[derive(Default)]
pub(super) struct Rejoining {
    is_found: AtomicBool,
    has_caught_up: AtomicBool,
}

impl Rejoining {
    /// Succeeds if, since its start, this server has reached itself at its peer address, and has caught up and could vote.
    pub(super) async fn check(
        &self,
        node: &impl ReadAndWrite,
        peers: &Peers,
        is_damaged: bool,
    ) -> Result<(), String> {
        let Self { is_found, has_caught_up } = self;
        if !is_found.load(Ordering::Relaxed) {
            peers.contacts().find_self().await?;
            is_found.store(true, Ordering::Relaxed);
        }
        if !has_caught_up.load(Ordering::Relaxed) {
            if is_damaged {
                return Err("it cannot vote until it has recovered its log from the leader".to_owned());
            }
            let call = Call { request_id: String::new(), deadline: Instant::now() + LAG_MAX, trace: None };
            let read = node.confirm_read(call).await;
            read.map_err(|failure| format!("it has not caught up with the leader yet: {}", failure.reason))?;
            has_caught_up.store(true, Ordering::Relaxed);
        }
        Ok(())
    }
}
