//! Structured logs on standard error.
//!
//! Requests are logged with the target `raftmap::front`, their `request_id`, the caller, and the code of a failure.
//! Failed requests are logged at `info`, except for overload and timeouts; all requests at `debug`.
//!
//! Events that others can cause repeatedly, such as port checks, are logged through `Repeats`.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use tracing::Subscriber;
use tracing_subscriber::filter::{ParseError, Targets};
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::{SubscriberInitExt, TryInitError};
use tracing_subscriber::{Layer, fmt};

use super::stderr::Lines;

pub use super::stderr::LogFormat;

/// How long repeats of a logged event are suppressed.
const SUPPRESSED_FOR: Duration = Duration::from_secs(600);

/// Maximum number of events that are remembered with their address, over all addresses.
const REMEMBERED_MAX: usize = 64;

/// Keeps repeated events from filling the log: an event is logged the first time, and then every ten minutes with the
/// number of repeats.
#[derive(Debug, Default)]
pub(crate) struct Repeats(Mutex<BTreeMap<Event, Repeat>>);

/// The number of suppressed repeats.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Unlogged(u64);

impl Unlogged {
    /// The field for the log line; `None` if there were no repeats.
    pub(crate) fn field(self) -> Option<u64> {
        (self.0 > 0).then_some(self.0)
    }
}

/// The address that caused an event, if any, and the event without digits, since many reasons contain times.
type Event = (Option<IpAddr>, String);

#[derive(Debug)]
struct Repeat {
    logged: Instant,
    suppressed: u64,
}

impl Repeats {
    /// Returns whether to log an event at `now`, and the number of repeats since it was last logged.
    pub(crate) fn log(&self, source: Option<IpAddr>, what: &str, now: Instant) -> Option<Unlogged> {
        let mut events = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        // Kept for a while longer, to report the number of repeats.
        events.retain(|_, repeat| now.duration_since(repeat.logged) < 2 * SUPPRESSED_FOR);
        let mut event = (source, without_numbers(what));
        if source.is_some() && events.len() >= REMEMBERED_MAX && !events.contains_key(&event) {
            // Events of further addresses are counted together.
            event.0 = None;
        }
        if let Some(repeat) = events.get_mut(&event) {
            if now.duration_since(repeat.logged) < SUPPRESSED_FOR {
                repeat.suppressed += 1;
                return None;
            }
            let suppressed = repeat.suppressed;
            *repeat = Repeat { logged: now, suppressed: 0 };
            return Some(Unlogged(suppressed));
        }
        events.insert(event, Repeat { logged: now, suppressed: 0 });
        Some(Unlogged(0))
    }

    /// Forgets the events of an address after a success, so that the next one is logged.
    pub(crate) fn forget(&self, source: IpAddr) {
        let mut events = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        events.retain(|(owner, _), _| *owner != Some(source));
    }
}

/// Removes digits, so that repeats of an event have the same text.
pub(crate) fn without_numbers(text: &str) -> String {
    text.chars().filter(|letter| !letter.is_ascii_digit()).collect()
}

/// Why logs cannot be set up.
#[derive(Debug, thiserror::Error)]
pub enum LogsError {
    /// The filter is malformed.
    #[error(
        "log filter {filter:?}: {error}; write a level, or TARGET=LEVEL, separated by commas: info,raftmap=debug"
    )]
    Filter {
        /// The filter.
        filter: String,
        /// The cause.
        error: ParseError,
    },
    /// Logs were set up before.
    #[error("logs are set up already: {0}")]
    Twice(#[from] TryInitError),
}

/// Sends the logs of this process to standard error, without blocking if nobody reads them. `filter` is a level, or a
/// list of levels by target, such as `info,raftmap::front=debug`.
///
/// # Errors
/// Fails if the filter is malformed, or if logs were set up before.
pub fn init(format: LogFormat, filter: &str) -> Result<(), LogsError> {
    match format {
        LogFormat::Text => text(filter, || Lines(LogFormat::Text))?.try_init()?,
        LogFormat::Json => json(filter, || Lines(LogFormat::Json))?.try_init()?,
    }
    Ok(())
}

/// Checks a filter for [`init`].
///
/// # Errors
/// Fails if the filter is malformed.
pub fn check(filter: &str) -> Result<(), LogsError> {
    targets(filter).map(drop)
}

fn text<W>(filter: &str, writer: W) -> Result<impl Subscriber + Send + Sync + 'static, LogsError>
where
    W: for<'a> MakeWriter<'a> + Send + Sync + 'static,
{
    let lines = fmt::layer().with_ansi(false).with_writer(writer);
    Ok(tracing_subscriber::registry().with(lines.with_filter(targets(filter)?)))
}

fn json<W>(filter: &str, writer: W) -> Result<impl Subscriber + Send + Sync + 'static, LogsError>
where
    W: for<'a> MakeWriter<'a> + Send + Sync + 'static,
{
    let lines = fmt::layer().json().flatten_event(true).with_writer(writer);
    Ok(tracing_subscriber::registry().with(lines.with_filter(targets(filter)?)))
}

fn targets(filter: &str) -> Result<Targets, LogsError> {
    // The parser would treat the space in "info, raftmap=debug" as a part of the name.
    let directives: Vec<&str> = filter.split(',').map(str::trim).collect();
    directives.join(",").parse().map_err(|error| LogsError::Filter { filter: filter.to_owned(), error })
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::sync::{Arc, Mutex};

    use super::*;

    #[derive(Clone, Default)]
    struct Lines(Arc<Mutex<Vec<u8>>>);

    impl io::Write for Lines {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().unwrap().extend_from_slice(bytes);
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn written(lines: &Lines) -> String {
        String::from_utf8(lines.0.lock().unwrap().clone()).unwrap()
    }

    #[test]
    fn json_lines_carry_their_fields_and_pass_the_filter() {
        let lines = Lines::default();
        let subscriber = json("warn, noted=info", {
            let lines = lines.clone();
            move || lines.clone()
        });
        tracing::subscriber::with_default(subscriber.unwrap(), || {
            tracing::info!(target: "noted", request_id = "r-1", "seen");
            tracing::debug!(target: "noted", "not seen");
            tracing::info!(target: "other", "not seen");
        });
        let line: serde_json::Value = serde_json::from_str(&written(&lines)).unwrap();
        assert_eq!(line["request_id"], "r-1");
        assert_eq!(line["message"], "seen");
        assert_eq!(line["level"], "INFO");
    }

    #[test]
    fn text_lines_are_plain() {
        let lines = Lines::default();
        let subscriber = text("info", {
            let lines = lines.clone();
            move || lines.clone()
        });
        tracing::subscriber::with_default(subscriber.unwrap(), || {
            tracing::info!(request_id = "r-1", "seen");
        });
        let line = written(&lines);
        assert!(line.contains("seen request_id=\"r-1\""), "{line}");
        assert!(!line.contains('\u{1b}'), "no colours: {line}");
    }

    #[test]
    fn repeated_events_are_logged_rarely() {
        let (repeats, start) = (Repeats::default(), Instant::now());
        let [one, two] = ["10.0.0.1", "10.0.0.2"].map(|address| Some(address.parse().unwrap()));
        assert_eq!(repeats.log(one, "expired 7 seconds ago", start), Some(Unlogged(0)));
        assert_eq!(repeats.log(one, "expired 8 seconds ago", start), None);
        assert_eq!(repeats.log(one, "expired 9 seconds ago", start + SUPPRESSED_FOR / 2), None);
        assert_eq!(repeats.log(two, "expired 9 seconds ago", start), Some(Unlogged(0)));
        assert_eq!(repeats.log(one, "of another CA", start), Some(Unlogged(0)));
        assert_eq!(repeats.log(one, "expired 600 seconds ago", start + SUPPRESSED_FOR), Some(Unlogged(2)));
        assert_eq!(repeats.log(one, "expired 601 seconds ago", start + SUPPRESSED_FOR), None);
        repeats.forget(one.unwrap());
        assert_eq!(repeats.log(one, "expired 602 seconds ago", start + SUPPRESSED_FOR), Some(Unlogged(0)));
    }

    #[test]
    fn events_from_many_addresses_do_not_fill_the_log() {
        let (repeats, start) = (Repeats::default(), Instant::now());
        let lines = |now| {
            let addresses = (0..1000_u32).map(|number| Some(IpAddr::V4(number.into())));
            addresses.filter(|address| repeats.log(*address, "gone", now).is_some()).count()
        };
        assert_eq!(lines(start), REMEMBERED_MAX + 1, "all further addresses share one line");
        assert_eq!(lines(start), 0);
        assert_eq!(
            repeats.log(None, "no open files are left", start),
            Some(Unlogged(0)),
            "an event without an address is still logged"
        );
    }

    #[test]
    fn a_malformed_filter_is_an_error() {
        assert!(matches!(text("info,raftmap=loud", io::sink), Err(LogsError::Filter { .. })));
    }
}
