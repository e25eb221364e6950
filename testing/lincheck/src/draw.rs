//! Draws operations on a time line.

use std::fmt::Write as _;

use crate::history::{Expected, Operation, Outcome, Record, Request, Response, Step};

/// The maximum number of characters shown of a key or value. The rest is truncated.
const TEXT_CHARS_MAX: usize = 24;

/// The maximum number of keys, steps or records of an operation that are shown.
const ITEMS_MAX: usize = 6;

/// The number of columns between two consecutive times on the time line.
const COLUMNS: usize = 4;

/// A key or value in quotes, or in hexadecimal if it is not UTF-8.
pub(crate) fn quoted(bytes: &[u8]) -> String {
    let (mut text, quote) = match std::str::from_utf8(bytes) {
        Ok(text) => (text.escape_debug().to_string(), "\""),
        Err(_) => (bytes.iter().fold("0x".to_owned(), |text, byte| format!("{text}{byte:02x}")), ""),
    };
    if let Some((cut, _)) = text.char_indices().nth(TEXT_CHARS_MAX) {
        text.truncate(cut);
        text.push('…');
    }
    format!("{quote}{text}{quote}")
}

/// A value and its revision.
pub(crate) fn record(value: &[u8], revision: u64) -> String {
    format!("{}@{revision}", quoted(value))
}

fn record_or_nothing(found: Option<&Record>) -> String {
    found.map_or_else(|| "nothing".to_owned(), |found| record(&found.value, found.revision))
}

fn list(items: impl Iterator<Item = String>) -> String {
    let mut items: Vec<String> = items.collect();
    if items.len() > ITEMS_MAX {
        let more = items.len() - ITEMS_MAX;
        items.truncate(ITEMS_MAX);
        items.push(format!("… {more} more"));
    }
    items.join(", ")
}

fn request_text(request: &Request) -> String {
    let keys = |keys: &[bytes::Bytes]| list(keys.iter().map(|key| quoted(key)));
    match request {
        Request::Get { keys: read } => format!("get {}", keys(read)),
        Request::Put { entries } => {
            format!(
                "put {}",
                list(entries.iter().map(|(key, value)| format!("{}={}", quoted(key), quoted(value))))
            )
        }
        Request::DropMap { map } => format!("drop the map {map:?}"),
        Request::Delete { keys: deleted } => format!("delete {}", keys(deleted)),
        Request::Txn { conditions, then, otherwise } => {
            let conditions = list(conditions.iter().map(|condition| {
                let key = quoted(&condition.key);
                match &condition.expected {
                    Expected::Exists(true) => format!("{key} exists"),
                    Expected::Exists(false) | Expected::Revision(0) => format!("{key} is absent"),
                    Expected::Revision(revision) => format!("{key} has revision {revision}"),
                    Expected::Value(value) => format!("{key} is {}", quoted(value)),
                }
            }));
            let mut text =
                if conditions.is_empty() { "txn ".to_owned() } else { format!("if {conditions}: ") };
            text.push_str(&steps(then));
            if !otherwise.is_empty() {
                let _ = write!(text, " else {}", steps(otherwise));
            }
            text
        }
        Request::Scan { start, end, limit } => {
            let end = if end.is_empty() { "the end".to_owned() } else { quoted(end) };
            let limit = if *limit == 0 { String::new() } else { format!(", {limit} at most") };
            format!("scan {} to {end}{limit}", quoted(start))
        }
    }
}

fn steps(steps: &[Step]) -> String {
    let text = list(steps.iter().map(|step| match step {
        Step::Put(key, value) => format!("put {}={}", quoted(key), quoted(value)),
        Step::Delete(key) => format!("delete {}", quoted(key)),
        Step::Get(key) => format!("get {}", quoted(key)),
    }));
    if text.is_empty() { "nothing".to_owned() } else { text }
}

/// The response without its revision, which has a column of its own.
fn response_text(outcome: &Outcome) -> String {
    match outcome {
        Outcome::Unknown | Outcome::NotApplied | Outcome::Done(Response::Put { .. }) => String::new(),
        Outcome::Done(Response::Got { records, .. }) => {
            format!(" → {}", list(records.iter().map(|record| record_or_nothing(record.as_ref()))))
        }
        Outcome::Done(Response::Deleted { existed, .. }) => format!(" → {existed} deleted"),
        Outcome::Done(Response::Txn { succeeded, results, .. }) => {
            let saw = list(results.iter().map(|record| record_or_nothing(record.as_ref())));
            let branch = if *succeeded { "held" } else { "failed" };
            if saw.is_empty() { format!(" → {branch}") } else { format!(" → {branch}, saw {saw}") }
        }
        Outcome::Done(Response::Scanned { records, .. }) => {
            let found = records
                .iter()
                .map(|(key, found)| format!("{}={}", quoted(key), record_or_nothing(Some(found))));
            let found = list(found);
            if found.is_empty() { " → nothing".to_owned() } else { format!(" → {found}") }
        }
    }
}

/// A line of the drawing.
pub(crate) struct Row<'a> {
    /// The relevant part of the operation.
    pub(crate) part: &'a Operation,
    /// The operation as it was recorded.
    pub(crate) original: &'a Operation,
    /// The operation's index in the history.
    pub(crate) source: usize,
}

impl Row<'_> {
    fn text(&self) -> String {
        let mut text = match (&self.original.request, &self.part.request, &self.part.outcome) {
            (
                scan @ Request::Scan { .. },
                Request::Get { keys },
                Outcome::Done(Response::Got { records, .. }),
            ) => {
                let found = keys.iter().zip(records);
                let found = found
                    .map(|(key, found)| format!("{}={}", quoted(key), record_or_nothing(found.as_ref())));
                format!("{} → {}", request_text(scan), list(found))
            }
            (drop @ Request::DropMap { .. }, ..) => return request_text(drop),
            _ => request_text(&self.part.request) + &response_text(&self.part.outcome),
        };
        if self.part.request != self.original.request {
            text.push_str(" …");
        }
        text
    }

    fn revision(&self) -> String {
        match &self.part.outcome {
            Outcome::Done(response) => format!("revision {}", response.revision()),
            Outcome::Unknown => "unknown".to_owned(),
            Outcome::NotApplied => "not applied".to_owned(),
        }
    }

    fn end(&self) -> Option<u64> {
        self.part.end.filter(|_| matches!(self.part.outcome, Outcome::Done(_)))
    }
}

/// One line for each operation, sorted by call: number, client, request and response, revision, and a bar from the call to
/// the response.
pub(crate) fn time_line(rows: &[Row<'_>]) -> String {
    let mut rows: Vec<&Row<'_>> = rows.iter().collect();
    rows.sort_by_key(|row| (row.part.call, row.end().unwrap_or(u64::MAX), row.source));
    let mut moments: Vec<u64> =
        rows.iter().flat_map(|row| [Some(row.part.call), row.end()]).flatten().collect();
    moments.sort_unstable();
    moments.dedup();
    let column = |moment: u64| moments.partition_point(|before| *before < moment) * COLUMNS;
    let cells: Vec<[String; 4]> = rows
        .iter()
        .map(|row| {
            [format!("#{}", row.source), format!("client {}", row.part.client), row.text(), row.revision()]
        })
        .collect();
    let mut widths = [0; 4];
    for (place, width) in widths.iter_mut().enumerate() {
        *width = cells.iter().map(|cells| cells[place].chars().count()).max().unwrap_or(0);
    }
    let mut drawing = String::new();
    for (row, cells) in rows.iter().zip(&cells) {
        for (cell, width) in cells.iter().zip(widths) {
            let _ = write!(drawing, "{cell:width$}  ");
        }
        let from = column(row.part.call);
        let bar = match row.end() {
            Some(end) if end == row.part.call => "│".to_owned(),
            Some(end) => format!("├{}┤", "─".repeat(column(end) - from - 1)),
            None => format!("├{} ?", "─".repeat(moments.len() * COLUMNS - from - 2)),
        };
        let _ = writeln!(drawing, "{}{bar}", " ".repeat(from));
    }
    drawing
}
