//! Numbers for distinct values, so that a state of the whole cluster is a few small numbers.

use std::hash::{Hash, Hasher};
use std::ops::Index;

use foldhash::HashMap;
use xxhash_rust::xxh3::xxh3_128;

/// Two values count as equal if their [`Hash`] input has the same 128-bit digest.
pub(crate) struct Table<T> {
    values: Vec<T>,
    numbers: HashMap<u128, u32>,
    input: HashInput,
}

#[derive(Default)]
struct HashInput(Vec<u8>);

impl Hasher for HashInput {
    fn write(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
    }

    fn finish(&self) -> u64 {
        unreachable!("the table takes a longer digest")
    }
}

impl<T: Hash> Table<T> {
    pub(crate) fn new() -> Self {
        Self { values: Vec::new(), numbers: HashMap::default(), input: HashInput::default() }
    }

    /// The number of `value`, which is added if it is new. Numbers start at 0.
    pub(crate) fn number(&mut self, value: T) -> u32 {
        self.input.0.clear();
        value.hash(&mut self.input);
        *self.numbers.entry(xxh3_128(&self.input.0)).or_insert_with(|| {
            self.values.push(value);
            u32::try_from(self.values.len() - 1).expect("there are fewer values than states")
        })
    }
}

impl<T> Index<u32> for Table<T> {
    type Output = T;

    fn index(&self, number: u32) -> &T {
        &self.values[number as usize]
    }
}
