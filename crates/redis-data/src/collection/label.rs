//! Labels: numbers that put long members in order if their scores and their first bytes are the same.
//!
//! **Invariant:** a new label lies between those of its neighbors, so labels sort as their members do.
//!
//! Always taking the middle would use up a bit for each member that is added in order, as jobs with a counter or a time
//! are. So from the second label of such a *streak* on, the nth one takes only an nth of the free range. If labels went
//! from 0 to 1,200, four ascending members would get 600, 900, 1,000 and 1,050. A million of them use up 20 of the 128 bits.
//!
//! Jobs often have the same score and a long common prefix. With a digest in place of the label, each pop or rank would
//! have to read and sort all of them.

use bytes::{Buf, Bytes};

const LABEL_BYTES: usize = size_of::<u128>() + 2 * size_of::<u32>();

#[derive(Clone, Copy, Default)]
pub(super) struct Label {
    /// Only this determines the order.
    pub(super) number: u128,
    /// Of two neighbors, the newer one has the greater depth.
    depth: u32,
    /// How many labels were added one after the other, up to this one; negative for a descending order.
    streak: i32,
}

impl Label {
    pub(super) fn new(number: u128) -> Self {
        Self { number, ..Self::default() }
    }

    /// The label with which a position ends.
    pub(super) fn at(position: &[u8]) -> Self {
        position.last_chunk::<LABEL_BYTES>().map_or_else(Self::default, |bytes| {
            let mut bytes = &bytes[..];
            Self { number: bytes.get_u128(), depth: bytes.get_u32(), streak: bytes.get_i32() }
        })
    }

    pub(super) fn position(self, stem: &[u8]) -> Bytes {
        [stem, &self.number.to_be_bytes(), &self.depth.to_be_bytes(), &self.streak.to_be_bytes()]
            .concat()
            .into()
    }

    /// `None` if no number is free.
    pub(super) fn between(lower: Option<Self>, upper: Option<Self>) -> Option<Self> {
        let (lower, upper) = (lower.unwrap_or_default(), upper.unwrap_or(Self::new(u128::MAX)));
        let gap = upper.number.checked_sub(lower.number).filter(|gap| *gap > 1)?;
        let streak = match lower.depth >= upper.depth {
            true => lower.streak.max(0).saturating_add(1),
            false => upper.streak.min(0).saturating_sub(1),
        };
        let step = (gap / u128::from(streak.unsigned_abs().max(2))).max(1);
        let number = if streak > 0 { lower.number + step } else { upper.number - step };
        Some(Self { number, depth: lower.depth.max(upper.depth).saturating_add(1), streak })
    }
}
