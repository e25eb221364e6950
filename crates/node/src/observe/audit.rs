//! The audit log records refused requests and changes to the cluster, as lines of JSON in a separate file.
//!
//! | field | meaning |
//! |---|---|
//! | `time` | the time, in UTC (RFC 3339) |
//! | `event` | `refused`: a request failed authentication or lacked permission; `admin`: a change to the cluster or a backup was requested; `lost`: lines around this one are missing |
//! | `caller` | the certificate's role or the token's user, and the address |
//! | `call`, `request_id` | the call, and the caller's ID for the request |
//! | `about` | `admin` only: the server concerned, or what a Redis client has changed |
//! | `code`, `reason` | the failure, if any |
//! | `done` | `admin` only: whether it succeeded; for a backup or a Redis command, `true` when it starts, and `false` if it ends early |
//! | `count` | `lost` only: the number of missing lines |
//!
//! Requests never wait for the audit log. A separate thread writes the lines. If too many are queued, or if the disk
//! fails, lines are counted as lost. Refusals are dropped first, so that nobody can hide administrative actions behind
//! them. Lines that are queued when the process is killed are lost without being counted. If the file was moved away, a
//! new one is created, so log rotation needs no signal.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;

use metrics::Counter;
use serde_json::json;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use tracing::error;

/// Maximum number of queued lines.
const LINES_MAX: usize = 1024;

/// Refusals are dropped once this many lines are queued.
const REFUSALS_MAX: usize = 768;

/// Writes to the audit log, if it is enabled.
#[derive(Clone, Debug, Default)]
pub struct Audit(Option<Arc<Lines>>);

#[derive(Debug)]
struct Lines {
    sender: SyncSender<String>,
    /// The number of queued lines.
    waiting: Arc<AtomicUsize>,
    lost: Arc<Lost>,
}

/// Counts lost lines that are not reported yet.
#[derive(Debug)]
struct Lost {
    count: AtomicU64,
    counter: Counter,
}

/// The contents of a line.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Record<'a> {
    /// The caller.
    pub(crate) caller: &'a str,
    /// The call.
    pub(crate) call: &'a str,
    /// The request ID; may be empty.
    pub(crate) request_id: &'a str,
    /// The server concerned; may be empty.
    pub(crate) about: &'a str,
    /// The code and reason of a failure; `None` if the request succeeded.
    pub(crate) failure: Option<(&'a str, &'a str)>,
}

impl Audit {
    /// Disables the audit log.
    pub fn none() -> Self {
        Self(None)
    }

    /// Appends to the file at `path`.
    ///
    /// # Errors
    /// Fails if the file cannot be opened, or if the writing thread cannot be started.
    pub fn to_file(path: &Path) -> io::Result<Self> {
        let file = open(path)?;
        let (sender, lines) = sync_channel(LINES_MAX);
        let counter = metrics::counter!("raftmap_audit_lost_total");
        let lost = Arc::new(Lost { count: AtomicU64::new(0), counter });
        let waiting = Arc::new(AtomicUsize::new(0));
        let writer = Writer {
            path: path.to_owned(),
            file,
            waiting: Arc::clone(&waiting),
            lost: Arc::clone(&lost),
            failing: false,
        };
        thread::Builder::new().name("audit".to_owned()).spawn(move || writer.run(&lines))?;
        Ok(Self(Some(Arc::new(Lines { sender, waiting, lost }))))
    }

    /// Records a refused request.
    pub(crate) fn refused(&self, record: Record<'_>) {
        self.record("refused", record, None);
    }

    /// Records a change to the cluster or a backup.
    pub(crate) fn admin(&self, record: Record<'_>) {
        self.record("admin", record, Some(record.failure.is_none()));
    }

    fn record(&self, event: &str, record: Record<'_>, done: Option<bool>) {
        let Some(lines) = &self.0 else { return };
        let Record { caller, call, request_id, about, failure } = record;
        let mut line = json!({ "time": now(), "event": event, "caller": caller, "call": call, "request_id": request_id });
        if let Some(done) = done {
            line["done"] = json!(done);
        }
        if !about.is_empty() {
            line["about"] = json!(about);
        }
        if let Some((code, reason)) = failure {
            line["code"] = json!(code);
            line["reason"] = json!(reason);
        }
        let limit = if done.is_some() { LINES_MAX } else { REFUSALS_MAX };
        if !lines.send(format!("{line}\n"), limit) {
            lines.lost.add();
        }
    }
}

impl Lines {
    /// Queues a line, unless `limit` lines are waiting. Returns whether it was queued.
    fn send(&self, line: String, limit: usize) -> bool {
        let counted = |waiting| (waiting < limit).then_some(waiting + 1);
        let room = self.waiting.try_update(Ordering::Relaxed, Ordering::Relaxed, counted).is_ok();
        room && self.sender.try_send(line).is_ok()
    }
}

impl Lost {
    fn add(&self) {
        self.count.fetch_add(1, Ordering::Relaxed);
        self.counter.increment(1);
    }
}

struct Writer {
    path: PathBuf,
    file: File,
    waiting: Arc<AtomicUsize>,
    lost: Arc<Lost>,
    /// Whether the last line was not written completely.
    failing: bool,
}

impl Writer {
    /// Writes lines until all senders are dropped.
    fn run(mut self, lines: &Receiver<String>) {
        while let Ok(line) = lines.recv() {
            self.waiting.fetch_sub(1, Ordering::Relaxed);
            let written = self.write(&line);
            if written.is_err() {
                self.lost.add();
            }
            // Logged once, and again only after a successful write: otherwise, a full disk would cause a log line for
            // each attempt.
            if let Err(reason) = &written
                && !self.failing
            {
                error!(file = %self.path.display(), %reason, "the audit log cannot be written");
            }
            self.failing = written.is_err();
        }
    }

    fn write(&mut self, line: &str) -> io::Result<()> {
        if self.was_moved() {
            self.file = open(&self.path)?;
            self.failing = false;
        }
        if self.failing {
            // Ends a partially written line.
            self.file.write_all(b"\n")?;
        }
        let lost = self.lost.count.load(Ordering::Relaxed);
        if lost > 0 {
            let note = json!({ "time": now(), "event": "lost", "count": lost });
            self.file.write_all(format!("{note}\n").as_bytes())?;
            self.lost.count.fetch_sub(lost, Ordering::Relaxed);
        }
        self.file.write_all(line.as_bytes())
    }

    fn was_moved(&self) -> bool {
        let (Ok(open), Ok(at_path)) = (self.file.metadata(), fs::metadata(&self.path)) else { return true };
        (open.dev(), open.ino()) != (at_path.dev(), at_path.ino())
    }
}

fn open(path: &Path) -> io::Result<File> {
    OpenOptions::new().create(true).append(true).mode(0o600).open(path)
}

pub(super) fn now() -> String {
    // This cannot fail before the year 10,000.
    OffsetDateTime::now_utc().format(&Rfc3339).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use serde_json::Value;

    use super::*;

    fn lines(path: &Path, count: usize) -> Vec<Value> {
        let deadline = Instant::now() + Duration::from_secs(60);
        loop {
            let text = fs::read_to_string(path).unwrap_or_default();
            if text.ends_with('\n') && text.lines().count() >= count {
                return text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
            }
            assert!(Instant::now() < deadline, "{text}");
            thread::yield_now();
        }
    }

    const RECORD: Record<'_> = Record {
        caller: "user/ann at 1.2.3.4:5",
        call: "Backup",
        request_id: "r\n1",
        about: "",
        failure: None,
    };

    #[test]
    fn each_line_has_the_caller_the_call_and_the_result() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("audit");
        let audit = Audit::to_file(&path).unwrap();
        audit.admin(RECORD);
        audit.refused(Record { failure: Some(("DENIED", "no")), ..RECORD });
        let written = lines(&path, 2);
        assert_eq!((&written[0]["event"], &written[0]["done"]), (&json!("admin"), &json!(true)));
        assert_eq!(written[0]["caller"], "user/ann at 1.2.3.4:5");
        assert_eq!(written[0]["request_id"], "r\n1");
        assert_eq!((&written[1]["event"], &written[1]["code"]), (&json!("refused"), &json!("DENIED")));
        assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, 0o600);
    }

    #[test]
    fn a_moved_file_is_created_again_and_an_existing_one_is_appended_to() {
        let folder = tempfile::tempdir().unwrap();
        let (path, moved) = (folder.path().join("audit"), folder.path().join("audit.1"));
        fs::write(&path, "{\"event\":\"before\"}\n").unwrap();
        let audit = Audit::to_file(&path).unwrap();
        audit.admin(RECORD);
        assert_eq!(lines(&path, 2)[0]["event"], "before");
        fs::rename(&path, &moved).unwrap();
        audit.admin(RECORD);
        assert_eq!(lines(&path, 1).len(), 1);
        assert_eq!(lines(&moved, 2).len(), 2);
    }

    #[test]
    fn lost_lines_are_counted_at_their_position() {
        let folder = tempfile::tempdir().unwrap();
        let (path, aside) = (folder.path().join("audit"), folder.path().join("aside"));
        let audit = Audit::to_file(&path).unwrap();
        // A directory takes the place of the file.
        fs::rename(&path, &aside).unwrap();
        fs::create_dir(&path).unwrap();
        audit.admin(RECORD);
        let lost = &audit.0.as_ref().unwrap().lost;
        let deadline = Instant::now() + Duration::from_secs(60);
        while lost.count.load(Ordering::Relaxed) == 0 {
            assert!(Instant::now() < deadline);
            thread::yield_now();
        }
        fs::remove_dir(&path).unwrap();
        audit.admin(RECORD);
        let written = lines(&path, 2);
        assert_eq!((&written[0]["event"], &written[0]["count"]), (&json!("lost"), &json!(1)));
    }
}
