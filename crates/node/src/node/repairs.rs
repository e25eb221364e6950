//! Repairs damaged values with the copies of other servers.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use raftmap_client::with_causes;
use raftmap_raft::NodeId;
use raftmap_replica::Event;
use raftmap_state_disk::{DamagedValue, Repair};

use super::{Node, Shared};
use crate::api::Failure;
use crate::peers::NoRow;
use crate::runtime::StateHandle;

/// How soon a repair begins.
const INTERVAL: Duration = Duration::from_millis(250);
/// How soon it is tried again, unless further damage is found.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
const ROUND_VALUES_MAX: usize = 256;
/// The log names this many values. `raftmap check` finds all.
const NAMED_VALUES_MAX: usize = 1000;

/// Runs until the node is shut down or dropped.
pub(super) async fn run(shared: Weak<Shared>) {
    let (mut named, mut left, mut retry_at) = (BTreeSet::new(), 0, Instant::now());
    loop {
        tokio::time::sleep(INTERVAL).await;
        let Some(shared) = shared.upgrade().filter(|shared| !shared.shut_down.load(Ordering::Relaxed)) else {
            return;
        };
        let (Some(state), node) = (shared.state.opened(), Node::of(shared)) else { return };
        let count = state.engine.damaged_count();
        metrics::gauge!("raftmap_damaged_values").set(u32::try_from(count).unwrap_or(u32::MAX));
        if count == 0 {
            (named, left) = (BTreeSet::new(), 0);
        } else if count != left || Instant::now() >= retry_at {
            // The next round tries again, and a failure of the engine stops the node.
            let repaired = node.repair_round(&state, &mut named).await.unwrap_or(0);
            left = if repaired > 0 { 0 } else { count };
            retry_at = Instant::now() + RETRY_INTERVAL;
        }
    }
}

/// What the other servers have said about a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Answer {
    /// None can ever send it, for example because there are none.
    Never,
    NotNow,
    /// One has a later state, and none has the value.
    Replaced,
    Repaired,
}

impl Node {
    /// Returns the number of repaired values.
    async fn repair_round(
        &self,
        state: &Arc<StateHandle>,
        named: &mut BTreeSet<DamagedValue>,
    ) -> Result<usize, Failure> {
        let values = self.read_state(state, |it| Ok(it.engine.damaged_values(ROUND_VALUES_MAX)?)).await?;
        let mut new = values.clone();
        new.retain(|value| named.len() < NAMED_VALUES_MAX && named.insert(value.clone()));
        let mut others = self.replica_status().await?.membership.all();
        others.remove(&self.shared.identity.node());
        let remedy = match others.is_empty() {
            true => "it cannot be read until it is set again or deleted; all other keys work",
            false => "copying it from another server",
        };
        for loss in self.read_state(state, move |it| it.engine.losses(&new)).await? {
            tracing::error!("{loss} is damaged on this server's disk: {remedy}");
        }
        let mut repaired = 0;
        for value in values {
            match self.repair(state, &value, &others).await? {
                Answer::Repaired => repaired += 1,
                answer => state.engine.repair_failed(&value, answer != Answer::NotNow),
            }
        }
        if repaired > 0 {
            metrics::counter!("raftmap_repaired_values_total").increment(repaired as u64);
            tracing::warn!(values = repaired, "repaired damaged values: check the disk");
        }
        Ok(repaired)
    }

    async fn repair(
        &self,
        state: &Arc<StateHandle>,
        value: &DamagedValue,
        others: &BTreeSet<NodeId>,
    ) -> Result<Answer, Failure> {
        let mut best = Answer::Never;
        let peers = self.shared.peers.status();
        for id in others {
            let copy = match peers.iter().any(|peer| peer.id == *id && peer.connected.is_some()) {
                true => self.shared.peers.fetch_row(*id, value.row_key.clone()).await,
                false => Err(NoRow("it is not connected".to_owned())),
            };
            best = best.max(match copy {
                Ok(copy) => {
                    let (value, index) = (value.clone(), copy.applied);
                    match self.read_state(state, move |it| Ok(it.engine.repair(&value, copy))).await? {
                        Ok(Repair::Done) => return Ok(Answer::Repaired),
                        Ok(Repair::Behind) => Answer::NotNow,
                        Ok(Repair::Replaced) => Answer::Replaced,
                        Err(error) if error.lacks_descriptors() => Answer::NotNow,
                        Err(error) => {
                            // More than the value is lost, so a snapshot must replace all.
                            if self.state().is_ok_and(|current| Arc::ptr_eq(state, &current)) {
                                let reason = with_causes(&error);
                                self.shared.inbox.event(Event::IntegrityScanFailed { index, reason });
                            }
                            return Ok(Answer::Replaced);
                        }
                    }
                }
                Err(reason) => {
                    tracing::debug!(peer = %id, %reason, "cannot copy a damaged value");
                    Answer::NotNow
                }
            });
        }
        Ok(best)
    }
}
