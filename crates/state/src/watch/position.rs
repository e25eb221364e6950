//! The position of a watcher, which another server can continue from.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use raftmap_raft::LogIndex;

/// A position in the log: after the entry at `index`, and after the first `part` changes of the next entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Position {
    pub(crate) index: LogIndex,
    pub(crate) part: usize,
}

/// The keys whose records a watcher has received.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Sent {
    /// All keys before this one; none if it is empty.
    Below(Bytes),
    All,
}

const VERSION: u8 = 1;

/// Encodes a position for [`decode`]. The format must stay stable: clients resume on servers of other versions.
pub(crate) fn encode(sent: &Sent, position: Position) -> Bytes {
    let (is_all, below) = match sent {
        Sent::Below(key) => (0, &key[..]),
        Sent::All => (1, &[][..]),
    };
    let mut out = BytesMut::with_capacity(14 + below.len());
    out.put_u8(VERSION);
    out.put_u8(is_all);
    out.put_u64_le(position.index.0);
    out.put_u32_le(u32::try_from(position.part).unwrap_or(u32::MAX));
    out.put_slice(below);
    out.freeze()
}

/// Returns `None` if the bytes are invalid or have a newer version.
pub(crate) fn decode(mut bytes: Bytes) -> Option<(Sent, Position)> {
    let (version, is_all) = (bytes.try_get_u8().ok()?, bytes.try_get_u8().ok()?);
    // The index of the next entry must not overflow.
    let index = LogIndex(bytes.try_get_u64_le().ok().filter(|index| *index < u64::MAX)?);
    let part = usize::try_from(bytes.try_get_u32_le().ok()?).ok()?;
    let sent = match (version, is_all) {
        (VERSION, 0) => Sent::Below(bytes),
        (VERSION, 1) if bytes.is_empty() => Sent::All,
        _ => return None,
    };
    Some((sent, Position { index, part }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_position_survives_encoding_and_invalid_bytes_are_rejected() {
        let position = Position { index: LogIndex(u64::MAX - 1), part: 7 };
        for sent in [Sent::All, Sent::Below(Bytes::new()), Sent::Below(Bytes::from_static(b"k\0"))] {
            let written = encode(&sent, position);
            assert_eq!(decode(written.clone()), Some((sent, position)));
            assert_eq!(decode(written.slice(..13)), None);
        }
        assert_eq!(decode(encode(&Sent::All, position).iter().chain(b"k").copied().collect()), None);
        assert_eq!(decode(Bytes::from_static(&[2; 14])), None);
        let beyond = Position { index: LogIndex(u64::MAX), part: 1 };
        assert_eq!(decode(encode(&Sent::All, beyond)), None);
    }
}
