//! What a replica exchanges with its driver and with other replicas.
//!
//! `event` defines events and effects, and `outbox` collects the effects. `peer` defines the messages between replicas.
//! Each driver uses `start` to restore a replica, `ticks` to time it, and `state_worker` to run its state machine.

pub(crate) mod event;
pub(crate) mod outbox;
pub(crate) mod peer;
pub(crate) mod start;
pub(crate) mod state_worker;
pub(crate) mod ticks;
