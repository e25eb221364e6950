//! Limits the memory that clients can hold.
//!
//! Each request reserves its share of a `budget`. If it waits for its client while others need that share, `stall`
//! ends it. `pools` shrinks all budgets when the process is short of memory.

pub(crate) mod budget;
pub(crate) mod pools;
pub(crate) mod stall;
