//! Reads the keys of the versioned map.
//!
//! A `view` is one snapshot. `past` finds the keys as they were at a point in the history, and `query` filters, sorts
//! and limits them. `tail` keeps the last ones for a second pass. `current` shows the keys as those of an ordinary map.

mod current;
mod past;
pub(super) mod query;
mod tail;
pub(super) mod view;
