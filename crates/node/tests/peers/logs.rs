//! Captures the logs of the servers in a test.

use std::fmt::Write as _;
use std::sync::{Arc, LazyLock, Mutex};
use std::time::Duration;

use tokio::time::{sleep, timeout};
use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::subscriber::DefaultGuard;
use tracing::{Dispatch, Event, Level, Metadata, Subscriber};

use crate::servers::TEST_TIMEOUT;

/// With a single subscriber, `tracing` asks only the thread that first logs a line whether it is enabled, and caches a
/// negative result for all threads. A second, unused subscriber makes it ask all threads.
static SECOND: LazyLock<Dispatch> = LazyLock::new(|| Dispatch::new(Collector(Arc::default())));

/// The lines logged on this thread since this was created. In single-threaded tests, these are the logs of all servers.
pub(crate) struct Logs {
    lines: Arc<Mutex<Vec<String>>>,
    _guard: DefaultGuard,
}

impl Logs {
    pub(crate) fn capture() -> Self {
        LazyLock::force(&SECOND);
        let lines = Arc::default();
        let guard = tracing::subscriber::set_default(Collector(Arc::clone(&lines)));
        Self { lines, _guard: guard }
    }

    /// Waits for a line with all of these parts.
    pub(crate) async fn expect(&self, parts: &[&str]) {
        let is_match = |line: &String| parts.iter().all(|part| line.contains(part));
        let waited = timeout(TEST_TIMEOUT, async {
            while !self.lines.lock().unwrap().iter().any(is_match) {
                sleep(Duration::from_millis(5)).await;
            }
        });
        if waited.await.is_err() {
            panic!("no line with {parts:?} among {:#?}", self.lines.lock().unwrap());
        }
    }
}

struct Collector(Arc<Mutex<Vec<String>>>);

struct Line(String);

impl Visit for Line {
    fn record_debug(&mut self, field: &Field, value: &dyn std::fmt::Debug) {
        write!(self.0, " {field}={value:?}").unwrap();
    }
}

impl Subscriber for Collector {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.target().starts_with("raftmap") && *metadata.level() <= Level::INFO
    }

    fn event(&self, event: &Event<'_>) {
        let mut line = Line(event.metadata().level().to_string());
        event.record(&mut line);
        self.0.lock().unwrap().push(line.0);
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }
    fn record(&self, _: &Id, _: &Record<'_>) {}
    fn record_follows_from(&self, _: &Id, _: &Id) {}
    fn enter(&self, _: &Id) {}
    fn exit(&self, _: &Id) {}
}
