//! Applies the commands with which a leader [holds back expiry](crate::model::expiry_holds) in some maps.

use bytes::Bytes;
use raftmap_raft::LogIndex;

use super::StateMachine;
use crate::engine::Engine;
use crate::error::StateError;
use crate::format::{encode_expiry_holds, table};
use crate::model::expiry_holds::{ExpiryHold, ExpiryHolds};
use crate::model::expiry_time::ExpiryTime;
use crate::model::map_name::MapName;
use crate::rows::overlay::Overlay;
use crate::watch::HeldTimes;

impl<E: Engine> StateMachine<E> {
    /// Replaces the leader's holds. `before` is the expiry time before the current entry. A map without keys needs no hold.
    pub(super) fn hold_expiry(
        &mut self,
        overlay: &mut Overlay<'_, E>,
        ceilings: Vec<(MapName, u64)>,
        before: ExpiryTime,
    ) -> Result<(), StateError> {
        let hold = |(name, ceiling_ms)| {
            Some(ExpiryHold { id: self.maps.id(&name)?, name, ceiling_ms, is_inherited: false })
        };
        let holds = self.expiry_holds.replaced_by(ceilings.into_iter().filter_map(hold), before);
        self.set_expiry_holds(overlay, holds)
    }

    pub(super) fn set_expiry_holds(
        &mut self,
        overlay: &mut Overlay<'_, E>,
        holds: ExpiryHolds,
    ) -> Result<(), StateError> {
        if holds == self.expiry_holds {
            return Ok(());
        }
        let key = Bytes::from_static(&table::EXPIRY_HOLDS_KEY);
        if holds.is_empty() {
            overlay.remove(key);
        } else {
            overlay.set(key, encode_expiry_holds(&holds));
        }
        self.expiry_holds = holds;
        self.deadlines.revisit_held()
    }

    /// Tells watchers of the holds after the entry `index`, if they have changed.
    pub(super) fn publish_held_times(&mut self, index: LogIndex) {
        if self.expiry_holds.is_empty() && self.held_times.is_empty() {
            return;
        }
        // A map may have been dropped, and created again under its name.
        let holds = self.expiry_holds.0.iter().filter(|hold| self.maps.id(&hold.name) == Some(hold.id));
        let in_cluster_time =
            |hold: &ExpiryHold| (hold.name.clone(), self.applied.offset.cluster_time_ms(hold.ceiling_ms));
        let times = HeldTimes(holds.map(in_cluster_time).collect());
        if times != self.held_times {
            self.changes.hold_from(index, times.clone());
            self.held_times = times;
        }
    }
}
