//! Measures requests, for `INFO`, metrics and traces.

use std::time::Instant;

use raftmap_node::api::Code;
use raftmap_node::front::{AcceptedConnection, RunningRequest};
use raftmap_redis_data::reply::Reply;

use crate::server::stats::{Stats, metric_of};

/// Requests that run together. Consecutive requests with the same command are counted together.
pub(super) struct Measured {
    since: Instant,
    running: RunningRequest,
    /// The command of the last requests, which are not counted yet; empty if it is unknown.
    name: &'static str,
    requests: usize,
    errors: Vec<String>,
}

impl Measured {
    pub(super) fn begin(accepted: &AcceptedConnection) -> Self {
        Self { since: Instant::now(), running: accepted.begin(), name: "", requests: 0, errors: Vec::new() }
    }

    pub(super) fn add(
        &mut self,
        name: &'static str,
        reply: &Reply,
        accepted: &AcceptedConnection,
        stats: &Stats,
    ) {
        if name != self.name {
            self.count(accepted, stats);
        }
        (self.name, self.requests) = (name, self.requests + 1);
        if let Reply::Error(text) = reply {
            self.errors.push(text.to_string());
        }
    }

    /// Counts the requests so far, and one that gets no reply.
    pub(super) fn add_unknown(&mut self, name: &'static str, accepted: &AcceptedConnection, stats: &Stats) {
        self.count(accepted, stats);
        accepted.answered(&self.running, name, 1, &[Code::Deadline]);
    }

    /// Counts the requests so far, and starts to measure the next ones.
    pub(super) fn restart(&mut self, accepted: &AcceptedConnection, stats: &Stats) {
        self.count(accepted, stats);
        *self = Self::begin(accepted);
    }

    /// Counts the requests so far.
    pub(super) fn count(&mut self, accepted: &AcceptedConnection, stats: &Stats) {
        let (requests, errors) = (std::mem::take(&mut self.requests), std::mem::take(&mut self.errors));
        if requests == 0 {
            return;
        }
        let errors: Vec<&str> = errors.iter().map(String::as_str).collect();
        // The time of a step counts once, for its first command.
        let since = std::mem::replace(&mut self.since, Instant::now());
        stats.count(self.name, requests, self.since - since, &errors);
        let codes: Vec<Code> = errors.iter().map(|error| metric_of(error)).collect();
        accepted.answered(&self.running, self.name, requests, &codes);
    }
}
