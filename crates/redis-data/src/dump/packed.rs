//! The encodings that pack a small collection into one string. Integers in them are returned as text.

use bytes::{Buf, Bytes};

use super::budget::Budget;
use super::error::{DumpError, Result, ensure};
use super::input::decimal;
use crate::limits::WORD_BYTES;

const END: u8 = 0xff;

/// The element count of a listpack or ziplist that has too many to count in its header.
const UNCOUNTED: usize = 0xffff;

/// The unread part of a packed string.
struct Cursor(Bytes);

impl Cursor {
    fn take(&mut self, size: usize) -> Result<Bytes> {
        ensure(size <= self.0.len(), "a packed value is too short")?;
        Ok(self.0.split_to(size))
    }

    fn byte(&mut self) -> Result<u8> {
        Ok(self.take(1)?[0])
    }

    /// Reads a little-endian size of at most four bytes.
    fn size(&mut self, width: usize) -> Result<usize> {
        Ok(self.take(width)?.iter().rfold(0, |size, &byte| size << 8 | usize::from(byte)))
    }

    fn integer(&mut self, width: usize) -> Result<Bytes> {
        Ok(decimal(self.take(width)?.get_int_le(width)))
    }

    /// Reads elements up to the end marker. `element` gets the first byte of each.
    fn elements(
        mut self,
        budget: &mut Budget,
        mut element: impl FnMut(&mut Self, u8) -> Result<Bytes>,
    ) -> Result<Vec<Bytes>> {
        let mut elements = Vec::new();
        loop {
            match self.byte()? {
                END => break,
                first => elements.push(element(&mut self, first)?),
            }
            budget.spend(WORD_BYTES)?;
        }
        ensure(self.0.is_empty(), "a packed value has bytes after its end")?;
        Ok(elements)
    }

    fn listpack_element(&mut self, first: u8) -> Result<Bytes> {
        let before = self.0.len() + 1;
        let element = match first {
            0x00..=0x7f => decimal(first.into()),
            0x80..=0xbf => self.take((first & 0x3f).into())?,
            // The shifts extend the sign of a 13-bit integer.
            0xc0..=0xdf => decimal((i16::from_be_bytes([first, self.byte()?]) << 3 >> 3).into()),
            0xe0..=0xef => {
                let size = u16::from_be_bytes([first & 0x0f, self.byte()?]);
                self.take(size.into())?
            }
            0xf0 => self.size(4).and_then(|size| self.take(size))?,
            0xf1 => self.integer(2)?,
            0xf2 => self.integer(3)?,
            0xf3 => self.integer(4)?,
            0xf4 => self.integer(8)?,
            _ => return Err(DumpError::Damaged("invalid element in a listpack")),
        };
        // The element's size follows, with 7 bits in each byte. Older servers put a zero before the largest
        // size of each width, such as 16383.
        let width = (before - self.0.len()).ilog2() as usize / 7 + 1;
        self.take(width + usize::from(self.0.first() == Some(&0)))?;
        Ok(element)
    }

    fn ziplist_element(&mut self, previous_size: u8) -> Result<Bytes> {
        if previous_size == 0xfe {
            self.take(4)?;
        }
        match self.byte()? {
            first @ 0x00..=0x3f => self.take(first.into()),
            first @ 0x40..=0x7f => {
                let size = u16::from_be_bytes([first & 0x3f, self.byte()?]);
                self.take(size.into())
            }
            0x80..=0xbf => {
                let size = self.take(4)?.get_u32();
                self.take(size as usize)
            }
            0xc0 => self.integer(2),
            0xd0 => self.integer(4),
            0xe0 => self.integer(8),
            0xf0 => self.integer(3),
            first @ 0xf1..=0xfd => Ok(decimal((first - 0xf1).into())),
            0xfe => self.integer(1),
            _ => Err(DumpError::Damaged("invalid element in a ziplist")),
        }
    }
}

/// Unpacks a listpack, the encoding since Redis 7.0.
pub(super) fn listpack(bytes: Bytes, budget: &mut Budget) -> Result<Vec<Bytes>> {
    counted(bytes, budget, 0, Cursor::listpack_element)
}

/// Unpacks a ziplist, the encoding before Redis 7.0.
pub(super) fn ziplist(bytes: Bytes, budget: &mut Budget) -> Result<Vec<Bytes>> {
    counted(bytes, budget, 4, Cursor::ziplist_element)
}

/// Both headers have the total size, then `unused_bytes`, then the element count.
fn counted(
    bytes: Bytes,
    budget: &mut Budget,
    unused_bytes: usize,
    element: fn(&mut Cursor, u8) -> Result<Bytes>,
) -> Result<Vec<Bytes>> {
    let (size, mut cursor) = (bytes.len(), Cursor(bytes));
    ensure(cursor.size(4)? == size, "a packed value has the wrong size")?;
    cursor.take(unused_bytes)?;
    let count = cursor.size(2)?;
    let elements = cursor.elements(budget, element)?;
    ensure(count == UNCOUNTED || count == elements.len(), "a packed value has the wrong count")?;
    Ok(elements)
}

/// Unpacks a set of integers.
pub(super) fn intset(bytes: Bytes, budget: &mut Budget) -> Result<Vec<Bytes>> {
    let mut cursor = Cursor(bytes);
    let (width, count) = (cursor.size(4)?, cursor.size(4)?);
    ensure(matches!(width, 2 | 4 | 8) && count.checked_mul(width) == Some(cursor.0.len()), "invalid intset")?;
    budget.spend(count.saturating_mul(WORD_BYTES))?;
    (0..count).map(|_| cursor.integer(width)).collect()
}

/// Unpacks the alternating fields and values of a hash from before Redis 2.6.
pub(super) fn zipmap(bytes: Bytes, budget: &mut Budget) -> Result<Vec<Bytes>> {
    let mut cursor = Cursor(bytes);
    let _count = cursor.byte()?;
    let mut is_value = false;
    cursor.elements(budget, |cursor, first| {
        let size = if first == 0xfe { cursor.size(4)? } else { first.into() };
        let padding = if is_value { cursor.size(1)? } else { 0 };
        is_value = !is_value;
        let element = cursor.take(size)?;
        cursor.take(padding)?;
        Ok(element)
    })
}

/// Splits elements into groups, such as a field and its value.
pub(super) fn tuples<const N: usize>(elements: &[Bytes]) -> Result<&[[Bytes; N]]> {
    let (tuples, rest) = elements.as_chunks();
    ensure(rest.is_empty(), "a hash or sorted set lacks an element")?;
    Ok(tuples)
}
