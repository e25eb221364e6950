//! Finds the pieces of a [splice](crate::format::Splice). It knows nothing about the content, so it serves all types of
//! values, and any number of changes to one.

use bytes::Bytes;
use foldhash::HashMap;

use crate::format::Piece;

/// The previous value is searched in chunks of this size. Shorter matches would hardly pay for their piece.
const CHUNK_BYTES: usize = 16;

/// About the size of the numbers of an encoded piece.
const PIECE_BYTES: usize = 5;

/// Pieces that make `value` of `previous`. `None`: they would take more than a quarter of its size.
pub(super) fn pieces(previous: &[u8], value: &Bytes) -> Option<Vec<Piece>> {
    let head = shared_start(previous, value);
    let tail = shared_end(&previous[head..], &value[head..]);
    let (previous_end, end) = (previous.len() - tail, value.len() - tail);
    let chunks = previous[head..previous_end].as_chunks::<CHUNK_BYTES>().0.iter().map(|chunk| &chunk[..]);
    let places: HashMap<&[u8], usize> = chunks.zip((head..).step_by(CHUNK_BYTES)).collect();

    let mut pieces = vec![Piece { added: Bytes::new(), kept: 0..head }];
    let mut left_bytes = (value.len() / 4).checked_sub(2 * PIECE_BYTES)?;
    let (mut done, mut next) = (head, head);
    while let Some(chunk) = value[..end].get(next..next + CHUNK_BYTES) {
        let Some(&place) = places.get(chunk) else {
            next += 1;
            // A match can reach back into the bytes that were passed.
            (next - done <= left_bytes + CHUNK_BYTES).then_some(())?;
            continue;
        };
        let before = shared_end(&previous[..place], &value[done..next]);
        let after = shared_start(&previous[place..], &value[next..end]);
        let added = value.slice(done..next - before);
        left_bytes = left_bytes.checked_sub(added.len() + PIECE_BYTES)?;
        pieces.push(Piece { added, kept: place - before..place + after });
        (done, next) = (next + after, next + after);
    }
    pieces.push(Piece { added: value.slice(done..end), kept: previous_end..previous.len() });
    (end - done <= left_bytes).then_some(pieces)
}

fn equal_count<T: PartialEq>(one: impl Iterator<Item = T>, other: impl Iterator<Item = T>) -> usize {
    one.zip(other).take_while(|(one, other)| one == other).count()
}

fn shared_start(one: &[u8], other: &[u8]) -> usize {
    let [ones, others] = [one, other].map(|bytes| bytes.as_chunks::<CHUNK_BYTES>().0.iter());
    let bytes = CHUNK_BYTES * equal_count(ones, others);
    bytes + equal_count(one[bytes..].iter(), other[bytes..].iter())
}

fn shared_end(one: &[u8], other: &[u8]) -> usize {
    let bytes = CHUNK_BYTES * equal_count(one.rchunks_exact(CHUNK_BYTES), other.rchunks_exact(CHUNK_BYTES));
    bytes + equal_count(one.iter().rev().skip(bytes), other.iter().rev().skip(bytes))
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::format::Splice;

    fn random_bytes(seed: u64, count: usize, kinds: u8) -> Vec<u8> {
        let mut rng = fastrand::Rng::with_seed(seed);
        (0..count).map(|_| rng.u8(..kinds)).collect()
    }

    proptest! {
        /// With few kinds of bytes, most chunks occur several times.
        #[test]
        fn scattered_edits_give_few_bytes_that_restore_the_value(
            seed: u64,
            kinds in prop_oneof![Just(1_u8), Just(2), Just(255)],
            edits in vec((0..3000_usize, 0..40_usize, vec(any::<u8>(), 0..20)), 0..6),
        ) {
            let previous = random_bytes(seed, 4000, kinds);
            let mut value = previous.clone();
            for (at, removed, added) in &edits {
                value.splice(*at..at + removed, added.iter().copied());
            }
            let value = Bytes::from(value);
            let Some(pieces) = pieces(&previous, &value) else {
                prop_assert!(kinds < 255);
                return Ok(());
            };
            let added: usize = pieces.iter().map(|piece| piece.added.len()).sum();
            prop_assert!(kinds < 255 || added <= edits.len() * (20 + 2 * CHUNK_BYTES), "{added}");
            let splice = Splice { key: Bytes::new(), pieces, ttl_ms: None };
            prop_assert_eq!(splice.onto(&previous), Some(splice.put_of(value)));
        }
    }

    #[test]
    fn an_unrelated_value_has_no_pieces() {
        let value = Bytes::from(random_bytes(1, 1000, 255));
        assert_eq!(
            [0, 1000, 9000].map(|count| pieces(&random_bytes(2, count, 255), &value)),
            [None, None, None]
        );
    }
}
