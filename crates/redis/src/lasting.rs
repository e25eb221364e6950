//! Limits what clients can hold for ever without being stalled: their waits and subscriptions.
//!
//! It is not taken from the pool for requests. Idle workers would then keep a large request waiting, and a large request
//! would get workers refused.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use raftmap_redis_data::refusal::Refusal;

use crate::host::limit_bytes;

/// All clients together may hold this fraction of the memory.
const MEMORY_DIVISOR: usize = 16;
/// Clients that hold no more than this get half as much again, so that the others cannot lock them out.
const SMALL_BYTES_MAX: usize = 64 << 10;

const FULL: Refusal = Refusal::new(
    "OOM this server's memory for blocking commands and subscriptions is full: use fewer keys or channels, or give the \
     server more memory",
);

/// One holder's part. It is released on drop.
pub(crate) struct Lasting {
    bytes: AtomicUsize,
    /// What all holders of the port have.
    total_bytes: Arc<AtomicUsize>,
}

impl Lasting {
    pub(crate) fn new(total_bytes: &Arc<AtomicUsize>) -> Self {
        Self { bytes: 0.into(), total_bytes: Arc::clone(total_bytes) }
    }

    /// Adds `bytes` for a client that then holds `client_bytes`.
    pub(crate) fn grow(&self, bytes: usize, client_bytes: usize) -> Result<(), Refusal> {
        let bytes_max = limit_bytes() / MEMORY_DIVISOR;
        let limit = bytes_max + if client_bytes <= SMALL_BYTES_MAX { bytes_max / 2 } else { 0 };
        let within = |total: usize| Some(total + bytes).filter(|total| bytes == 0 || *total <= limit);
        self.total_bytes.try_update(Ordering::Relaxed, Ordering::Relaxed, within).map_err(|_| FULL)?;
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        Ok(())
    }

    pub(crate) fn shrink_to(&self, bytes: usize) {
        let held = self.bytes.fetch_min(bytes, Ordering::Relaxed);
        self.total_bytes.fetch_sub(held.saturating_sub(bytes), Ordering::Relaxed);
    }
}

impl Drop for Lasting {
    fn drop(&mut self) {
        self.shrink_to(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_holder_leaves_room_for_small_ones() {
        let (total, bytes_max) = (Arc::default(), limit_bytes() / MEMORY_DIVISOR);
        let [large, small] = [(); 2].map(|()| Lasting::new(&total));
        assert_eq!([bytes_max, 1].map(|bytes| large.grow(bytes, 1 << 20).is_ok()), [true, false]);
        assert_eq!([bytes_max / 2, 1].map(|bytes| small.grow(bytes, 100).is_ok()), [true, false]);
        large.shrink_to(7);
        drop(small);
        assert_eq!(total.load(Ordering::Relaxed), 7);
    }
}
