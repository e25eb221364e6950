//! Writes the lines of an import to the cluster.
//!
//! `sizes` first asks whether the largest ones fit. `batches` groups lines into requests, as many at once as
//! `in_flight` allows. `collection` writes a large Redis collection in parts.

pub(crate) mod batches;
pub(crate) mod collection;
pub(crate) mod in_flight;
pub(super) mod sizes;
