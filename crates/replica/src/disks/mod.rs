//! Disks that are full or slow. Servers describe theirs to each other in `vitals`.
//!
//! A *stage* is a part of a server's work that needs the disk: reading, writing the log, or applying entries.
//!
//! | file | decides |
//! |---|---|
//! | `room` | what a server with little space may still store |
//! | `stalls` | whether a stage of this server has stopped making progress |
//! | `fitness` | when a leader gives way to a server with a better disk |

pub(crate) mod fitness;
pub(crate) mod room;
pub(crate) mod stalls;
pub(crate) mod vitals;
