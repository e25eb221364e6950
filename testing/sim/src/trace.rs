//! The trace of a run: a hash of all events, and optionally their text.

use std::fmt;
use std::fs::File;
use std::io::{BufWriter, Write};

use xxhash_rust::xxh3::Xxh3;

use crate::time::Time;

/// The same seed gives the same hash, with or without text.
#[derive(Default)]
pub struct Trace {
    hash: Xxh3,
    out: Option<BufWriter<File>>,
}

impl Trace {
    /// Writes the text to a file.
    pub fn to_file(file: File) -> Self {
        Self { out: Some(BufWriter::new(file)), ..Self::default() }
    }

    /// Records an event. `code` and `numbers` go into the hash, `text` into the file.
    pub fn event<T: fmt::Display>(
        &mut self,
        at: Time,
        code: &str,
        numbers: &[u64],
        text: impl FnOnce() -> T,
    ) {
        self.hash_event(at, code, numbers);
        self.text(at, text);
    }

    /// Records a frequent event, which has no text.
    pub fn hash_event(&mut self, at: Time, code: &str, numbers: &[u64]) {
        self.hash.update(&at.0.to_le_bytes());
        self.hash.update(code.as_bytes());
        for number in numbers {
            self.hash.update(&number.to_le_bytes());
        }
    }

    /// Writes text that follows from recorded events, and is not hashed.
    pub fn text<T: fmt::Display>(&mut self, at: Time, text: impl FnOnce() -> T) {
        if let Some(out) = &mut self.out {
            // The result of the run does not depend on the trace file, so a failed write is ignored.
            let _full = writeln!(out, "{at}  {}", text());
        }
    }

    /// The hash of all recorded events.
    pub fn hash(&self) -> u64 {
        self.hash.digest()
    }
}
