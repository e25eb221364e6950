//! Writes log lines to standard error, and drops them while nobody reads them. Otherwise, a full pipe would block the
//! server.

use std::fs::File;
use std::io::{self, Write};
use std::mem;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::{Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use raftmap_state::locked;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use serde_json::json;

use super::audit::now;

/// Time limit for writing a line. After a line was dropped, further ones do not wait.
const WRITE_TIMEOUT: Duration = Duration::from_millis(100);
/// Time limit for writing the last line of a server.
const LAST_LINE_TIMEOUT: Duration = Duration::from_secs(1);
/// Size of a write that never blocks on a writable pipe (`PIPE_BUF`).
const CHUNK_BYTES: usize = 4096;

static STDERR: Mutex<Stderr> = Mutex::new(Stderr { dropped: 0 });

static COPIES: OnceLock<Vec<File>> = OnceLock::new();

/// From now on, these files get all lines, too. Only the first call counts.
pub fn copy_lines_to(files: Vec<File>) {
    COPIES.get_or_init(|| files);
}

struct Stderr {
    /// Number of lines dropped since the last written one.
    dropped: u64,
}

/// The target of the logs. Each write is a line.
pub(super) struct Lines(pub(super) LogFormat);

impl Write for Lines {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let mut stderr = stderr();
        let is_written = match stderr.dropped {
            0 => write_all(line, WRITE_TIMEOUT),
            dropped => write_all(&[note(self.0, dropped).as_bytes(), line].concat(), Duration::ZERO),
        };
        stderr.dropped = if is_written { 0 } else { stderr.dropped + 1 };
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn note(format: LogFormat, dropped: u64) -> String {
    let (time, message) = (now(), "log lines were dropped because nobody read them");
    match format {
        LogFormat::Text => format!("{time}  WARN raftmap_node::observe: {message} lines={dropped}\n"),
        LogFormat::Json => {
            let (level, target) = ("WARN", "raftmap_node::observe");
            let line = json!({ "timestamp": time, "level": level, "message": message, "lines": dropped, "target": target });
            format!("{line}\n")
        }
    }
}

/// Writes the last line of this process. Log lines of other threads wait until the process has exited.
pub fn write_last_line(text: &str) {
    let stderr = stderr();
    write_all(format!("{text}\n").as_bytes(), LAST_LINE_TIMEOUT);
    mem::forget(stderr);
}

fn stderr() -> MutexGuard<'static, Stderr> {
    locked(&STDERR)
}

/// Writes `bytes`. Returns `false` if not all of them were written in time.
fn write_all(bytes: &[u8], timeout: Duration) -> bool {
    let copies = COPIES.get().into_iter().flatten().map(File::as_fd);
    let outputs = [rustix::stdio::stderr()].into_iter().chain(copies);
    outputs.filter(|output| !write_to(*output, bytes, timeout)).count() == 0
}

fn write_to(output: BorrowedFd<'_>, mut bytes: &[u8], timeout: Duration) -> bool {
    let timeout = Timespec::try_from(timeout).ok();
    while !bytes.is_empty() {
        if !poll(&mut [PollFd::new(&output, PollFlags::OUT)], timeout.as_ref()).is_ok_and(|ready| ready > 0) {
            return false;
        }
        match rustix::io::retry_on_intr(|| rustix::io::write(output, &bytes[..bytes.len().min(CHUNK_BYTES)]))
        {
            Ok(written @ 1..) => bytes = &bytes[written..],
            // There is no place to report it.
            Ok(0) | Err(_) => break,
        }
    }
    true
}

/// The format of log lines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LogFormat {
    /// Text for people.
    #[default]
    Text,
    /// One JSON object in each line, for programs.
    Json,
}
