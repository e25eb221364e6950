//! Metrics and logs of the client port.

use std::time::Instant;

use metrics::{Counter, Gauge, Histogram, counter, gauge, histogram};
use tracing::{debug, info};

use super::callers::access::Caller;
use super::client_text::{excerpt, loggable};
use super::status::CODES;
use crate::api::{Code, Failure};
use crate::observe::audit::{Audit, Record};
use crate::observe::limits::SharedLimit;
use crate::repeats::{Repeats, Unlogged};

/// The calls, as named in metrics and logs. Requests in a `Pipeline` are counted by their own kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Get,
    Put,
    Delete,
    Txn,
    DropMap,
    Maps,
    Scan,
    ScanPage,
    Watch,
    WatchPage,
    Backup,
    OpenSession,
    Members,
    Status,
    AddMember,
    RemoveMember,
    Overview,
    /// A command of a Redis client.
    Redis,
    /// Calls of etcd clients; see [`crate::front::EtcdCall`].
    EtcdRead,
    EtcdWrite,
    EtcdWait,
    ImportEtcd,
    Commit,
    Preview,
    Decode,
    Summary,
    ChangeEtcd,
    Settings,
    Time,
    SwapEtcd,
    Count,
    MultiGet,
    Hold,
    MultiCommit,
}

impl Kind {
    /// Whether the call never changes anything.
    pub(crate) fn is_read(self) -> bool {
        match self {
            Self::Get
            | Self::Maps
            | Self::Scan
            | Self::ScanPage
            | Self::Watch
            | Self::WatchPage
            | Self::Backup
            | Self::Members
            | Self::Status
            | Self::EtcdRead
            | Self::Preview
            | Self::Decode
            | Self::Summary
            | Self::Time
            | Self::Count
            | Self::MultiGet
            | Self::Hold
            | Self::Overview => true,
            Self::Put
            | Self::Delete
            | Self::Txn
            | Self::DropMap
            | Self::OpenSession
            | Self::AddMember
            | Self::RemoveMember
            | Self::EtcdWrite
            | Self::EtcdWait
            | Self::ImportEtcd
            | Self::Commit
            | Self::ChangeEtcd
            | Self::Settings
            | Self::SwapEtcd
            | Self::MultiCommit
            | Self::Redis => false,
        }
    }

    /// All calls with their names, in the order of the variants.
    const ALL: [(Self, &str); 34] = [
        (Self::Get, "Get"),
        (Self::Put, "Put"),
        (Self::Delete, "Delete"),
        (Self::Txn, "Txn"),
        (Self::DropMap, "DropMap"),
        (Self::Maps, "Maps"),
        (Self::Scan, "Scan"),
        (Self::ScanPage, "ScanPage"),
        (Self::Watch, "Watch"),
        (Self::WatchPage, "WatchPage"),
        (Self::Backup, "Backup"),
        (Self::OpenSession, "OpenSession"),
        (Self::Members, "Members"),
        (Self::Status, "Status"),
        (Self::AddMember, "AddMember"),
        (Self::RemoveMember, "RemoveMember"),
        (Self::Overview, "Overview"),
        (Self::Redis, "Redis"),
        (Self::EtcdRead, "EtcdRead"),
        (Self::EtcdWrite, "EtcdWrite"),
        (Self::EtcdWait, "EtcdWait"),
        (Self::ImportEtcd, "ImportEtcd"),
        (Self::Commit, "Commit"),
        (Self::Preview, "Preview"),
        (Self::Decode, "Decode"),
        (Self::Summary, "Summary"),
        (Self::ChangeEtcd, "ChangeEtcd"),
        (Self::Settings, "Settings"),
        (Self::Time, "Time"),
        (Self::SwapEtcd, "SwapEtcd"),
        (Self::Count, "Count"),
        (Self::MultiGet, "MultiGet"),
        (Self::Hold, "Hold"),
        (Self::MultiCommit, "MultiCommit"),
    ];

    pub(crate) fn name(self) -> &'static str {
        Self::ALL[self as usize].1
    }
}

/// Handles of all metrics, looked up once. [`crate::observe`] lists them.
pub(crate) struct Meters {
    pub(crate) connections: Gauge,
    pub(crate) connections_refused: Counter,
    pub(crate) handshakes_refused: Counter,
    pub(crate) requests_refused: Counter,
    pub(crate) pipelines: Gauge,
    pub(crate) watches: Gauge,
    /// Suppresses repeated log lines.
    pub(crate) repeats: Repeats,
    audit: Audit,
    answered: [Counter; Kind::ALL.len()],
    seconds: [Histogram; Kind::ALL.len()],
}

impl Meters {
    pub(crate) fn new(audit: Audit) -> Self {
        // Counters start at zero, since an alert on `rate` would miss one that appears with its first increment.
        for (kind, code) in Kind::ALL.iter().flat_map(|(kind, _)| CODES.map(|code| (kind, code))) {
            failures(*kind, code).increment(0);
        }
        Self {
            repeats: Repeats::default(),
            audit,
            connections: gauge!("raftmap_front_connections"),
            connections_refused: counter!("raftmap_front_connections_refused_total"),
            handshakes_refused: counter!("raftmap_front_handshakes_refused_total"),
            requests_refused: counter!("raftmap_front_requests_refused_total"),
            pipelines: gauge!("raftmap_front_pipelines"),
            watches: gauge!("raftmap_front_watches"),
            answered: Kind::ALL.map(|(_, name)| counter!("raftmap_requests_answered_total", "call" => name)),
            seconds: Kind::ALL.map(|(_, name)| histogram!("raftmap_request_seconds", "call" => name)),
        }
    }

    /// Counts and logs a successful request.
    pub(crate) fn answered(&self, kind: Kind, caller: &Caller, request_id: &str, since: Instant) {
        let took = since.elapsed();
        self.answered[kind as usize].increment(1);
        self.seconds[kind as usize].record(took);
        debug!(call = kind.name(), request_id = loggable(request_id), %caller, ?took, "answered");
    }

    /// Counts this many requests that were answered together.
    pub(crate) fn answered_together(&self, kind: Kind, requests: usize, since: Instant) {
        let took = since.elapsed();
        self.answered[kind as usize].increment(requests as u64);
        (0..requests).for_each(|_| self.seconds[kind as usize].record(took));
    }

    /// Counts a failed request without logging it.
    pub(crate) fn count_failed(&self, kind: Kind, code: Code) {
        failures(kind, code).increment(1);
    }

    /// Counts and logs a failed request.
    pub(crate) fn failed(&self, kind: Kind, caller: &Caller, request_id: &str, failure: &Failure) {
        failures(kind, failure.code).increment(1);
        self.log_failure(kind.name(), caller, loggable(request_id), failure);
        if is_refusal(failure) {
            self.audit_refusal(kind.name(), caller, loggable(request_id), failure);
        }
    }

    /// Counts and logs a request that was refused before its call started.
    pub(crate) fn refused(&self, path: &str, caller: &Caller, failure: &Failure) {
        self.requests_refused.increment(1);
        let call = call_at(path);
        self.log_failure(&call.map_or_else(|| excerpt(path), str::to_owned), caller, "", failure);
        if is_refusal(failure) {
            self.audit_refusal(call.unwrap_or_default(), caller, "", failure);
        }
    }

    /// Records an operator's call in the audit log. `about` names the server concerned.
    pub(crate) fn admin(
        &self,
        kind: Kind,
        caller: &Caller,
        request_id: &str,
        about: &str,
        failure: Option<&Failure>,
    ) {
        let failure = failure.map(|failure| (failure.code.name(), failure.reason.as_str()));
        let (caller, call, request_id) = (&caller.to_string(), kind.name(), loggable(request_id));
        self.audit.admin(Record { caller, call, request_id, about, failure });
    }

    /// Logs a failure. Failures that occur in large numbers, under load or when the disk is full, are logged rarely, so
    /// that the log does not grow with each refused request.
    fn log_failure(&self, call: &str, caller: &Caller, request_id: &str, failure: &Failure) {
        let (code, outcome, reason) = (failure.code.name(), failure.outcome, failure.reason.as_str());
        if matches!(failure.code, Code::Overloaded | Code::DiskFull) {
            SharedLimit::named_in(reason).inspect(|limit| limit.count_refusal());
        }
        let repeats = match failure.code {
            Code::Overloaded | Code::Deadline => None,
            // These concern the server or the cluster: all requests fail in the same way while the condition lasts.
            Code::DiskFull | Code::NoLeader | Code::NoQuorum | Code::NodeUnfit | Code::ShuttingDown => {
                self.repeats.log(None, code, Instant::now())
            }
            _ => Some(Unlogged::default()),
        };
        match repeats {
            None => debug!(call, request_id, %caller, code, ?outcome, reason, "failed"),
            Some(repeats) => {
                info!(call, request_id, %caller, code, ?outcome, reason, repeats = repeats.field(), "failed")
            }
        }
    }

    fn audit_refusal(&self, call: &str, caller: &Caller, request_id: &str, failure: &Failure) {
        let failure = Some((failure.code.name(), failure.reason.as_str()));
        self.audit.refused(Record { caller: &caller.to_string(), call, request_id, about: "", failure });
    }
}

/// The name of the call of raftmap's API at `path`.
fn call_at(path: &str) -> Option<&'static str> {
    let method = match path.strip_prefix("/raftmap.v1.")?.split_once('/')? {
        ("Ranges", "Read") => Kind::Scan.name(),
        ("Transactions" | "RangeTransactions", "Get") => Kind::MultiGet.name(),
        ("Turns", "Take") => Kind::Hold.name(),
        ("Transactions" | "RangeTransactions", "Commit") => Kind::MultiCommit.name(),
        (_, method) => method,
    };
    Kind::ALL.map(|(_, name)| name).into_iter().chain(["Pipeline"]).find(|name| *name == method)
}

fn failures(kind: Kind, code: Code) -> Counter {
    counter!("raftmap_requests_failed_total", "call" => kind.name(), "code" => code.name())
}

/// Whether the caller lacked the rights.
fn is_refusal(failure: &Failure) -> bool {
    matches!(failure.code, Code::Unauthenticated | Code::Denied)
}

/// Increments a gauge until it is dropped.
pub(crate) struct GaugeGuard(Gauge);

impl GaugeGuard {
    pub(crate) fn new(gauge: &Gauge) -> Self {
        gauge.increment(1.0);
        Self(gauge.clone())
    }
}

impl Drop for GaugeGuard {
    fn drop(&mut self) {
        self.0.decrement(1.0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_call_has_the_name_of_its_variant() {
        for (kind, _) in Kind::ALL {
            assert_eq!(kind.name(), format!("{kind:?}"));
        }
    }
}
