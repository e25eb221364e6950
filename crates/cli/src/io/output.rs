//! Standard output. A reader may close it at any time (`raftmap scan | head`), which is not an error.

use std::io::{self, Write};
use std::time::Duration;

pub(crate) use raftmap_node::text::counted;
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use crate::exit::Failure;

/// How often to check whether the reader has closed the output.
const CLOSED_INTERVAL: Duration = Duration::from_millis(200);

pub(crate) fn bytes(bytes: &[u8]) -> Result<(), Failure> {
    let mut out = io::stdout().lock();
    out.write_all(bytes).and_then(|()| out.flush()).map_err(failure)
}

pub(crate) fn line(text: &str) -> Result<(), Failure> {
    let mut out = io::stdout().lock();
    writeln!(out, "{text}").and_then(|()| out.flush()).map_err(failure)
}

/// Waits until the reader of standard output closes it. Never returns if the output is a file.
pub(crate) async fn closed() {
    let no_wait = Timespec { tv_sec: 0, tv_nsec: 0 };
    // `poll` always reports ERR and HUP, so no events are requested.
    let is_closed = || {
        let output = io::stdout();
        let mut polled = [PollFd::new(&output, PollFlags::empty())];
        poll(&mut polled, Some(&no_wait)).is_ok()
            && polled[0].revents().intersects(PollFlags::ERR | PollFlags::HUP)
    };
    while !is_closed() {
        tokio::time::sleep(CLOSED_INTERVAL).await;
    }
}

/// Prints a JSON value on one line.
pub(crate) fn json(value: &serde_json::Value) -> Result<(), Failure> {
    line(&value.to_string())
}

/// Prints a result in the form that the user has chosen.
pub(crate) fn result(as_json: bool, value: serde_json::Value, text: &str) -> Result<(), Failure> {
    if as_json { json(&value) } else { line(text) }
}

/// Like [`result`], after a write. If printing fails, the exit code must not say that nothing was applied.
pub(crate) fn written(as_json: bool, value: serde_json::Value, text: &str) -> Result<(), Failure> {
    result(as_json, value, text).map_err(Failure::after_a_write)
}

/// Formats a time, given in milliseconds since the Unix epoch.
pub(crate) fn utc(ms: u64) -> String {
    let seconds = i64::try_from(ms / 1000).unwrap_or(i64::MAX);
    let Ok(moment) = time::OffsetDateTime::from_unix_timestamp(seconds) else {
        return format!("day {}", ms / 86_400_000);
    };
    let (date, (hour, minute, second)) = (moment.date(), moment.to_hms());
    format!("{date} {hour:02}:{minute:02}:{second:02} UTC")
}

/// Converts an error of standard output.
pub(crate) fn failure(error: io::Error) -> Failure {
    match error.kind() {
        io::ErrorKind::BrokenPipe => Failure::OutputClosed,
        _ => Failure::Failed(format!("cannot write to standard output: {error}")),
    }
}

/// A path as one word of a shell command.
pub(crate) fn quoted(path: &std::path::Path) -> String {
    let text = path.to_string_lossy();
    shlex::try_quote(&text).map_or_else(|_| text.to_string(), String::from)
}

/// Formats rows as a table with aligned columns.
pub(crate) fn aligned<const COLUMNS: usize>(rows: &[[String; COLUMNS]]) -> String {
    let mut widths = [0; COLUMNS];
    for row in rows {
        for (width, cell) in widths.iter_mut().zip(row) {
            *width = cell.chars().count().max(*width);
        }
    }
    let mut text = String::new();
    for row in rows {
        let cells = row.iter().zip(widths).map(|(cell, width)| format!("{cell:width$}"));
        text.push_str(cells.collect::<Vec<_>>().join("  ").trim_end());
        text.push('\n');
    }
    text
}

/// In whole MiB, rounded up.
pub(crate) fn mib(bytes: u64) -> u64 {
    bytes.div_ceil(1 << 20)
}

/// How much of a snapshot a server has received, by its own status.
pub(crate) fn copy_progress(own: &raftmap_proto::v1::MemberStatus) -> Option<String> {
    let of = if own.copy_bytes > 0 { format!(" of about {}", mib(own.copy_bytes)) } else { String::new() };
    (own.copies_from > 0)
        .then(|| format!("has copied {}{of} MiB from server {}", mib(own.copied_bytes), own.copies_from))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_aligned() {
        let rows = [["A", "B"], ["long", "ö"], ["x", ""]].map(|row| row.map(str::to_owned));
        assert_eq!(aligned(&rows), "A     B\nlong  ö\nx\n");
    }
}
