//! Reads the keys of the versioned map.
//!
//! A `view` is one snapshot. `past` finds its versions at a position, and `query` filters, sorts and limits them,
//! with the help of `tail`. `current` shows the keys as those of an ordinary map.

mod current;
mod past;
pub(super) mod query;
mod tail;
pub(super) mod view;
