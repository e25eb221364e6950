//! When writes are proposed and reads are confirmed, so that they share syncs and messages.
//!
//! | file | decides |
//! |---|---|
//! | `batches` | when the next batch is proposed |
//! | `gathering` | how long requests wait for others to share a batch |
//! | `pacing` | how fast writes are proposed while servers lag in applying them |
//! | `read_rounds` | when the rounds that confirm reads overlap |
//! | `round_trips`, `recent` | how distant each follower is, by the shortest of recent delays |

pub(crate) mod batches;
pub(crate) mod gathering;
pub(crate) mod pacing;
pub(crate) mod read_rounds;
pub(crate) mod recent;
pub(crate) mod round_trips;
