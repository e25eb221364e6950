//! Committed rows that are still in memory.
//!
//! `recent` keeps them in layers, with `history_rows` for the history and `sorted_batch` for very large batches.
//! `layer_range` iterates over one layer. `live_range` hides the dead rows of a layer or of the tables, and skips their
//! `stretches`. `flusher` runs the threads that write sealed layers to tables.

pub(crate) mod flusher;
mod history_rows;
mod layer_range;
pub(crate) mod live_range;
pub(crate) mod recent;
mod row_key;
mod sorted_batch;
mod stretches;
