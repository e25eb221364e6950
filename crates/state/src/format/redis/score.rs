//! Scores of sorted sets, encoded so that byte order matches numeric order.

use bytes::{Buf, Bytes};

/// The size of an encoded score.
pub const SCORE_BYTES: usize = size_of::<u64>();

/// The longest member of a sorted set that can be part of a row's name, in bytes.
pub const SORTED_MEMBER_BYTES_MAX: usize = 16 << 10;

/// Sorts after the positions of all members.
pub const LAST_POSITION: &[u8] = &[0xff; 8];

const SIGN: u64 = 1 << 63;

fn sortable(score: f64) -> u64 {
    // The addition turns -0 into 0, because they are equal.
    let bits = (score + 0.0).to_bits();
    if bits & SIGN == 0 { bits | SIGN } else { !bits }
}

/// Encodes a score, which must not be NaN, as the value of a member.
pub fn encode_score(score: f64) -> Bytes {
    Bytes::copy_from_slice(&sortable(score).to_be_bytes())
}

pub fn decode_score(mut bytes: &[u8]) -> f64 {
    let bits = bytes.try_get_u64().unwrap_or(SIGN);
    f64::from_bits(if bits & SIGN == 0 { !bits } else { bits & !SIGN })
}

/// The position after all members with this score.
pub fn after_score(score: f64) -> Bytes {
    Bytes::copy_from_slice(&sortable(score).saturating_add(1).to_be_bytes())
}

/// The sort position of a member that has no label, or of a range bound.
pub fn position(score: &[u8], member: &[u8]) -> Bytes {
    [score, member].concat().into()
}

/// The encoded score with which a position begins.
pub fn score_at(position: &Bytes) -> Bytes {
    position.slice(..SCORE_BYTES.min(position.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encoded_scores_keep_their_order_and_value() {
        let scores = [f64::NEG_INFINITY, -1e300, -1.5, -5e-324, 0.0, 5e-324, 1.0, 1e300, f64::INFINITY];
        for pair in scores.windows(2) {
            assert!(after_score(pair[0]) <= encode_score(pair[1]), "{pair:?}");
        }
        for score in scores {
            assert_eq!(decode_score(&encode_score(score)).to_bits(), score.to_bits());
            assert!(position(&encode_score(score), &[0xff; 9]) < after_score(score));
            assert!(after_score(score)[..] < *LAST_POSITION);
        }
        assert_eq!(encode_score(-0.0), encode_score(0.0));
    }
}
