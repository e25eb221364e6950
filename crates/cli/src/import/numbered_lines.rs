//! Writes converted entries as JSON lines.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Write};
use std::rc::Rc;

use data_encoding::BASE64;
use serde_json::Value;

/// Writes each entry at its given line number, after empty lines if necessary.
pub(super) struct NumberedLines<W> {
    pub(super) output: W,
    /// That of the next line.
    pub(super) number: u64,
    /// Set by each entry, for a reader that limits their size.
    pub(super) has_written: Rc<Cell<bool>>,
    pub(super) has_keys: bool,
    pub(super) has_values: bool,
    /// A sentence about each thing that the source has, and the entries lack.
    pub(super) missing: BTreeSet<&'static str>,
}

impl<W: Write> NumberedLines<W> {
    pub(super) fn new(output: W) -> Self {
        Self {
            output,
            number: 1,
            has_written: Rc::default(),
            has_keys: false,
            has_values: false,
            missing: BTreeSet::new(),
        }
    }

    /// Writes an entry at line `number`, or at the next line if that is higher.
    pub(super) fn write(&mut self, number: u64, entry: &Value) -> io::Result<()> {
        while self.number < number {
            self.output.write_all(b"\n")?;
            self.number += 1;
        }
        writeln!(self.output, "{entry}")?;
        self.number += 1;
        self.has_written.set(true);
        self.has_keys = true;
        let value = ["value", "value_base64", "value_hex"].iter().find_map(|name| entry.get(name));
        self.has_values |= value.is_some_and(|value| value.as_str().is_none_or(|value| !value.is_empty()));
        Ok(())
    }
}

pub(super) fn entry(key: &[u8], value: &[u8]) -> Value {
    Value::from_iter([("key_base64", BASE64.encode(key)), ("value_base64", BASE64.encode(value))])
}

/// Unlike `json!`, this does not copy the value, which can be large.
pub(super) fn text_entry(key: &str, value: String) -> Value {
    Value::from_iter([("key", key.to_owned()), ("value", value)])
}

/// Creates an unnamed temporary file, which is deleted when the process exits.
pub(super) fn temporary() -> io::Result<File> {
    let explained = |error: io::Error| io::Error::new(error.kind(), format!("no temporary file: {error}"));
    tempfile::tempfile().map_err(explained)
}
