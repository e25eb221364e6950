//! Changes the versioned map.
//!
//! `apply` takes each request, and `step` runs its transactions within one log entry. The other files add one task
//! each to a step: deletions, compaction of the history, imports, leases, and the rows of feature level 9.

pub(super) mod apply;
pub(super) mod delete;
mod history;
mod import;
pub(super) mod leases;
mod level9;
pub(super) mod step;
