//! A reader that hashes everything it reads.

use std::io::{self, BufRead, Read};

/// Passes all bytes to `hash` as they are consumed.
pub(super) struct Hashed<R, F> {
    reader: R,
    hash: F,
}

impl<R: BufRead, F: FnMut(&[u8])> Hashed<R, F> {
    pub(super) fn new(reader: R, hash: F) -> Self {
        Self { reader, hash }
    }
}

impl<R: BufRead, F: FnMut(&[u8])> Read for Hashed<R, F> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.reader.read(into).inspect(|count| (self.hash)(&into[..*count]))
    }
}

impl<R: BufRead, F: FnMut(&[u8])> BufRead for Hashed<R, F> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        self.reader.fill_buf()
    }

    fn consume(&mut self, count: usize) {
        if let Ok(bytes) = self.reader.fill_buf() {
            (self.hash)(&bytes[..count]);
        }
        self.reader.consume(count);
    }
}

#[cfg(test)]
mod tests {
    use xxhash_rust::xxh3::{Xxh3Default, xxh3_128};

    use super::*;

    #[test]
    fn the_digest_does_not_depend_on_how_the_content_is_read() {
        let content: Vec<u8> = (0..100_000_u32).flat_map(|n| n.to_string().into_bytes()).collect();
        let (mut of_all, mut of_half) = (Xxh3Default::new(), Xxh3Default::new());
        let mut by_lines = Hashed::new(io::BufReader::new(&content[..]), |bytes| of_all.update(bytes));
        by_lines.read_until(b'9', &mut Vec::new()).unwrap();
        by_lines.read_to_end(&mut Vec::new()).unwrap();
        assert_eq!(of_all.digest128(), xxh3_128(&content));
        let mut half = Hashed::new(&content[..], |bytes| of_half.update(bytes));
        half.read_until(b'9', &mut Vec::new()).unwrap();
        assert_ne!(of_half.digest128(), xxh3_128(&content), "what was not consumed does not count");
    }
}
