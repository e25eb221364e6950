//! The limits that clients share. A refused client's error, `raftmap status` and a metric all name the one that it met.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use raftmap_state::locked;

/// How long `raftmap status` shows a refusal.
const SHOWN_FOR: Duration = Duration::from_secs(60);

/// The time of the last refusal for each limit. Like the pools of memory and the metrics, it is that of the process.
static LAST_REFUSALS: Mutex<[Option<Instant>; LIMITS.len()]> = Mutex::new([None; LIMITS.len()]);

/// A limit that one client can reach for all.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "`LIMITS` describes them")]
pub enum SharedLimit {
    Connections,
    ConnectionsPerAddress,
    OpenFiles,
    Watches,
    Requests,
    Index,
    Scans,
    Sessions,
    Memory,
}

/// Each limit, in the order of the variants: its name, a part of the errors of its requests, and the remedy.
const LIMITS: [(SharedLimit, &str, Option<&str>, &str); 9] = [
    (SharedLimit::Connections, "connections-max", None, "close connections, or raise --connections-max"),
    (
        SharedLimit::ConnectionsPerAddress,
        "connections-per-address-max",
        None,
        "close connections, or raise --connections-per-address-max",
    ),
    (SharedLimit::OpenFiles, "open-files", None, "close connections, or raise the limit (ulimit -n)"),
    (SharedLimit::Watches, "watches-max", Some("--watches-max"), "end watches, or raise --watches-max"),
    (
        SharedLimit::Requests,
        "requests-max",
        Some("--requests-max"),
        "send fewer at once, or raise --requests-max",
    ),
    (
        SharedLimit::Index,
        "index",
        Some("the index of the stored keys"),
        "delete long keys, or give the servers more memory",
    ),
    (SharedLimit::Scans, "scans", Some("concurrent scans"), "run fewer scans at once"),
    (SharedLimit::Sessions, "sessions", Some("open sessions"), "reuse clients instead of creating new ones"),
    (SharedLimit::Memory, "memory", Some("this server's memory"), "give the server more memory"),
];

impl SharedLimit {
    /// The limit that the error of a request names. Errors pass through scripts and other servers as text, so only that
    /// can tell.
    pub fn named_in(error: &str) -> Option<Self> {
        LIMITS
            .iter()
            .find(|(_, _, part, _)| part.is_some_and(|part| error.contains(part)))
            .map(|found| found.0)
    }

    /// Records that a client was refused.
    pub fn count_refusal(self) {
        metrics::counter!("raftmap_limit_refusals_total", "limit" => LIMITS[self as usize].1).increment(1);
        locked(&LAST_REFUSALS)[self as usize] = Some(Instant::now());
    }
}

/// The name and the remedy of each limit that has refused a client recently, and of the index while it is full.
pub(crate) fn reached(is_index_full: bool) -> Vec<String> {
    let last_refusals = *locked(&LAST_REFUSALS);
    let is_reached = |limit: SharedLimit| {
        last_refusals[limit as usize].is_some_and(|at| at.elapsed() < SHOWN_FOR)
            || (limit == SharedLimit::Index && is_index_full)
    };
    LIMITS
        .iter()
        .filter(|it| is_reached(it.0))
        .map(|(_, name, _, remedy)| format!("{name} ({remedy})"))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_is_in_the_order_of_the_variants() {
        assert!(LIMITS.iter().enumerate().all(|(nth, (limit, ..))| *limit as usize == nth));
    }
}
