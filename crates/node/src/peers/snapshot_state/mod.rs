//! What all transfers of [snapshots](super::snapshots) at one server share.
//!
//! A sender opens snapshots at the `source`, keeps them in the `cache` so that a transfer can resume, and limits its
//! rate with the `pacer`. A receiver reports its progress in `copying`.

pub(super) mod cache;
pub(super) mod copying;
pub(super) mod pacer;
pub(super) mod source;
