//! The cluster itself: its members, their status, metrics and alarms, and snapshots.

pub(crate) mod changes;
pub(crate) mod maintenance;
pub(crate) mod members;
pub(crate) mod publish;
pub(crate) mod sampled;
pub(crate) mod snapshot;
