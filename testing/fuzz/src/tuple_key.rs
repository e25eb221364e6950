//! The keys of typed maps.

use raftmap_client::typed::{Key, end_of_parts, join_parts, split_parts};
use uuid::Uuid;

/// Stored tuples. The input also makes two tuples of bytes, whose stored forms must sort like them.
pub fn tuple_key(bytes: &[u8]) {
    if let Some(parts) = split_parts(bytes) {
        assert_eq!(join_parts(&parts), bytes, "a tuple has one encoding");
    }
    if let Some(key) = <(String, i64, Vec<u8>, Uuid)>::decode(bytes) {
        assert_eq!(key.encode(), bytes, "each part has one encoding");
    }

    let parts_of = |half: &[u8]| half.split(|byte| *byte == b',').map(<[u8]>::to_vec).collect::<Vec<_>>();
    let mut halves = bytes.splitn(2, |byte| *byte == b';').map(parts_of);
    let Some((first, second)) = halves.next().zip(halves.next()) else { return };
    let (stored, other) = (join_parts(&first), join_parts(&second));
    assert_eq!(split_parts(&stored).as_ref(), Some(&first), "a tuple round-trips through its encoding");
    assert_eq!(stored.cmp(&other), first.cmp(&second), "stored tuples sort by their parts");
    let is_in_range = stored <= other && other < end_of_parts(&stored);
    assert_eq!(is_in_range, second.starts_with(&first), "the range of a prefix has just its tuples");
}
