//! Byte strings with their lengths, as they are stored and sent between servers.

use bytes::{Buf, BufMut, Bytes, BytesMut};

pub const LENGTH_BYTES: usize = size_of::<u32>();

#[inline]
pub fn put_len(out: &mut Vec<u8>, len: usize) {
    // Requests and replies are far smaller than `u32::MAX`.
    out.put_u32_le(u32::try_from(len).unwrap_or(u32::MAX));
}

#[inline]
pub fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_len(out, bytes.len());
    out.put_slice(bytes);
}

/// Adds the number of `all`, and each of them.
#[inline]
pub fn put_all(out: &mut Vec<u8>, all: &[Bytes]) {
    put_each(out, all, |out, bytes| put_bytes(out, bytes));
}

pub(super) fn put_each<T>(out: &mut Vec<u8>, all: &[T], put: impl Fn(&mut Vec<u8>, &T)) {
    put_len(out, all.len());
    all.iter().for_each(|one| put(out, one));
}

#[inline]
pub fn take_len(rest: &mut Bytes) -> Option<usize> {
    usize::try_from(rest.try_get_u32_le().ok()?).ok()
}

#[inline]
pub fn take_u64(rest: &mut impl Buf) -> Option<u64> {
    rest.try_get_u64_le().ok()
}

pub fn take_count(rest: &mut impl Buf) -> Option<usize> {
    usize::try_from(take_u64(rest)?).ok()
}

#[inline]
pub fn take_bytes(rest: &mut Bytes) -> Option<Bytes> {
    let len = take_len(rest)?;
    (len <= rest.len()).then(|| rest.split_to(len))
}

/// Takes a count, and then that many items with `take`.
pub fn take_each<T>(rest: &mut Bytes, mut take: impl FnMut(&mut Bytes) -> Option<T>) -> Option<Vec<T>> {
    /// Limits the allocation, because malformed input can have any count.
    const RESERVED_MAX: usize = 128;
    let count = take_len(rest)?;
    let mut all = Vec::with_capacity(count.min(RESERVED_MAX));
    for _ in 0..count {
        all.push(take(rest)?);
    }
    Some(all)
}

pub fn take_all(rest: &mut Bytes) -> Option<Vec<Bytes>> {
    take_each(rest, take_bytes)
}

/// Encodes byte strings as one value.
pub fn encode_all(all: &[Bytes]) -> Bytes {
    let mut out =
        Vec::with_capacity(all.iter().map(|bytes| LENGTH_BYTES + bytes.len()).sum::<usize>() + LENGTH_BYTES);
    put_all(&mut out, all);
    out.into()
}

/// Takes the first bytes of a receive buffer. After a large part, it copies the rest, to release the allocation.
pub fn split_front(buffer: &mut BytesMut, len: usize) -> Bytes {
    const MANY: usize = 256 << 10;
    let front = buffer.split_to(len).freeze();
    if len >= MANY.max(buffer.len()) {
        *buffer = BytesMut::from(&buffer[..]);
    }
    front
}
