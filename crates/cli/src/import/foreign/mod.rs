//! Converts files of spreadsheets and other programs to JSON lines. Each entry keeps its line number, so that errors
//! refer to the original file.

pub(super) mod csv;
pub(super) mod dotenv;
mod entry_limit;
pub(super) mod error;
pub(super) mod json;
mod padding;
pub(super) mod rdb;
pub(super) mod redis;

use std::io::{BufRead, BufReader, Write};

use raftmap_node::text;

use self::csv::Table;
use self::entry_limit::EntryLimit;
use self::error::ForeignError;
use super::input_format::InputFormat;
use super::left_out::LeftOut;
use super::numbered_lines::{NumberedLines, entry};
use crate::io::text::read_line;

/// The most that a `serde_json::Value` takes for an item.
const JSON_ITEM_BYTES: usize = 512;

/// How to convert a file.
pub(super) struct Conversion<'a> {
    pub(super) format: InputFormat,
    /// The beginning of the file.
    pub(super) head: &'a [u8],
    /// Whether the file may consist of keys without values.
    pub(super) allows_empty_values: bool,
    /// Whether values in JSON are stored as they are written, so that texts keep their quotes.
    pub(super) keeps_types: bool,
}

impl Conversion<'_> {
    /// Converts the entries of `input` to JSON lines. Dumps of Redis have their own functions.
    pub(super) fn run(
        &self,
        mut input: impl BufRead,
        output: &mut impl Write,
    ) -> Result<LeftOut, ForeignError> {
        let start = input.fill_buf()?;
        let mark = start.len() - text::strip_bom(start).len();
        input.consume(mark);
        let mut output = NumberedLines::new(output);
        let mut input = BufReader::new(EntryLimit::new(input, self.item_bytes(), &output.has_written));
        if let Err(error) = self.convert(&mut input, &mut output) {
            let too_large = input.get_mut().check().err();
            return Err(too_large.map_or(error, |reason| ForeignError::Line(output.number, reason)));
        }
        // The map's own exports can consist of keys without values.
        let is_own = matches!(self.format, InputFormat::Jsonl | InputFormat::Tsv);
        if output.has_keys && !output.has_values && !is_own && !self.allows_empty_values {
            return Err(ForeignError::NoValues);
        }
        let mut left_out = LeftOut::default();
        output.missing.into_iter().for_each(|sentence| left_out.describe(sentence));
        Ok(left_out)
    }

    fn convert(
        &self,
        input: impl BufRead,
        lines: &mut NumberedLines<impl Write>,
    ) -> Result<(), ForeignError> {
        let is_object = text::strip_bom(self.head).trim_ascii_start().starts_with(b"{");
        match self.format {
            InputFormat::Csv => Table::find(self.head)?.convert(input, lines),
            InputFormat::Sheet => Table::find_tabs(self.head).convert(input, lines),
            InputFormat::Env => dotenv::convert(input, lines),
            InputFormat::Redis => redis::convert_csv(input, lines),
            InputFormat::RedisDump | InputFormat::Rdb => unreachable!("dumps have several databases"),
            InputFormat::Etcd if !is_object => of_etcd_lines(input, lines),
            InputFormat::Etcd => json::of_etcd(input, lines),
            InputFormat::Consul => json::of_consul(input, lines),
            InputFormat::Json => json::of_object(input, self.keeps_types, lines),
            InputFormat::Jsonl if self.keeps_types => json::of_typed_entries(input, lines),
            InputFormat::Jsonl | InputFormat::Tsv => json::of_entries(input, lines),
        }
    }

    /// The most memory that the parser needs for a field or element, besides its text.
    fn item_bytes(&self) -> usize {
        match self.format {
            InputFormat::Env | InputFormat::Json => 0,
            InputFormat::Csv | InputFormat::Sheet => 16,
            InputFormat::Redis => 64,
            _ => JSON_ITEM_BYTES,
        }
    }
}

/// `etcdctl get` prints each key on one line and its value on the next.
fn of_etcd_lines(
    mut input: impl BufRead,
    output: &mut NumberedLines<impl Write>,
) -> Result<(), ForeignError> {
    output.missing.insert(
        "this output of etcd does not show leases, so keys that have one do not expire here: use `etcdctl get -w json`, \
         or --from-etcd",
    );
    let mut number = 1;
    while let Some(key) = read_line(&mut input)? {
        let Some(value) = read_line(&mut input)? else {
            let reason = "a key without a value: values with line breaks need `etcdctl get -w json`";
            return Err(ForeignError::Line(number, reason.to_owned()));
        };
        output.write(number, &entry(&key, &value))?;
        number += 2;
    }
    Ok(())
}

#[cfg(test)]
mod tests;
