//! Blocks of 4 KiB: the units in which the log is written and checked.
//!
//! ```text
//!  0  u32  CRC32C of bytes 4..4096
//!  4  u8   format version, 1
//!  5  u8   kind: 1 head of a batch, 2 continuation of a batch, 3 mark
//!  6  u16  0
//!  8  u64  generation of the segment
//! 16  u64  sequence number of the batch or mark
//! 24  u32  offset of this block in the segment, in blocks
//! 28  u32  offset of this block in the batch, in blocks; 0 for heads and marks
//! 32  …    content: in a batch, 4064 bytes of one stream that runs through all of its blocks
//! ```
//! All numbers are little-endian. Checksum and version will be at the same place in all future versions.

/// The unit of writing, in bytes. An acknowledged block is not overwritten while the log needs it.
pub(crate) const BLOCK_BYTES: usize = 4096;
/// The size of a block's header.
pub(crate) const BLOCK_HEADER_BYTES: usize = 32;
/// The size of a block's content.
pub(crate) const BLOCK_CONTENT_BYTES: usize = BLOCK_BYTES - BLOCK_HEADER_BYTES;
/// The format version that this program writes.
pub(crate) const VERSION: u8 = 1;

static ZEROES: [u8; BLOCK_BYTES] = [0; BLOCK_BYTES];

/// The kind of a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BlockKind {
    /// The first block of a batch.
    Head,
    /// Any other block of a batch.
    Continuation,
    /// Proves that everything before it was synced.
    Mark,
}

/// The header of a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BlockHeader {
    /// The kind of the block.
    pub(crate) kind: BlockKind,
    /// The number of the segment. It distinguishes blocks from those of earlier uses of the same file.
    pub(crate) generation: u64,
    /// The number of the batch or mark in the whole log, from 1, without gaps.
    pub(crate) sequence: u64,
    /// The block's offset in the segment, in blocks. It reveals misdirected writes.
    pub(crate) block_number: u32,
    /// The block's offset in the batch, in blocks.
    pub(crate) part: u32,
}

/// The result of reading a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Block {
    /// Never written.
    Zero,
    /// Completely written, in this version of the format.
    Valid(BlockHeader),
    /// Completely written, in a version that this program does not know.
    UnknownVersion(u8),
    /// The checksum is wrong or the header is invalid.
    Corrupted,
}

impl BlockHeader {
    /// Writes header and checksum around the content of `block`. Returns the checksum.
    pub(crate) fn seal(self, block: &mut [u8]) -> u32 {
        assert_eq!(block.len(), BLOCK_BYTES);
        block[4] = VERSION;
        block[5] = match self.kind {
            BlockKind::Head => 1,
            BlockKind::Continuation => 2,
            BlockKind::Mark => 3,
        };
        block[6..8].fill(0);
        block[8..16].copy_from_slice(&self.generation.to_le_bytes());
        block[16..24].copy_from_slice(&self.sequence.to_le_bytes());
        block[24..28].copy_from_slice(&self.block_number.to_le_bytes());
        block[28..32].copy_from_slice(&self.part.to_le_bytes());
        let checksum = crc32c::crc32c(&block[4..]);
        block[..4].copy_from_slice(&checksum.to_le_bytes());
        checksum
    }
}

/// Checks a block of 4 KiB.
pub(crate) fn classify(block: &[u8]) -> Block {
    assert_eq!(block.len(), BLOCK_BYTES);
    if *block == ZEROES {
        return Block::Zero;
    }
    if crc32c::crc32c(&block[4..]) != checksum(block) {
        return Block::Corrupted;
    }
    if block[4] != VERSION {
        return Block::UnknownVersion(block[4]);
    }
    let kind = match block[5] {
        1 => BlockKind::Head,
        2 => BlockKind::Continuation,
        3 => BlockKind::Mark,
        _ => return Block::Corrupted,
    };
    let header = BlockHeader {
        kind,
        generation: read_u64(block, 8),
        sequence: read_u64(block, 16),
        block_number: read_u32(block, 24),
        part: read_u32(block, 28),
    };
    if block[6..8] != [0, 0] || (header.part == 0) != (kind != BlockKind::Continuation) {
        return Block::Corrupted;
    }
    Block::Valid(header)
}

/// The checksum that is stored in `block`.
pub(crate) fn checksum(block: &[u8]) -> u32 {
    read_u32(block, 0)
}

/// Reads a little-endian number. `offset` must be in range.
pub(crate) fn read_u32(bytes: &[u8], offset: usize) -> u32 {
    u32::from_le_bytes(bytes[offset..offset + 4].try_into().expect("the slice has 4 bytes"))
}

/// Reads a little-endian number. `offset` must be in range.
pub(crate) fn read_u64(bytes: &[u8], offset: usize) -> u64 {
    u64::from_le_bytes(bytes[offset..offset + 8].try_into().expect("the slice has 8 bytes"))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn any_header() -> impl Strategy<Value = BlockHeader> {
        let kinds = prop_oneof![Just(BlockKind::Head), Just(BlockKind::Mark), Just(BlockKind::Continuation)];
        (kinds, any::<u64>(), any::<u64>(), any::<u32>(), 1..u32::MAX).prop_map(
            |(kind, generation, sequence, block_number, part)| {
                let part = if kind == BlockKind::Continuation { part } else { 0 };
                BlockHeader { kind, generation, sequence, block_number, part }
            },
        )
    }

    fn resealed(mut block: [u8; BLOCK_BYTES], offset: usize, byte: u8) -> Block {
        block[offset] = byte;
        let checksum = crc32c::crc32c(&block[4..]);
        block[..4].copy_from_slice(&checksum.to_le_bytes());
        classify(&block)
    }

    proptest! {
        #[test]
        fn a_sealed_block_is_valid_until_a_bit_flips(
            header in any_header(), fill: u8, bit in 0..BLOCK_BYTES * 8,
        ) {
            let mut block = [fill; BLOCK_BYTES];
            prop_assert_eq!(header.seal(&mut block), checksum(&block));
            prop_assert_eq!(classify(&block), Block::Valid(header));
            block[bit / 8] ^= 1 << (bit % 8);
            prop_assert_eq!(classify(&block), Block::Corrupted);
        }

        #[test]
        fn random_bytes_are_corrupted(bytes in proptest::collection::vec(any::<u8>(), BLOCK_BYTES)) {
            prop_assert_eq!(classify(&bytes), Block::Corrupted);
        }
    }

    #[test]
    fn every_field_of_the_header_is_checked() {
        let header =
            BlockHeader { kind: BlockKind::Head, generation: 1, sequence: 2, block_number: 3, part: 0 };
        let mut block = [0; BLOCK_BYTES];
        header.seal(&mut block);
        assert_eq!(resealed(block, 4, 2), Block::UnknownVersion(2));
        assert_eq!(resealed(block, 4, 0), Block::UnknownVersion(0));
        for (what, offset, byte) in [
            ("kind", 5, 0),
            ("kind", 5, 4),
            ("reserved", 6, 1),
            ("reserved", 7, 1),
            ("part of a head", 28, 1),
        ] {
            assert_eq!(resealed(block, offset, byte), Block::Corrupted, "{what}");
        }
        assert_eq!(resealed(block, 5, 2), Block::Corrupted, "a continuation with part 0");
        assert_eq!(classify(&[0; BLOCK_BYTES]), Block::Zero);
    }
}
