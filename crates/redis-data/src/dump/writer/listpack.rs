//! Builds the listpacks in which a stream has its entries. `packed` reads them.
//!
//! Each element is followed by its size, with 7 bits in each byte. Servers disagree about the largest size of each
//! width, such as 16,383: most put a zero before it. The first releases of Redis 8.8, Redis 8.10 and Valkey 9.1 do not,
//! and require their own form.

use bytes::BufMut;

/// The total size and the number of elements.
const HEADER_BYTES: usize = 6;
const END: u8 = 0xff;

pub(super) struct Listpack {
    bytes: Vec<u8>,
    len: usize,
    pads_sizes: bool,
    /// Whether it has a size about which servers disagree.
    pub(super) is_disputed: bool,
}

impl Listpack {
    pub(super) fn new(pads_sizes: bool) -> Self {
        Self { bytes: vec![0; HEADER_BYTES], len: 0, pads_sizes, is_disputed: false }
    }

    pub(super) fn count(&mut self, count: usize) {
        self.integer(i64::try_from(count).unwrap_or(i64::MAX));
    }

    pub(super) fn integer(&mut self, number: i64) {
        let bytes = number.to_le_bytes();
        match number {
            0..=0x7f => self.element(&bytes[..1], &[]),
            -0x1000..=0xfff => self.element(&[0xc0 | bytes[1] & 0x1f, bytes[0]], &[]),
            -0x8000_0000..=0x7fff_ffff => self.element(&[0xf3], &bytes[..4]),
            _ => self.element(&[0xf4], &bytes),
        }
    }

    pub(super) fn string(&mut self, string: &[u8]) {
        let size = string.len().to_le_bytes();
        match string.len() {
            ..=0x3f => self.element(&[0x80 | size[0]], string),
            0x40..=0xfff => self.element(&[0xe0 | size[1], size[0]], string),
            _ => self.element(&[0xf0, size[0], size[1], size[2], size[3]], string),
        }
    }

    fn element(&mut self, encoding: &[u8], data: &[u8]) {
        self.bytes.put_slice(encoding);
        self.bytes.put_slice(data);
        let size = encoding.len() + data.len();
        let mut width = size.ilog2() / 7 + 1;
        if width > 1 && size.trailing_ones() == 7 * width {
            self.is_disputed = true;
            width += u32::from(self.pads_sizes);
        }
        // It is read backwards, up to the byte without the highest bit.
        for nth in (0..width).rev() {
            let bits = (size >> (7 * nth)).to_le_bytes()[0] & 0x7f;
            self.bytes.put_u8(if nth == width - 1 { bits } else { bits | 0x80 });
        }
        self.len += 1;
    }

    pub(super) fn finish(mut self) -> Vec<u8> {
        self.bytes.put_u8(END);
        // An entry is far smaller than `u32::MAX`. The highest count means that there are too many to count.
        let size = u32::try_from(self.bytes.len()).unwrap_or(u32::MAX);
        let mut header = &mut self.bytes[..HEADER_BYTES];
        header.put_u32_le(size);
        header.put_u16_le(u16::try_from(self.len).unwrap_or(u16::MAX));
        self.bytes
    }
}
