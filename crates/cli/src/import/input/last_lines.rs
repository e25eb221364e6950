//! Finds the last line of each key.

use std::collections::HashMap;

use raftmap_node::memory;
use xxhash_rust::xxh3::xxh3_128_with_seed;

use crate::import::lines::{Line, LineError};

/// The memory for each key while the table doubles, with a margin for the rest of the program.
const GROWING_BYTES: usize = 136;

/// The number of the last line of each key, by a hash of the key. The hash has 128 bits and a random seed. So the
/// probability of a collision among a billion keys is below 1 in 10^20, and nobody can construct keys that collide.
pub(crate) struct LastLines {
    seed: u64,
    last: HashMap<u128, u64>,
    lines: u64,
}

impl LastLines {
    /// Reads all lines.
    pub(crate) fn read(
        lines: impl Iterator<Item = Result<Line, LineError>>,
        seed: u64,
    ) -> Result<Self, LineError> {
        let mut found = Self { seed, last: HashMap::new(), lines: 0 };
        for line in lines {
            let line = line?;
            if found.last.len() == found.last.capacity()
                && found.last.len() > memory::limit_bytes() / GROWING_BYTES
            {
                return Err(LineError::too_many_keys(line.number));
            }
            found.lines += 1;
            found.last.insert(xxh3_128_with_seed(&line.key, seed), line.number);
        }
        Ok(found)
    }

    /// The number of lines, not counting empty ones.
    pub(crate) fn lines(&self) -> u64 {
        self.lines
    }

    /// The number of distinct keys.
    pub(crate) fn keys(&self) -> u64 {
        self.last.len() as u64
    }

    /// How many keys have their last line at or before this one.
    pub(crate) fn keys_through(&self, line: u64) -> u64 {
        self.last.values().filter(|last| **last <= line).count() as u64
    }

    /// Starts the second pass over the file.
    pub(crate) fn check(&self) -> Check<'_> {
        Check { last_lines: self, lines: 0, last: 0, is_changed: false }
    }
}

/// The second pass: selects the last line of each key, and detects changes to the file.
pub(crate) struct Check<'a> {
    last_lines: &'a LastLines,
    lines: u64,
    last: u64,
    is_changed: bool,
}

impl Check<'_> {
    /// Whether a line is the last one of its key. Errors are passed through.
    pub(crate) fn is_last(&mut self, line: &Result<Line, LineError>) -> bool {
        let Ok(line) = line else { return true };
        self.lines += 1;
        let last = self.last_lines.last.get(&xxh3_128_with_seed(&line.key, self.last_lines.seed));
        self.is_changed |= last.is_none_or(|last| *last < line.number);
        let is_last = last == Some(&line.number);
        self.last += u64::from(is_last);
        is_last
    }

    /// Whether the second pass had the same lines as the first. Only keys and line numbers are compared.
    pub(crate) fn is_complete(&self) -> bool {
        !self.is_changed && (self.lines, self.last) == (self.last_lines.lines, self.last_lines.keys())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::import::lines::{Format, Lines};

    fn lines(text: &str) -> impl Iterator<Item = Result<Line, LineError>> {
        Lines::new(text.as_bytes(), Format::Tsv)
    }

    fn import(first: &str, again: &str) -> (Vec<u64>, bool) {
        let last_lines = LastLines::read(lines(first), 7).unwrap();
        let mut check = last_lines.check();
        let numbers =
            lines(again).filter(|line| check.is_last(line)).map(|line| line.unwrap().number).collect();
        (numbers, check.is_complete())
    }

    #[test]
    fn only_the_last_line_of_a_key_counts() {
        let text = "a\t1\nb\t1\na\t2\nc\t1\nb\t2\n";
        assert_eq!(import(text, text), (vec![3, 4, 5], true));
        let last_lines = LastLines::read(lines(text), 7).unwrap();
        assert_eq!((last_lines.lines(), last_lines.keys()), (5, 3));
        assert_eq!([0, 3, 4, 5].map(|line| last_lines.keys_through(line)), [0, 1, 2, 3]);
    }

    #[test]
    fn a_changed_file_is_detected() {
        let text = "a\t1\nb\t1\n";
        for changed in ["a\t1\n", "a\t1\nb\t1\nc\t1\n", "a\t1\nb\t1\na\t2\n", "b\t1\na\t1\n", "c\t1\nd\t1\n"]
        {
            assert!(!import(text, changed).1, "{changed}");
        }
    }
}
