//! Watches of the versioned map.
//!
//! A `watcher` reads the `changes` of the history in order, and turns them into `events`. `marks` let it skip the
//! changes of other keys.

mod changes;
pub(super) mod events;
pub(super) mod marks;
pub(super) mod watcher;
