//! The numbers and strings that records consist of.

use std::collections::BTreeMap;
use std::io::{BufRead, Read};
use std::str::FromStr;

use bytes::Bytes;

use super::budget::Budget;
use super::error::{DumpError, Result, ensure};
use crate::limits::WORD_BYTES;

/// The most bytes that are allocated for a string before they have been read.
const MAX_RESERVED_BYTES: usize = 64 * 1024;

/// In LZF, three bytes give at most 264.
const COMPRESSION_FACTOR_MAX: usize = 88;

pub(super) struct Input<R> {
    pub(super) source: R,
    /// For all that is decoded, even if it is freed again.
    pub(super) budget: Budget,
    /// What was skipped besides whole keys, in the plural, and how often.
    pub(super) skipped: BTreeMap<&'static str, u64>,
}

impl<R: BufRead> Input<R> {
    pub(super) fn new(source: R, budget: Budget) -> Self {
        Self { source, budget, skipped: BTreeMap::new() }
    }

    pub(super) fn count_skipped(&mut self, what: &'static str) {
        *self.skipped.entry(what).or_default() += 1;
    }

    pub(super) fn array<const N: usize>(&mut self) -> Result<[u8; N]> {
        let mut bytes = [0; N];
        self.source.read_exact(&mut bytes)?;
        Ok(bytes)
    }

    pub(super) fn byte(&mut self) -> Result<u8> {
        self.array().map(u8::from_le_bytes)
    }

    /// Reads a number of variable size, which Redis calls a length.
    pub(super) fn number(&mut self) -> Result<u64> {
        let first = self.byte()?;
        self.number_after(first)
    }

    fn number_after(&mut self, first: u8) -> Result<u64> {
        Ok(match first {
            0x00..=0x3f => first.into(),
            0x40..=0x7f => u16::from_be_bytes([first & 0x3f, self.byte()?]).into(),
            0x80 => u32::from_be_bytes(self.array()?).into(),
            0x81 => u64::from_be_bytes(self.array()?),
            _ => return Err(DumpError::Damaged("invalid length")),
        })
    }

    pub(super) fn skip_numbers(&mut self, count: usize) -> Result<()> {
        (0..count).try_for_each(|_| self.number().map(drop))
    }

    /// Reads milliseconds since the Unix epoch. Servers write -1 for none.
    pub(super) fn time_ms(&mut self) -> Result<Option<u64>> {
        let time = i64::from_le_bytes(self.array()?);
        Ok((time != -1).then(|| time.max(0).cast_unsigned()))
    }

    pub(super) fn string(&mut self) -> Result<Bytes> {
        self.budget.spend(WORD_BYTES)?;
        Ok(match self.byte()? {
            0xc0 => decimal(i8::from_le_bytes(self.array()?).into()),
            0xc1 => decimal(i16::from_le_bytes(self.array()?).into()),
            0xc2 => decimal(i32::from_le_bytes(self.array()?).into()),
            0xc3 => {
                const INVALID: &str = "invalid compressed string";
                let (compressed_size, size) = (self.number()?, self.number()?);
                let compressed = self.bytes(compressed_size)?;
                let plain_bytes = usize::try_from(size).unwrap_or(usize::MAX);
                ensure(plain_bytes / COMPRESSION_FACTOR_MAX <= compressed.len(), INVALID)?;
                self.budget.spend(plain_bytes)?;
                decompress(&compressed, size).ok_or(DumpError::Damaged(INVALID))?.into()
            }
            first => {
                let size = self.number_after(first)?;
                self.bytes(size)?.into()
            }
        })
    }

    /// Reads a string, and returns the elements that are packed into it.
    pub(super) fn packed(
        &mut self,
        unpack: fn(Bytes, &mut Budget) -> Result<Vec<Bytes>>,
    ) -> Result<Vec<Bytes>> {
        unpack(self.string()?, &mut self.budget)
    }

    fn bytes(&mut self, size: u64) -> Result<Vec<u8>> {
        let mut bytes = reserve(size);
        // One byte more shows whether the size is true.
        let allowed = size.min(self.budget.left_bytes().saturating_add(1) as u64);
        let read = self.source.by_ref().take(allowed).read_to_end(&mut bytes)?;
        self.budget.spend(read)?;
        if read as u64 == size { Ok(bytes) } else { Err(DumpError::Truncated) }
    }

    /// Reads a score as it was written before version 8.
    pub(super) fn text_score(&mut self) -> Result<f64> {
        match self.byte()? {
            253 => Ok(f64::NAN),
            254 => Ok(f64::INFINITY),
            255 => Ok(f64::NEG_INFINITY),
            size => parse(&self.bytes(size.into())?),
        }
    }

    /// Reads a count and that many items. `item` must consume input, so a false count soon fails.
    pub(super) fn list<T>(&mut self, mut item: impl FnMut(&mut Self) -> Result<T>) -> Result<Vec<T>> {
        let len = self.number()?;
        let counted = |_| {
            self.budget.spend(size_of::<T>().saturating_sub(WORD_BYTES))?;
            item(self)
        };
        (0..len).map(counted).collect()
    }

    /// Like [`Self::list`], without results.
    pub(super) fn each(&mut self, mut item: impl FnMut(&mut Self) -> Result<()>) -> Result<()> {
        (0..self.number()?).try_for_each(|_| item(self))
    }
}

pub(super) fn decimal(number: i64) -> Bytes {
    number.to_string().into()
}

pub(super) fn parse<T: FromStr>(text: &[u8]) -> Result<T> {
    str::from_utf8(text).ok().and_then(|text| text.parse().ok()).ok_or(DumpError::Damaged("invalid number"))
}

fn reserve(size: u64) -> Vec<u8> {
    Vec::with_capacity(usize::try_from(size).unwrap_or(usize::MAX).min(MAX_RESERVED_BYTES))
}

/// Decompresses LZF.
fn decompress(mut input: &[u8], size: u64) -> Option<Vec<u8>> {
    let mut output = reserve(size);
    while let Some(&control) = input.split_off_first() {
        let (mut run, low) = (usize::from(control >> 5), usize::from(control & 0x1f));
        if run == 0 {
            output.extend_from_slice(input.split_off(..low + 1)?);
        } else {
            if run == 7 {
                run += usize::from(*input.split_off_first()?);
            }
            let distance = (low << 8) + usize::from(*input.split_off_first()?) + 1;
            let start = output.len().checked_sub(distance)?;
            // In pieces, because a run may repeat its own output.
            let end = output.len() + run + 2;
            while output.len() < end {
                output.extend_from_within(start..output.len().min(start + end - output.len()));
            }
        }
        if output.len() as u64 > size {
            return None;
        }
    }
    (output.len() as u64 == size).then_some(output)
}
