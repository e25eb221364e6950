//! Which failures of lsm-tree mean that data is damaged.

use std::error::Error;

use raftmap_state::error::engine::{Corruption, EngineError, is_unreadable};

/// Like [`EngineError::new`], but a corrupted table counts as [damage](EngineError::is_damage).
pub(crate) fn engine_error(
    doing: &'static str,
    source: impl Into<Box<dyn Error + Send + Sync>>,
) -> EngineError {
    let source = source.into();
    if source.downcast_ref().is_some_and(is_table_damage) {
        EngineError::new(doing, Corruption(source))
    } else {
        EngineError::new(doing, source)
    }
}

fn is_table_damage(error: &lsm_tree::Error) -> bool {
    match error {
        // A different program version wrote it.
        lsm_tree::Error::InvalidVersion(_) => false,
        // lsm-tree reports corrupted tables as errors without a source. Otherwise, the file system's error decides.
        error => match error.source() {
            None => true,
            Some(cause) => cause.downcast_ref().is_some_and(is_unreadable),
        },
    }
}
