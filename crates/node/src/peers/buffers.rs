//! Reuses the memory of long frames.
//!
//! The allocator returns large free blocks to the system every second. With values of 16 KiB, the page faults that
//! brought them back took a tenth of a server's time.

use std::collections::VecDeque;
use std::sync::Mutex;

use bytes::{Bytes, BytesMut};
use raftmap_state::locked;

/// Shorter frames are left to the allocator.
pub(super) const LONG_BYTES: usize = 16 << 10;
/// The largest buffer that is reused, or allocated before its bytes arrive.
const BUFFER_BYTES_MAX: usize = 4 << 20;
const UNUSED_BYTES_MAX: usize = 16 << 20;

static POOL: Mutex<Pool> = Mutex::new(Pool { unused: VecDeque::new(), bytes: 0 });

#[derive(Default)]
struct Pool {
    /// Oldest first.
    unused: VecDeque<BytesMut>,
    bytes: usize,
}

impl Pool {
    /// A frame may stay in memory with its entries, so it gets less than twice what it needs.
    fn take(&mut self, bytes: usize) -> Option<BytesMut> {
        let nth = self.unused.iter().rposition(|buffer| (bytes..2 * bytes).contains(&buffer.capacity()))?;
        self.unused.remove(nth).inspect(|buffer| self.bytes -= buffer.capacity())
    }

    fn put(&mut self, mut buffer: BytesMut) {
        buffer.clear();
        self.bytes += buffer.capacity();
        self.unused.push_back(buffer);
        while self.bytes > crate::memory::scaled(UNUSED_BYTES_MAX)
            && let Some(oldest) = self.unused.pop_front()
        {
            self.bytes -= oldest.capacity();
        }
    }
}

/// An empty buffer for a frame of this length. For a very long one, it has to grow.
pub(super) fn for_frame(bytes: usize) -> BytesMut {
    if bytes <= LONG_BYTES {
        return BytesMut::with_capacity(bytes);
    }
    let bytes = bytes.min(BUFFER_BYTES_MAX);
    let unused = locked(&POOL).take(bytes);
    // Rounded up, so that it also fits frames of nearly this length.
    unused.unwrap_or_else(|| BytesMut::with_capacity(bytes.next_multiple_of(bytes.next_power_of_two() / 8)))
}

/// The frame in a buffer, which is reused when its last slice is dropped.
pub(super) fn freeze(buffer: BytesMut) -> Bytes {
    let is_reused = buffer.len() > LONG_BYTES && buffer.capacity() <= BUFFER_BYTES_MAX;
    if is_reused { Bytes::from_owner(Lent(buffer)) } else { buffer.freeze() }
}

struct Lent(BytesMut);

impl AsRef<[u8]> for Lent {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Drop for Lent {
    fn drop(&mut self) {
        locked(&POOL).put(std::mem::take(&mut self.0));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_buffer_is_reused_for_frames_that_fill_more_than_half_of_it() {
        let mut pool = Pool::default();
        pool.put(BytesMut::zeroed(1000));
        assert_eq!([500, 1001].map(|bytes| pool.take(bytes)), [None, None]);
        assert_eq!(pool.take(501).map(|buffer| (buffer.len(), buffer.capacity())), Some((0, 1000)));
        assert_eq!((pool.take(501), pool.bytes), (None, 0));
    }

    #[test]
    fn the_oldest_unused_buffers_are_freed() {
        let mut pool = Pool::default();
        pool.put(BytesMut::with_capacity(1000));
        (0..5).for_each(|_| pool.put(BytesMut::with_capacity(BUFFER_BYTES_MAX)));
        assert_eq!((pool.take(1000), pool.bytes), (None, crate::memory::scaled(UNUSED_BYTES_MAX)));
    }
}
