//! Tables of spreadsheets: comma-separated values, and tab-separated text with quoted cells.

use std::io::{BufRead, Read, Write};

use csv::{ErrorKind, Position, ReaderBuilder, StringRecord};
use raftmap_node::text;
use serde_json::{Map, Value};

use super::error::{ForeignError, NOT_UTF8};
use super::padding::Padding;
use crate::import::numbered_lines::NumberedLines;
use crate::io::marks;
use crate::io::text::read_line;

/// The columns that a table can have. They are the fields of JSON lines.
pub(crate) const COLUMNS: [&str; 7] =
    ["key", "key_base64", "key_hex", "value", "value_base64", "value_hex", "expires_at_ms"];

const SEPARATORS: [u8; 3] = *b"\t;,";

/// The column names are looked for in this many rows, below a title.
const TITLE_ROWS_MAX: usize = 10;

const END_OF_FILE: &[u8] = b"end of the file that raftmap imports";

/// How a table is laid out.
pub(crate) struct Table {
    /// The lines above the first row: a title, empty rows, and the separator that Excel declares.
    skipped: usize,
    has_title: bool,
    has_header: bool,
    separator: u8,
    padding: Padding,
    columns: Vec<String>,
    /// Whether lines end in CRLF.
    has_crlf: bool,
}

impl Table {
    /// Finds the row that names the columns.
    pub(crate) fn find(head: &[u8]) -> Result<Self, ForeignError> {
        let mut error = None;
        let mut has_title = false;
        for (skipped, line) in rows(head).take(TITLE_ROWS_MAX) {
            if separator_of(line).is_some() {
                continue;
            }
            match header(skipped as u64 + 1, line.trim_ascii_end()) {
                Ok((separator, columns)) => {
                    let has_crlf = line.ends_with(b"\r");
                    let padding = Padding::of(line.trim_ascii_end(), separator);
                    return Ok(Self {
                        skipped,
                        has_title,
                        has_header: true,
                        separator,
                        padding,
                        columns,
                        has_crlf,
                    });
                }
                Err(other) if !is_title(line) => return Err(other),
                Err(other) => error = error.or(Some(other)),
            }
            has_title = true;
        }
        Err(error.unwrap_or_else(|| ForeignError::Header(1, "it is empty".to_owned())))
    }

    /// Finds the first row of a tab-separated table. Without a header row, the columns are `key` and `value`.
    pub(crate) fn find_tabs(head: &[u8]) -> Self {
        let (skipped, first) = rows(head).next().unwrap_or_default();
        Self::find(head).ok().filter(|table| table.separator == b'\t').unwrap_or_else(|| Self {
            skipped,
            has_title: false,
            has_header: false,
            separator: b'\t',
            padding: Padding::default(),
            columns: ["key", "value"].map(str::to_owned).into(),
            has_crlf: first.ends_with(b"\r"),
        })
    }

    /// Whether a row names the columns.
    pub(crate) fn has_header(&self) -> bool {
        self.has_header
    }

    /// Converts the rows of `input`, which is at the beginning of the file.
    pub(super) fn convert(
        &self,
        mut input: impl BufRead,
        output: &mut NumberedLines<impl Write>,
    ) -> Result<(), ForeignError> {
        for _ in 0..self.skipped {
            read_line(&mut input)?;
        }
        if self.has_title {
            note!("raftmap: the column names are in line {}: skipping the title above", self.skipped + 1);
        }
        let input = self.padding.remove(input, self.separator);
        // The end marker detects an unclosed quote: it is read as a row of its own only if all quotes are closed.
        let input = input.chain(&b"\n"[..]).chain(END_OF_FILE).chain(&b"\n"[..]);
        let mut rows = ReaderBuilder::new()
            .delimiter(self.separator)
            .has_headers(self.has_header)
            .flexible(true)
            .from_reader(input);
        let (mut last, mut is_first) = (1, !self.has_header);
        let mut row = StringRecord::new();
        loop {
            // If a line ends with CRLF, the CSV reader counts the line feed as part of the next row.
            let line_offset = self.skipped as u64 + u64::from(self.has_crlf && !is_first);
            is_first = false;
            if !rows.read_record(&mut row).map_err(|error| invalid_text(error, line_offset))? {
                break;
            }
            if row.len() == 1 && row[0].as_bytes() == END_OF_FILE {
                return Ok(());
            }
            // Spreadsheets also save empty rows after the last one.
            if row.iter().all(str::is_empty) || (row.len() == 1 && row[0].trim().is_empty()) {
                continue;
            }
            last = row.position().map_or(1, Position::line) + line_offset;
            output.write(last, &self.entry(last, &row)?)?;
        }
        Err(ForeignError::Line(last, "a quote is not closed".to_owned()))
    }

    fn entry(&self, number: u64, row: &StringRecord) -> Result<Value, ForeignError> {
        let invalid = |reason: &str| Err(ForeignError::Line(number, reason.to_owned()));
        if row.iter().skip(self.columns.len()).any(|field| !field.is_empty()) {
            return match self.has_header {
                true => invalid("more fields than the first row has"),
                false => Err(third_column(number)),
            };
        }
        let mut object = Map::new();
        let cells = || self.columns.iter().zip(row);
        let marked = cells().find(|(name, _)| *name == marks::COLUMN).map_or("", |(_, marked)| marked);
        if !marked.split_whitespace().all(|word| matches!(&*word.to_lowercase(), "key" | "value")) {
            return invalid("the column marked must have key, value, both or nothing");
        }
        for (name, field) in cells().filter(|(name, _)| *name != marks::COLUMN) {
            if name.is_empty() {
                if !field.trim().is_empty() {
                    return invalid("a field in a column without a name");
                }
                continue;
            }
            let value = match (name.as_str(), field.trim().parse::<u64>()) {
                ("expires_at_ms", _) if field.trim().is_empty() => continue,
                ("expires_at_ms", Ok(at)) => at.into(),
                ("expires_at_ms", Err(_)) => {
                    return invalid("expires_at_ms must be a time in milliseconds since 1970");
                }
                _ => marks::unmarked(name, field, marked).into(),
            };
            object.insert(name.clone(), value);
        }
        Ok(Value::Object(object))
    }
}

/// The error for a row that has more than a key and a value.
pub(crate) fn third_column(number: u64) -> ForeignError {
    let reason = "a third column: remove it, or use --format tsv if the tab before it belongs to the value";
    ForeignError::Line(number, reason.to_owned())
}

/// The lines that are not empty, and how many are above each.
fn rows(head: &[u8]) -> impl Iterator<Item = (usize, &[u8])> {
    let lines = text::strip_bom(head).split(|byte| *byte == b'\n').enumerate();
    lines
        .filter(|(_, line)| line.iter().any(|byte| !byte.is_ascii_whitespace() && !SEPARATORS.contains(byte)))
}

/// The separator declared for Excel in a line before the first row: `sep=;`.
fn separator_of(line: &[u8]) -> Option<u8> {
    match line.strip_suffix(b"\r").unwrap_or(line) {
        [b's' | b'S', b'e' | b'E', b'p' | b'P', b'=', separator, rest @ ..]
            if rest.iter().all(|byte| byte == separator) =>
        {
            Some(*separator)
        }
        _ => None,
    }
}

fn cells(line: &[u8], separator: u8) -> Result<StringRecord, csv::Error> {
    let mut row = StringRecord::new();
    let line = Padding::ALL.remove(line, separator);
    ReaderBuilder::new().has_headers(false).delimiter(separator).from_reader(line).read_record(&mut row)?;
    Ok(row)
}

/// Whether only one cell of a row has content.
fn is_title(line: &[u8]) -> bool {
    let filled = |separator: &u8| {
        cells(line, *separator)
            .is_ok_and(|row| row.iter().filter(|cell| !cell.trim().is_empty()).count() <= 1)
    };
    let mut used = SEPARATORS.iter().filter(|separator| line.contains(separator)).peekable();
    used.peek().is_none() || used.any(filled)
}

/// The separator and the column names of the first row. Spreadsheets also save unnamed columns, whose fields must be
/// empty.
fn header(number: u64, line: &[u8]) -> Result<(u8, Vec<String>), ForeignError> {
    let separator = *SEPARATORS.iter().find(|separator| line.contains(separator)).unwrap_or(&b',');
    let columns: Vec<String> =
        cells(line, separator)?.iter().map(|name| name.trim().to_lowercase()).collect();
    let is_known = |name: &str| name.is_empty() || name == marks::COLUMN || COLUMNS.contains(&name);
    if let Some(other) = columns.iter().find(|name| !is_known(name)) {
        return Err(ForeignError::Header(number, format!("it has {other:?}")));
    }
    let is_repeated = |(index, name): &(usize, &String)| !name.is_empty() && columns[..*index].contains(name);
    if let Some((_, name)) = columns.iter().enumerate().find(is_repeated) {
        return Err(ForeignError::Header(number, format!("it has {name:?} twice")));
    }
    let has = |what: &str| columns.iter().any(|name| name.starts_with(what));
    if has("key") && has("value") {
        return Ok((separator, columns));
    }
    Err(ForeignError::Header(number, "one of them is missing".to_owned()))
}

/// Explains an unreadable row. Usually, an older spreadsheet saved it in another encoding.
fn invalid_text(error: csv::Error, line_offset: u64) -> ForeignError {
    match error.kind() {
        ErrorKind::Utf8 { pos: Some(position), .. } => {
            ForeignError::Line(position.line() + line_offset, NOT_UTF8.to_owned())
        }
        _ => error.into(),
    }
}
