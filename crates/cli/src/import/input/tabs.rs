//! Tells apart the two kinds of tab-separated files.
//!
//! `raftmap export` writes keys and values byte for byte. Spreadsheets put cells in quotes if necessary, and save all
//! their columns and titles. Where a file can be both, the user has to decide.

use std::io::BufRead;

use raftmap_node::text::strip_bom;

use crate::import::foreign::csv::{Table, third_column};
use crate::import::foreign::error::ForeignError;
use crate::import::input_format::InputFormat;
use crate::io::text::read_line;

/// How a cell is quoted.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Quotes {
    /// It does not begin with a quote.
    None,
    /// It is in quotes that a spreadsheet would not need.
    Needless,
    /// It is in quotes, which its content would need in a spreadsheet.
    Needed,
    /// It is in quotes, and has doubled quotes or tabs inside, as only tables do.
    Doubled,
    /// It begins with a quote, but is not a cell in quotes. The cell may continue on the next line.
    Open,
}

/// What was found in the rows of a file. Each `Option<u64>` is the number of the first line with that property.
#[derive(Default)]
struct Rows {
    count: u64,
    without_tab: Option<u64>,
    /// Keys with control characters, as in binary files.
    binary_key: Option<u64>,
    /// Text that is not UTF-8.
    other_encoding: Option<u64>,
    empty_values: u64,
    /// The first key, if it has no value.
    title: Option<(u64, Vec<u8>)>,
    columns_min: usize,
    columns_max: usize,
    /// Content in the third or a later column.
    third_column: Option<u64>,
    /// An empty cell in the third or a later column.
    trailing_tab: Option<u64>,
    has_quoted_key: bool,
    has_doubled_quotes: bool,
    has_needless_quotes: bool,
    has_open_quote: bool,
    needed_quotes: Option<u64>,
}

/// Decides how a tab-separated file is meant: byte for byte ([`InputFormat::Tsv`]) or as a table
/// ([`InputFormat::Sheet`]).
pub(super) fn meaning(head: &[u8], mut input: impl BufRead) -> Result<InputFormat, ForeignError> {
    let (mut rows, mut number) = (Rows::default(), 0);
    while let Some(line) = read_line(&mut input)? {
        number += 1;
        let line = if number == 1 { strip_bom(&line) } else { &line };
        if !line.iter().all(u8::is_ascii_whitespace) {
            rows.add(number, line);
        }
    }
    let has_header = rows.count > 1 && Table::find_tabs(head).has_header();
    if has_header { Ok(InputFormat::Sheet) } else { rows.meaning() }
}

impl Rows {
    fn add(&mut self, number: u64, line: &[u8]) {
        self.count += 1;
        let tab = line.iter().position(|byte| *byte == b'\t');
        let key = &line[..tab.unwrap_or(line.len())];
        if key.iter().any(u8::is_ascii_control) {
            self.binary_key.get_or_insert(number);
        }
        let Some(value) = tab.map(|tab| &line[tab + 1..]) else {
            self.without_tab.get_or_insert(number);
            return;
        };
        // Invalid UTF-8 with control characters is a binary value, not text in another encoding.
        let is_text = || line.iter().all(|byte| *byte == b'\t' || !byte.is_ascii_control());
        if std::str::from_utf8(line).is_err() && is_text() {
            self.other_encoding.get_or_insert(number);
        }
        if value.trim_ascii().is_empty() {
            self.empty_values += 1;
            if self.count == 1 {
                self.title = Some((number, key.to_owned()));
            }
        }
        // Consul has keys for folders, such as `config/`.
        if self.count == 2 && self.title.as_ref().is_some_and(|(_, title)| key.starts_with(title)) {
            self.title = None;
        }
        self.add_cells(number, line);
    }

    fn add_cells(&mut self, number: u64, line: &[u8]) {
        let (mut columns, mut rest) = (0, Some(line));
        while let Some(text) = rest {
            let (quotes, length) = quotes_of(text);
            match quotes {
                Quotes::None => {}
                _ if columns == 0 && quotes != Quotes::Open => self.has_quoted_key = true,
                Quotes::Needless => self.has_needless_quotes = true,
                Quotes::Needed => drop(self.needed_quotes.get_or_insert(number)),
                Quotes::Doubled => self.has_doubled_quotes = true,
                Quotes::Open => self.has_open_quote = true,
            }
            columns += 1;
            if columns > 2 && length > 0 {
                self.third_column.get_or_insert(number);
            } else if columns > 2 {
                self.trailing_tab.get_or_insert(number);
            }
            rest = text.get(length + 1..);
        }
        self.columns_max = self.columns_max.max(columns);
        self.columns_min = if self.columns_min == 0 { columns } else { self.columns_min.min(columns) };
    }

    fn meaning(self) -> Result<InputFormat, ForeignError> {
        let ask = |number: u64, reason: &str| Err(ForeignError::Line(number, reason.to_owned()));
        if let Some(number) = self.binary_key {
            return ask(
                number,
                "control characters in the key: is it a binary file? Use --format tsv if not",
            );
        }
        if let Some(number) = self.other_encoding {
            return ask(number, "not UTF-8: save the file as UTF-8, or use --format tsv to import its bytes");
        }
        let is_cell_with_line_break = self.has_open_quote && self.without_tab.is_some();
        let is_sheet = self.has_quoted_key || self.has_doubled_quotes || is_cell_with_line_break;
        // Such quotes suggest values that are JSON strings, which `raftmap export` writes unchanged.
        let is_plain = self.has_needless_quotes || (self.has_open_quote && !is_cell_with_line_break);
        match self.needed_quotes {
            Some(number) if is_sheet == is_plain && !self.has_quoted_key => {
                return ask(
                    number,
                    "do the quotes belong to the value? Use --format tsv if so, or --format sheet if they surround a cell",
                );
            }
            _ => {}
        }
        if let (Some((number, title)), 1) = (&self.title, self.empty_values)
            && self.count > 1
        {
            let title = String::from_utf8_lossy(title);
            return ask(
                *number,
                &format!(
                    "is {title:?} a title? Remove it, or use --format tsv if it is a key without a value"
                ),
            );
        }
        let has_even_columns = self.columns_min == self.columns_max;
        match (self.third_column, self.trailing_tab) {
            (Some(number), _) if is_sheet || has_even_columns => Err(third_column(number)),
            (Some(number), _) => {
                note!("raftmap: line {number} has several tabs: all but the first belong to the value");
                Ok(InputFormat::Tsv)
            }
            (None, Some(number)) if !is_sheet && !has_even_columns => {
                ask(number, "a tab at the end: remove it, or use --format tsv if it belongs to the value")
            }
            (None, Some(_)) => Ok(InputFormat::Sheet),
            (None, None) if is_sheet => Ok(InputFormat::Sheet),
            (None, None) => Ok(InputFormat::Tsv),
        }
    }
}

/// The quotes of the first cell in `text`, and its length. Only in quotes can a cell have tabs.
fn quotes_of(text: &[u8]) -> (Quotes, usize) {
    let plain = text.iter().position(|byte| *byte == b'\t').unwrap_or(text.len());
    if !text.starts_with(b"\"") {
        return (Quotes::None, plain);
    }
    let (mut offset, mut is_doubled) = (1, false);
    loop {
        match (text.get(offset), text.get(offset + 1)) {
            (Some(b'"'), Some(b'"')) => (offset, is_doubled) = (offset + 2, true),
            (Some(b'"'), None | Some(b'\t')) => break,
            (None | Some(b'"'), _) => return (Quotes::Open, plain),
            _ => offset += 1,
        }
    }
    let content = &text[1..offset];
    let needs_quotes = |byte: &u8| matches!(byte, b',' | b';');
    let quotes = match () {
        () if is_doubled || content.contains(&b'\t') => Quotes::Doubled,
        () if content.iter().any(needs_quotes) => Quotes::Needed,
        () => Quotes::Needless,
    };
    (quotes, offset + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spreadsheets_are_distinguished_from_exports() {
        let sheet = Ok(InputFormat::Sheet);
        let tsv = Ok(InputFormat::Tsv);
        for (text, expected) in [
            ("tea\t12\n\nmilk\t\n", &tsv),
            ("key\tvalue\n", &tsv),
            ("greeting\t\"hello\"\nname\t\"Ann, Ben\"\n", &tsv),
            ("greeting\t\"hello \\\"Ann, Ben\\\"\"\n", &tsv),
            ("a\tone\nb\ttwo\tthree\n", &tsv),
            ("config/\t\nconfig/color\tblue\n", &tsv),
            ("photo\t\x01\u{7f}\n", &tsv),
            ("Key\tValue\ntea\t12\n", &sheet),
            ("Prices 2026\t\n\t\nkey\tvalue\ntea\t12\n", &sheet),
            ("\"tea, green\"\t12\n", &sheet),
            ("tea\t\"say \"\"hi\"\"\"\n", &sheet),
            ("tea\t\"two\nlines\"\n", &sheet),
            ("tea\t\"a\tb\"\n", &sheet),
            ("tea\t12\t\nmilk\t15\t\n", &sheet),
        ] {
            let found = meaning(text.as_bytes(), text.as_bytes()).map_err(|error| error.to_string());
            assert_eq!(&found, expected, "{text:?}");
        }
    }

    #[test]
    fn an_ambiguous_file_is_rejected_with_a_line_number() {
        for (text, reason) in [
            (&b"a\t1\ntea\t\"12,5\"\n"[..], "line 2: do the quotes belong to the value?"),
            (b"tea\t12\tEUR\nmilk\t15\tEUR\n", "line 1: a third column"),
            (b"\"a, b\"\t12\nmilk\t15\tEUR\n", "line 2: a third column"),
            (b"tea\t12\nmilk\t15\t\n", "line 2: a tab at the end"),
            (b"Prices 2026\t\ntea\t12\nmilk\t15\n", "line 1: is \"Prices 2026\" a title?"),
            (b"caf\xe9\t12\n", "line 1: not UTF-8"),
            (b"a\t1\n\x00\x01\t\xff\n", "line 2: control characters in the key"),
        ] {
            let error = meaning(text, text).unwrap_err().to_string();
            assert!(
                error.starts_with(reason) && (error.contains("--format tsv") || error.contains("UTF-8")),
                "{error}"
            );
        }
    }
}
