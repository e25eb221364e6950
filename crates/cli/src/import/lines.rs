//! Parses the lines of a file.

use std::io::{self, BufRead};
use std::path::Path;

use bytes::Bytes;
use data_encoding::{BASE64, DecodeError, HEXLOWER_PERMISSIVE};
use raftmap_node::text::strip_bom;
use raftmap_redis::dump::is_complete;
use raftmap_state::ElementChanges;
use raftmap_state::internal::{is_import_key, needs_elements};
use serde::{Deserialize, Serialize};

use crate::io::text::{self, LINE_BYTES_MAX};

/// The format of the lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Format {
    /// Key, tab, value
    Tsv,
    /// One JSON object per line
    Jsonl,
}

impl Format {
    /// The format that a file name's extension suggests.
    pub(crate) fn of_path(path: &Path) -> Self {
        match path.extension().and_then(|extension| extension.to_str()) {
            Some("jsonl" | "ndjson" | "json") => Self::Jsonl,
            _ => Self::Tsv,
        }
    }
}

/// A parsed line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Line {
    /// The line number, from 1.
    pub(crate) number: u64,
    pub(crate) key: Bytes,
    pub(crate) value: Bytes,
    /// When the key expires, in milliseconds since the Unix epoch; `None` if never.
    pub(crate) expires_at_ms: Option<u64>,
    /// The elements of a large Redis collection, in parts, from the lines after this one.
    pub(crate) elements: Vec<Bytes>,
}

/// Why a line is invalid.
#[derive(Debug, thiserror::Error)]
#[error("line {number}: {reason}")]
pub(crate) struct LineError {
    number: u64,
    reason: Reason,
}

#[derive(Debug, thiserror::Error)]
enum Reason {
    #[error("{0}")]
    Read(#[from] io::Error),
    #[error("longer than {LINE_BYTES_MAX} bytes")]
    TooLong,
    #[error("too many keys to find the repeated ones in memory: split the file, or import with more memory")]
    TooManyKeys,
    #[error("no tab between key and value")]
    NoTab,
    #[error("the key is empty")]
    EmptyKey,
    #[error("not a valid entry: {0}")]
    Json(#[from] serde_json::Error),
    #[error("needs exactly one of {0}, {0}_base64 and {0}_hex")]
    OneOf(&'static str),
    #[error("the {0} is not encoded correctly: {1}")]
    Encoding(&'static str, DecodeError),
    #[error("the elements are damaged: {0}")]
    Elements(#[from] raftmap_state::DecodeError),
    #[error(
        "the Redis collection {0} lacks some or all of its elements. Import the whole output of `raftmap export`; that of \
         `raftmap scan` has no elements. If the key is damaged in the exported map, delete it there and export again"
    )]
    Incomplete(String),
}

impl LineError {
    pub(crate) fn too_many_keys(number: u64) -> Self {
        Self { number, reason: Reason::TooManyKeys }
    }

    /// Whether the content of the file is invalid. Otherwise it could not be read.
    pub(crate) fn is_malformed(&self) -> bool {
        !matches!(self.reason, Reason::Read(_))
    }
}

/// The lines of a file, up to the first invalid one.
pub(crate) struct Lines<R> {
    reader: R,
    format: Format,
    number: u64,
    /// The next line, if it was read to see whether it has elements.
    ahead: Option<Vec<u8>>,
    failed: bool,
}

impl<R: BufRead> Lines<R> {
    pub(crate) fn new(reader: R, format: Format) -> Self {
        Self { reader, format, number: 0, ahead: None, failed: false }
    }

    /// The next line that is not empty, without its line break.
    fn next_text(&mut self) -> Result<Option<Vec<u8>>, Reason> {
        if let Some(text) = self.ahead.take() {
            return Ok(Some(text));
        }
        loop {
            let Some(mut text) = text::read_line(&mut self.reader)? else { return Ok(None) };
            self.number += 1;
            if self.number == 1 {
                text = strip_bom(&text).to_vec();
            }
            if text.len() > LINE_BYTES_MAX {
                return Err(Reason::TooLong);
            }
            if !self.is_empty_row(&text) {
                return Ok(Some(text));
            }
        }
    }

    /// Whether a line is empty. Spreadsheets save empty rows as tabs. With a tab in the line, other white space counts
    /// as a key.
    fn is_empty_row(&self, text: &[u8]) -> bool {
        let has_tab = self.format == Format::Tsv && text.contains(&b'\t');
        text.iter().all(|byte| if has_tab { *byte == b'\t' } else { byte.is_ascii_whitespace() })
    }

    fn next_line(&mut self) -> Result<Option<Line>, Reason> {
        let Some(text) = self.next_text()? else { return Ok(None) };
        let (is_of_scan, (key, value, expires_at_ms)) = match self.format {
            Format::Tsv => (false, split(text)?),
            Format::Jsonl => {
                let line = serde_json::from_slice::<JsonLine>(&text)?;
                (line.revision.is_some(), line.entry()?)
            }
        };
        if key.is_empty() {
            return Err(Reason::EmptyKey);
        }
        let number = self.number;
        let elements = if self.format == Format::Jsonl { self.read_elements()? } else { Vec::new() };
        let rows =
            elements.iter().flat_map(ElementChanges::iter).filter_map(|(name, value)| Some((name, value?)));
        // The header of an empty stream does not tell whether it has groups.
        let is_partial =
            !is_complete(&value, rows) || (is_of_scan && elements.is_empty() && needs_elements(&value));
        // Exports of 0.2.0 can have what an interrupted import has left. It stays hidden, and expires.
        if is_partial && !is_import_key(&key) {
            self.number = number;
            return Err(Reason::Incomplete(String::from_utf8_lossy(&key).escape_debug().to_string()));
        }
        let elements = elements.iter().map(|part| part.bytes().clone()).collect();
        Ok(Some(Line { number, key, value, expires_at_ms, elements }))
    }

    /// Reads the lines with elements that follow an entry.
    fn read_elements(&mut self) -> Result<Vec<ElementChanges>, Reason> {
        let mut elements = Vec::new();
        while let Some(text) = self.next_text()? {
            // This fails at the first field of an entry, so entries are not parsed twice.
            let Ok(ElementsLine { elements_base64 }) = serde_json::from_slice(&text) else {
                self.ahead = Some(text);
                break;
            };
            let bytes = decode("list of elements", None, Some(elements_base64), None)?;
            elements.push(ElementChanges::decode(bytes)?);
        }
        Ok(elements)
    }
}

impl<R: BufRead> Iterator for Lines<R> {
    type Item = Result<Line, LineError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.failed {
            return None;
        }
        let line = self.next_line().transpose()?;
        self.failed = line.is_err();
        // If the first line cannot be read, the count is still 0.
        let number = self.number.max(1);
        Some(line.map_err(|reason| LineError { number, reason }))
    }
}

/// Whether a line is an entry in JSON.
pub(super) fn is_json_entry(text: &[u8]) -> bool {
    serde_json::from_slice::<JsonLine>(text).is_ok_and(|line| line.entry().is_ok())
}

/// The key, the value and the expiry time.
type Entry = (Bytes, Bytes, Option<u64>);

fn split(text: Vec<u8>) -> Result<Entry, Reason> {
    let tab = text.iter().position(|byte| *byte == b'\t').ok_or(Reason::NoTab)?;
    let mut key = Bytes::from(text);
    let value = key.split_off(tab).slice(1..);
    Ok((key, value, None))
}

/// An entry in JSON. The output of `raftmap scan` also has a revision, which is not imported.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct JsonLine {
    key: Option<String>,
    key_base64: Option<String>,
    key_hex: Option<String>,
    value: Option<String>,
    value_base64: Option<String>,
    value_hex: Option<String>,
    revision: Option<u64>,
    expires_at_ms: Option<u64>,
}

/// A line with some elements of the preceding entry.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ElementsLine {
    elements_base64: String,
}

impl JsonLine {
    fn entry(self) -> Result<Entry, Reason> {
        let key = decode("key", self.key, self.key_base64, self.key_hex)?;
        let value = decode("value", self.value, self.value_base64, self.value_hex)?;
        Ok((key, value, self.expires_at_ms))
    }
}

fn decode(
    name: &'static str,
    text: Option<String>,
    base64: Option<String>,
    hex: Option<String>,
) -> Result<Bytes, Reason> {
    let malformed = |error| Reason::Encoding(name, error);
    match (text, base64, hex) {
        (Some(text), None, None) => Ok(text.into()),
        (None, Some(text), None) => Ok(BASE64.decode(text.as_bytes()).map_err(malformed)?.into()),
        (None, None, Some(text)) => {
            Ok(HEXLOWER_PERMISSIVE.decode(text.as_bytes()).map_err(malformed)?.into())
        }
        _ => Err(Reason::OneOf(name)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A line number, key and value.
    type Read = (u64, Vec<u8>, Vec<u8>);

    fn read(text: &[u8], format: Format) -> Result<Vec<Read>, String> {
        Lines::new(text, format)
            .map(|line| line.map(|line| (line.number, line.key.to_vec(), line.value.to_vec())))
            .collect::<Result<_, _>>()
            .map_err(|error| error.to_string())
    }

    fn line(number: u64, key: &[u8], value: &[u8]) -> Read {
        (number, key.to_vec(), value.to_vec())
    }

    #[test]
    fn tab_separated_lines_are_read_byte_for_byte() {
        let text = b"a\t1\n\nb\t\r\nc\xff\tx\\n\ty \nd\tlast";
        let expected = vec![
            line(1, b"a", b"1"),
            line(3, b"b", b""),
            line(4, b"c\xff", b"x\\n\ty "),
            line(5, b"d", b"last"),
        ];
        assert_eq!(read(text, Format::Tsv), Ok(expected));
    }

    #[test]
    fn empty_rows_are_ignored() {
        let expected = Ok(vec![line(1, b"a", b"1"), line(4, b" ", b"x"), line(6, b"b", b"2")]);
        assert_eq!(read(b"a\t1\r\n\t\t\r\n   \n \tx\n\t\nb\t2\n", Format::Tsv), expected);
        let json = b"  \r\n{\"key\":\"a\",\"value\":\"1\"}\n\t\n";
        assert_eq!(read(json, Format::Jsonl), Ok(vec![line(2, b"a", b"1")]));
    }

    #[test]
    fn json_lines_can_have_text_base64_or_hexadecimal() {
        let text = br#"{"key":"a\n","value":"1","revision":7}
{"key_base64":"/w==","value_hex":"00FF"}"#;
        let expected = vec![line(1, b"a\n", b"1"), line(2, b"\xff", b"\x00\xff")];
        assert_eq!(read(text, Format::Jsonl), Ok(expected));
        let text = br#"{"key":"a","value":"1","expires_at_ms":5}"#;
        let line = Lines::new(&text[..], Format::Jsonl).next().unwrap().unwrap();
        assert_eq!(line.expires_at_ms, Some(5));
    }

    #[test]
    fn an_invalid_line_is_reported_with_its_number_and_a_reason() {
        for (text, part) in [("a\t1\nb 2\n", "line 2: no tab"), ("\n\t1\n", "line 2: the key is empty")] {
            let error = read(text.as_bytes(), Format::Tsv).unwrap_err();
            assert!(error.starts_with(part), "{text}: {error}");
        }
        for (text, part) in [
            ("{", "line 1: not a valid entry"),
            (r#"{"key":"a","value":"1","ttl":5}"#, "line 1: not a valid entry: unknown field `ttl`"),
            (r#"{"key":"a","key":"b","value":"1"}"#, "line 1: not a valid entry: duplicate field"),
            (r#"{"key":"a"}"#, "line 1: needs exactly one of value"),
            (r#"{"key":"a","key_hex":"61","value":""}"#, "line 1: needs exactly one of key"),
            (r#"{"key":"a","value_base64":"a"}"#, "line 1: the value is not encoded correctly"),
            (r#"{"key":"a","value":"1","expires_at_ms":"soon"}"#, "line 1: not a valid entry: invalid type"),
        ] {
            let error = read(text.as_bytes(), Format::Jsonl).unwrap_err();
            assert!(error.starts_with(part), "{text}: {error}");
        }
    }

    #[test]
    fn a_byte_order_mark_is_not_part_of_the_first_key() {
        let expected = Ok(vec![line(1, b"tea", b"12"), line(2, "\u{feff}".as_bytes(), b"15")]);
        assert_eq!(read("\u{feff}tea\t12\r\n\u{feff}\t15\r\n".as_bytes(), Format::Tsv), expected);
        let json = "\u{feff}{\"key\":\"tea\",\"value\":\"12\"}";
        assert_eq!(read(json.as_bytes(), Format::Jsonl), Ok(vec![line(1, b"tea", b"12")]));
    }

    #[test]
    fn lines_with_elements_belong_to_the_entry_before_them() {
        let (entry, elements) = (r#"{"key":"a","value":"1"}"#, r#"{"elements_base64":"AW4BAXY="}"#);
        let text = [entry, elements, "", elements, entry].join("\n");
        let lines = Lines::new(text.as_bytes(), Format::Jsonl).map(Result::unwrap);
        assert_eq!(
            lines.map(|line| (line.number, line.elements.len())).collect::<Vec<_>>(),
            [(1, 2), (5, 0)]
        );
        assert!(
            read(elements.as_bytes(), Format::Jsonl).unwrap_err().starts_with("line 1: not a valid entry")
        );
        let damaged = format!("{entry}\n{}", elements.replace("AW4BAXY=", "AW4B"));
        assert!(
            read(damaged.as_bytes(), Format::Jsonl)
                .unwrap_err()
                .starts_with("line 2: the elements are damaged")
        );
    }

    #[test]
    fn reading_stops_at_an_invalid_line() {
        let mut lines = Lines::new(&b"a\nb\t1\n"[..], Format::Tsv);
        assert!(lines.next().unwrap().is_err());
        assert!(lines.next().is_none());
    }

    #[test]
    fn the_file_name_determines_the_format() {
        for (name, format) in [("a.jsonl", Format::Jsonl), ("a.tsv", Format::Tsv), ("words", Format::Tsv)] {
            assert_eq!(Format::of_path(Path::new(name)), format);
        }
    }
}
