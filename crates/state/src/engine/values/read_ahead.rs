//! Reads the values of several items at once, so that a range of scattered values does not wait for the disk at each.

use std::collections::VecDeque;

use bytes::Bytes;

use crate::error::EngineError;
use crate::model::address::Address;

/// The limits of one read. The first has one item, and each further one twice as many, since many ranges are only read
/// in part.
const ITEMS_MAX: usize = 128;
const BYTES_MAX: u64 = 256 << 10;

/// Items with their values.
pub(crate) struct ReadAhead<I, T, R> {
    items: I,
    address_of: fn(&T) -> Option<Address>,
    read: R,
    set_value: fn(&mut T, Bytes),
    /// For the error of a damaged value.
    key_of: fn(&T) -> Option<Bytes>,
    /// The items that were taken from the front and from the back, each in the order in which they were taken.
    ready: [VecDeque<T>; 2],
    items_per_read: usize,
}

impl<I, T, E, R> ReadAhead<I, T, R>
where
    I: Iterator<Item = Result<T, E>>,
    E: From<EngineError>,
    R: Fn(&[Address]) -> Result<Vec<Bytes>, EngineError>,
{
    /// `set_value` is called for each item that has an address.
    pub(crate) fn new(
        items: I,
        address_of: fn(&T) -> Option<Address>,
        read: R,
        set_value: fn(&mut T, Bytes),
        key_of: fn(&T) -> Option<Bytes>,
    ) -> Self {
        Self { items, address_of, read, set_value, key_of, ready: Default::default(), items_per_read: 1 }
    }

    fn next_at(&mut self, end: usize, take: impl Fn(&mut I) -> Option<Result<T, E>>) -> Result<Option<T>, E> {
        if let Some(item) = self.ready[end].pop_front() {
            return Ok(Some(item));
        }
        let Some(first) = take(&mut self.items).transpose()? else {
            return Ok(self.ready[1 - end].pop_back());
        };
        let Some(address) = (self.address_of)(&first) else { return Ok(Some(first)) };
        let (mut items, mut addresses, mut bytes) = (vec![first], vec![address], u64::from(address.bytes));
        while items.len() < self.items_per_read
            && bytes < BYTES_MAX
            && let Some(item) = take(&mut self.items).transpose()?
        {
            let address = (self.address_of)(&item);
            items.push(item);
            // An item without an address holds its value, which may be large.
            bytes += address.map_or(BYTES_MAX / 16, |address| address.bytes.into());
            addresses.extend(address);
        }
        self.items_per_read = (self.items_per_read * 2).min(ITEMS_MAX);
        let key_at = |address| {
            items.iter().find(|item| (self.address_of)(item) == Some(address)).and_then(self.key_of)
        };
        let values = (self.read)(&addresses).map_err(|error| error.naming(key_at))?;
        let with_address = items.iter_mut().filter(|item| (self.address_of)(item).is_some());
        with_address.zip(values).for_each(|(item, value)| (self.set_value)(item, value));
        self.ready[end] = items.into();
        Ok(self.ready[end].pop_front())
    }
}

impl<I, T, E, R> Iterator for ReadAhead<I, T, R>
where
    I: Iterator<Item = Result<T, E>>,
    E: From<EngineError>,
    R: Fn(&[Address]) -> Result<Vec<Bytes>, EngineError>,
{
    type Item = Result<T, E>;

    fn next(&mut self) -> Option<Self::Item> {
        self.next_at(0, I::next).transpose()
    }
}

impl<I, T, E, R> DoubleEndedIterator for ReadAhead<I, T, R>
where
    I: DoubleEndedIterator<Item = Result<T, E>>,
    E: From<EngineError>,
    R: Fn(&[Address]) -> Result<Vec<Bytes>, EngineError>,
{
    fn next_back(&mut self) -> Option<Self::Item> {
        self.next_at(1, I::next_back).transpose()
    }
}
