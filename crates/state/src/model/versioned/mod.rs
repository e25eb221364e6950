//! The plain values of the [versioned map](crate::versioned).
//!
//! A `request` results in an `answer`. The map stores each `version` of a key, each `lease`, and its `counters`.

pub(crate) mod answer;
pub(crate) mod counters;
pub(crate) mod lease;
pub(crate) mod request;
pub mod version;
