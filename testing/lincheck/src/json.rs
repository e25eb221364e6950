//! Histories as JSON lines; the crate's documentation shows the format.

use std::io::{self, BufRead, Write};

use crate::history::{Malformed, Operation, validate_one};

/// Why a history could not be read.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The file could not be read, or is not text.
    #[error("the history cannot be read: {0}")]
    Io(#[from] io::Error),
    /// A line does not have the format of an operation.
    #[error("line {line}, column {}: {}", source.column(), cause(source))]
    Line {
        /// The line number, from 1.
        line: usize,
        /// The error of the JSON parser.
        source: serde_json::Error,
    },
    /// An operation is invalid.
    #[error("line {line}: {source}")]
    Malformed {
        /// The line number, from 1.
        line: usize,
        /// The reason.
        source: Malformed,
    },
}

/// The message of `serde_json` without its line number, which is always 1, since each line is parsed alone.
fn cause(error: &serde_json::Error) -> String {
    let text = error.to_string();
    text.rsplit_once(" at line ").map_or(text.as_str(), |(cause, _)| cause).to_owned()
}

fn invalid(reason: String) -> ReadError {
    io::Error::new(io::ErrorKind::InvalidData, reason).into()
}

/// Reads a history with one operation per line, in any order. Skips empty lines and a byte order mark.
///
/// # Errors
/// Returns an error for the first line that is not a valid operation, for text that is not UTF-8, and if the reader fails.
pub fn read_history(mut reader: impl BufRead) -> Result<Vec<Operation>, ReadError> {
    let mut history = Vec::new();
    let mut bytes = Vec::new();
    for line in 1.. {
        bytes.clear();
        if reader.read_until(b'\n', &mut bytes)? == 0 {
            break;
        }
        if line == 1 && (bytes.starts_with(b"\xff\xfe") || bytes.starts_with(b"\xfe\xff")) {
            return Err(invalid("it is in UTF-16; convert it: iconv -f UTF-16 -t UTF-8 FILE".to_owned()));
        }
        let text = std::str::from_utf8(&bytes).map_err(|_| invalid(format!("line {line} is not UTF-8")))?;
        let text = if line == 1 { text.strip_prefix('\u{feff}').unwrap_or(text) } else { text };
        if text.trim().is_empty() {
            continue;
        }
        let operation: Operation =
            serde_json::from_str(text).map_err(|source| ReadError::Line { line, source })?;
        validate_one(history.len(), &operation).map_err(|source| ReadError::Malformed { line, source })?;
        history.push(operation);
    }
    Ok(history)
}

/// Writes a history with one operation per line.
///
/// # Errors
/// Returns an error if the writer fails.
pub fn write_history(mut writer: impl Write, history: &[Operation]) -> io::Result<()> {
    for operation in history {
        serde_json::to_writer(&mut writer, operation)?;
        writer.write_all(b"\n")?;
    }
    writer.flush()
}
