//! HyperLogLogs, which estimate the number of distinct elements. They are strings in the format of Redis.
//!
//! The header has 16 bytes: `HYLL`, the encoding, three zeros, and a little-endian count that is stale if its highest bit
//! is set. Then 16,384 registers follow:
//!
//! | encoding | registers |
//! |---|---|
//! | 0, dense | 6 bits each, from the lowest bit of each byte |
//! | 1, sparse | runs: `00nnnnnn` and `01nnnnnn nnnnnnnn` are n + 1 zeros; `1vvvvvnn` is n + 1 times v + 1 |

use std::f64::consts::LOG2_E;

use bytes::BufMut;

use crate::refusal::Refusal;

const MAGIC: &[u8] = b"HYLL";
const HEADER_BYTES: usize = 16;
const DENSE: u8 = 0;
const SPARSE: u8 = 1;
const STALE_COUNT: u64 = 1 << 63;

/// The lowest bits of a hash select a register. It keeps the highest rank: the position of the first 1 in the other bits.
const INDEX_BITS: u8 = 14;
const REGISTERS: u16 = 1 << INDEX_BITS;
const RANK_MAX: u8 = 64 - INDEX_BITS + 1;
const DENSE_BYTES: usize = REGISTERS as usize / 4 * 3;

/// The default of Redis' `hll-sparse-max-bytes`.
const SPARSE_BYTES_MAX: usize = 3000;
const SPARSE_RANK_MAX: u8 = 32;

const OTHER_STRING: Refusal = Refusal::new("WRONGTYPE Key is not a valid HyperLogLog string value.");
const CORRUPTED: Refusal = Refusal::new("INVALIDOBJ Corrupted HLL object detected");

pub(crate) enum HyperLogLog {
    /// The indexes and ranks of the registers that are not zero, in order.
    Sparse(Vec<(u16, u8)>),
    /// The registers as they are stored.
    Dense(Vec<u8>),
}

impl Default for HyperLogLog {
    fn default() -> Self {
        Self::Sparse(Vec::new())
    }
}

impl HyperLogLog {
    pub(crate) fn decode(value: &[u8]) -> Result<Self, Refusal> {
        let (header, registers) = value.split_at_checked(HEADER_BYTES).ok_or(OTHER_STRING)?;
        match header.strip_prefix(MAGIC) {
            Some([DENSE, ..]) if registers.len() == DENSE_BYTES => Ok(Self::Dense(registers.to_vec())),
            Some([SPARSE, ..]) => decode_runs(registers).map(Self::Sparse).ok_or(CORRUPTED),
            _ => Err(OTHER_STRING),
        }
    }

    /// The count in the header is always stale: caching it would turn `PFCOUNT` into a write.
    pub(crate) fn encode(self) -> Vec<u8> {
        let (encoding, registers) = match self {
            Self::Dense(packed) => (DENSE, packed),
            Self::Sparse(used) => {
                encode_runs(&used).map_or_else(|| (DENSE, pack(&used)), |runs| (SPARSE, runs))
            }
        };
        [MAGIC, &[encoding, 0, 0, 0], &STALE_COUNT.to_le_bytes(), &registers].concat()
    }

    /// Returns whether a register has changed.
    pub(crate) fn add(&mut self, element: &[u8]) -> bool {
        let hash = murmur_hash_64a(element);
        let rank = u8::try_from((hash >> INDEX_BITS).trailing_zeros() + 1).unwrap_or(RANK_MAX);
        self.raise(u16::try_from(hash % u64::from(REGISTERS)).unwrap_or(0), rank.min(RANK_MAX))
    }

    pub(crate) fn merge(&mut self, other: &Self) {
        if let (Self::Sparse(used), Self::Dense(_)) = (&*self, other) {
            *self = Self::Dense(pack(used));
        }
        other.for_each_used(|index, rank| {
            self.raise(index, rank);
        });
    }

    /// The improved raw estimator from Otmar Ertl's "New cardinality estimation algorithms for HyperLogLog sketches".
    #[expect(clippy::cast_possible_truncation, reason = "it is rounded, and saturates")]
    pub(crate) fn count(&self) -> i64 {
        let (all, mut with_rank) = (f64::from(REGISTERS), [0.0; 64]);
        self.for_each_used(|_, rank| with_rank[usize::from(rank)] += 1.0);
        let (unused, last) = (all - with_rank.iter().sum::<f64>(), usize::from(RANK_MAX));
        let saturated = all * tau(1.0 - with_rank[last] / all);
        let sum = with_rank[1..last].iter().rfold(saturated, |sum, registers| (sum + registers) / 2.0);
        (LOG2_E / 2.0 * all * all / (sum + all * sigma(unused / all))).round() as i64
    }

    fn for_each_used(&self, mut visit: impl FnMut(u16, u8)) {
        match self {
            Self::Sparse(used) => used.iter().for_each(|&(index, rank)| visit(index, rank)),
            Self::Dense(packed) => (0..REGISTERS)
                .map(|index| (index, read(packed, index)))
                .filter(|(_, rank)| *rank > 0)
                .for_each(|(index, rank)| visit(index, rank)),
        }
    }

    fn raise(&mut self, index: u16, rank: u8) -> bool {
        match self {
            Self::Dense(packed) if read(packed, index) >= rank => return false,
            Self::Dense(packed) => write(packed, index, rank),
            Self::Sparse(used) => match used.binary_search_by_key(&index, |(index, _)| *index) {
                Ok(nth) if used[nth].1 >= rank => return false,
                Ok(nth) => used[nth].1 = rank,
                Err(nth) => used.insert(nth, (index, rank)),
            },
        }
        true
    }
}

/// Four registers share three bytes. Returns the offset of these, their value, and the register's lowest bit in it.
fn group(packed: &[u8], index: u16) -> (usize, u32, u16) {
    let offset = usize::from(index / 4 * 3);
    (offset, u32::from_le_bytes([packed[offset], packed[offset + 1], packed[offset + 2], 0]), index % 4 * 6)
}

fn read(packed: &[u8], index: u16) -> u8 {
    let (_, bits, shift) = group(packed, index);
    ((bits >> shift) & 0x3f) as u8
}

fn write(packed: &mut [u8], index: u16, rank: u8) {
    let (offset, bits, shift) = group(packed, index);
    let bits = (bits & !(0x3f << shift)) | (u32::from(rank) << shift);
    packed[offset..offset + 3].copy_from_slice(&bits.to_le_bytes()[..3]);
}

fn pack(used: &[(u16, u8)]) -> Vec<u8> {
    let mut packed = vec![0; DENSE_BYTES];
    used.iter().for_each(|&(index, rank)| write(&mut packed, index, rank));
    packed
}

/// `None` unless the runs cover exactly all registers.
fn decode_runs(mut runs: &[u8]) -> Option<Vec<(u16, u8)>> {
    let (mut used, mut next) = (Vec::new(), 0);
    while next < REGISTERS {
        let first = *runs.split_off_first()?;
        let (rank, more) = match first >> 6 {
            0 => (0, first.into()),
            1 => (0, u16::from_be_bytes([first & 0x3f, *runs.split_off_first()?])),
            _ => (((first >> 2) & 0x1f) + 1, (first & 3).into()),
        };
        if rank > 0 {
            used.extend((next..=next + more).map(|index| (index, rank)));
        }
        next += more + 1;
    }
    (next == REGISTERS && runs.is_empty()).then_some(used)
}

/// `None` if the registers need the dense encoding.
fn encode_runs(used: &[(u16, u8)]) -> Option<Vec<u8>> {
    let put_zeros = |runs: &mut Vec<u8>, count: u16| match count {
        0 => {}
        1..=64 => runs.push((count - 1).to_le_bytes()[0]),
        _ => runs.put_u16(0x4000 | (count - 1)),
    };
    let (mut runs, mut next) = (Vec::new(), 0);
    for run in used.chunk_by(|one, other| (one.0 + 1, one.1) == *other).flat_map(|run| run.chunks(4)) {
        let ((index, rank), length) = (run[0], u8::try_from(run.len()).ok()?);
        if rank > SPARSE_RANK_MAX {
            return None;
        }
        put_zeros(&mut runs, index - next);
        runs.push(0x80 | ((rank - 1) << 2) | (length - 1));
        next = index + u16::from(length);
    }
    put_zeros(&mut runs, REGISTERS - next);
    (HEADER_BYTES + runs.len() <= SPARSE_BYTES_MAX).then_some(runs)
}

/// Further terms of the series below are too small to change their sums.
const TERMS: i32 = 64;

/// σ(x) = x + Σ x^(2^k) · 2^(k−1), the correction for registers that are zero.
fn sigma(x: f64) -> f64 {
    let mut power = x;
    (1..=TERMS).fold(x, |sum, k| {
        power *= power;
        sum + power * 2_f64.powi(k - 1)
    })
}

/// τ(x) = (1 − x − Σ (1 − x^(2^−k))² · 2^−k) / 3, the correction for registers with the highest rank.
fn tau(x: f64) -> f64 {
    let mut root = x;
    let rest = (1..=TERMS).fold(1.0 - x, |rest, k| {
        root = root.sqrt();
        rest - (1.0 - root).powi(2) * 2_f64.powi(-k)
    });
    rest / 3.0
}

/// Austin Appleby's MurmurHash64A, with the seed of Redis.
fn murmur_hash_64a(bytes: &[u8]) -> u64 {
    const SEED: u64 = 0xadc8_3b19;
    let multiply = |bits: u64| bits.wrapping_mul(0xc6a4_a793_5bd1_e995);
    let shift = |bits: u64| bits ^ (bits >> 47);
    let hash = bytes.chunks(8).fold(SEED ^ multiply(bytes.len() as u64), |hash, chunk| {
        let word = chunk.iter().rfold(0, |word, byte| (word << 8) | u64::from(*byte));
        multiply(hash ^ if chunk.len() == 8 { multiply(shift(multiply(word))) } else { word })
    });
    shift(multiply(shift(hash)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runs_must_cover_exactly_all_registers() {
        assert_eq!(decode_runs(b"\x7f\xfd\x85"), Some(vec![(16382, 2), (16383, 2)]));
        for runs in [&b""[..], b"\x7f", b"\x7f\xfe", b"\x7f\xfe\x85", b"\x7f\xff\0", b"\x7f\xfe\x7f\xff"] {
            assert_eq!(decode_runs(runs), None, "{runs:?}");
        }
    }

    #[test]
    fn a_high_rank_needs_the_dense_encoding() {
        for (rank, encoding) in [(32, SPARSE), (33, DENSE)] {
            let used: Vec<_> = (64..70).chain([135, 16383]).map(|index| (index, rank)).collect();
            let (value, mut decoded) = (HyperLogLog::Sparse(used.clone()).encode(), Vec::new());
            HyperLogLog::decode(&value).unwrap().for_each_used(|index, rank| decoded.push((index, rank)));
            assert_eq!((value[MAGIC.len()], decoded), (encoding, used));
        }
    }
}
