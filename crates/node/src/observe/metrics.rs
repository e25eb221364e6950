//! Metrics in the Prometheus format.
//!
//! [`METRICS`] lists them; docs/metrics.md is generated from them.

use metrics::{SetRecorderError, Unit, describe_counter, describe_gauge, describe_histogram};
use metrics_exporter_prometheus::{BuildError, PrometheusBuilder, PrometheusHandle, PrometheusRecorder};

/// Upper bounds of the histograms, in seconds: from a read in memory to the longest timeout. Give them to a recorder of
/// your own: the alerts need buckets.
pub const BUCKET_SECONDS: &[f64] =
    &[0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 1.0, 10.0, 60.0];

/// A metric of a server.
#[derive(Clone, Copy, Debug)]
pub struct Metric {
    /// Its name. Counters end in `_total`, others in their unit, if they have one.
    pub name: &'static str,
    /// Its type.
    pub kind: Kind,
    /// Its labels.
    pub labels: &'static [&'static str],
    /// Its description.
    pub help: &'static str,
}

/// The type of a metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// It only increases, and starts at zero with the process.
    Counter,
    /// It can increase and decrease.
    Gauge,
    /// Durations in seconds, in buckets.
    Histogram,
}

/// All metrics.
pub const METRICS: &[Metric] = &[
    gauge("raftmap_front_connections", &[], "Client connections, including unfinished TLS handshakes"),
    counter(
        "raftmap_front_connections_refused_total",
        &[],
        "Client connections closed because a limit was reached",
    ),
    counter("raftmap_front_handshakes_refused_total", &[], "Client TLS handshakes that failed or timed out"),
    counter(
        "raftmap_front_requests_refused_total",
        &[],
        "Requests rejected before execution, such as malformed ones",
    ),
    counter(
        "raftmap_files_renewed_total",
        &["what"],
        "Reloads of changed certificates, users or Redis passwords",
    ),
    counter(
        "raftmap_files_refused_total",
        &["what"],
        "Changed certificates, users or Redis passwords that were invalid and not loaded",
    ),
    gauge(
        "raftmap_certificate_expiry_timestamp_seconds",
        &["certificate"],
        "When the server's certificate (`server`) and the first CA certificate (`ca`) expire, in seconds since 1970",
    ),
    gauge(
        "raftmap_users_fingerprint",
        &[],
        "First 48 bits of the users file's SHA-256: the same on all servers that have the same file",
    ),
    counter("raftmap_audit_lost_total", &[], "Audit log lines that could not be written"),
    counter("raftmap_spans_sent_total", &[], "Trace spans sent to the collector"),
    counter("raftmap_spans_dropped_total", &[], "Trace spans that the collector did not receive"),
    gauge("raftmap_front_pipelines", &[], "Open `Pipeline` streams"),
    gauge("raftmap_front_watches", &[], "Open `Watch` streams"),
    counter(
        "raftmap_requests_answered_total",
        &["call"],
        "Successful requests; commands of Redis clients have `Redis` as their `call` label, and those of etcd clients `EtcdRead`, `EtcdWrite` or `EtcdWait`",
    ),
    counter("raftmap_requests_failed_total", &["call", "code"], "Failed requests"),
    histogram("raftmap_request_seconds", &["call"], "Duration of successful requests"),
    gauge("raftmap_requests_waiting", &[], "Requests in progress"),
    gauge("raftmap_transactions_waiting", &[], "Transactions that wait for their conditions"),
    gauge("raftmap_term", &[], "Current term"),
    gauge("raftmap_is_leader", &[], "1: this server is the leader"),
    gauge("raftmap_has_leader", &[], "1: this server knows a leader"),
    gauge("raftmap_log_last_index", &[], "Last log entry"),
    gauge("raftmap_log_durable_index", &[], "Last log entry synced to disk"),
    gauge("raftmap_log_base_index", &[], "Last compacted log entry"),
    gauge("raftmap_log_bytes", &[], "Disk space of the log's entries"),
    gauge("raftmap_log_kept_for", &[], "Servers for which the log keeps more entries than usual"),
    gauge("raftmap_commit_index", &[], "Last entry known to be committed"),
    gauge("raftmap_applied_index", &[], "Last entry applied to the state machine"),
    gauge("raftmap_feature_level", &[], "Feature level of the cluster"),
    gauge(
        "raftmap_clock_ahead_seconds",
        &[],
        "How far this server's clock is ahead of the median of all members' clocks",
    ),
    gauge(
        "raftmap_cluster_time_ahead_seconds",
        &[],
        "How far cluster time is ahead of the clocks of most members",
    ),
    counter("raftmap_log_writes_total", &[], "Log writes, each with a sync"),
    histogram("raftmap_log_write_seconds", &[], "Duration of a log write with its sync"),
    counter("raftmap_applied_entries_total", &[], "Entries applied to the state machine"),
    histogram("raftmap_apply_seconds", &[], "Duration of applying a batch of entries"),
    histogram("raftmap_persist_seconds", &[], "Duration of flushing the state machine to disk"),
    gauge("raftmap_memory_bytes", &[], "Memory of the process"),
    gauge("raftmap_index_bytes", &[], "Memory for the index of the stored keys"),
    gauge("raftmap_index_limit_bytes", &[], "Memory that the index may take"),
    gauge("raftmap_index_full", &[], "1: the index is full, so new long keys are refused"),
    counter(
        "raftmap_limit_refusals_total",
        &["limit"],
        "Requests and connections refused for a limit that clients share",
    ),
    gauge("raftmap_disk_free_bytes", &[], "Free space on the disk of the data directory"),
    gauge("raftmap_disk_required_bytes", &[], "Free space that puts require"),
    gauge("raftmap_disk_nearly_full", &[], "1: less space is free than puts require"),
    gauge("raftmap_peers_connected", &[], "Connected servers, without this one"),
    gauge("raftmap_peer_connected", &["peer"], "1: the peer is connected"),
    counter("raftmap_peer_connections_total", &["peer"], "Established connections"),
    counter("raftmap_peer_dials_failed_total", &["peer"], "Failed connection attempts"),
    counter("raftmap_peer_sent_bytes_total", &["peer"], "Bytes sent, without snapshots"),
    counter("raftmap_peer_sent_frames_total", &["peer"], "Frames sent"),
    counter("raftmap_peer_received_bytes_total", &["peer"], "Bytes received, without snapshots"),
    counter("raftmap_peer_received_frames_total", &["peer"], "Frames received"),
    counter(
        "raftmap_peer_dropped_batches_total",
        &["peer", "reason"],
        "Message batches dropped: queue full, not connected, or too large",
    ),
    counter("raftmap_peer_strangers_total", &[], "Failed connections to the peer port"),
    counter("raftmap_peer_snapshot_bytes_total", &["peer", "direction"], "Snapshot bytes transferred"),
    counter(
        "raftmap_peer_snapshots_begun_total",
        &["peer", "direction"],
        "Snapshot transfers started or resumed",
    ),
    counter("raftmap_peer_snapshots_finished_total", &["peer", "direction"], "Snapshot transfers completed"),
    counter("raftmap_peer_snapshots_failed_total", &["peer", "direction"], "Snapshot transfers interrupted"),
    gauge("raftmap_copying", &[], "1: this server copies the data of another one"),
    gauge("raftmap_copied_bytes", &[], "Bytes of that data that have arrived"),
    gauge("raftmap_copy_bytes", &[], "Approximate size of that data"),
    gauge(
        "raftmap_damaged",
        &[],
        "1: the log lost entries, and the server does not vote until it has recovered them",
    ),
    gauge("raftmap_state_lost", &[], "1: the state machine is lost, and the server needs a snapshot"),
    gauge(
        "raftmap_quarantined",
        &[],
        "1: the state differs from the majority's, and the server needs a snapshot",
    ),
    gauge("raftmap_states_differ", &[], "1: no majority has the same state, and requests are rejected"),
    counter("raftmap_diverged_total", &[], "State mismatches with another server"),
    counter("raftmap_quarantines_total", &[], "Times this server was quarantined"),
    counter("raftmap_scans_total", &[], "Integrity scans that matched a majority"),
    histogram("raftmap_scan_seconds", &[], "Duration of an integrity scan"),
    counter("raftmap_log_scrubs_total", &[], "Log checks that found no corruption"),
    counter("raftmap_log_rot_total", &[], "Log checks that found corrupted data"),
    counter(
        "raftmap_front_stalled_total",
        &[],
        "Stalled clients whose calls were cancelled, because others needed what they held",
    ),
    counter(
        "raftmap_redis_over_limit_total",
        &[],
        "Redis commands, scripts and transactions refused for a limit of size, time, memory or disk space",
    ),
    gauge("raftmap_etcd_revision", &[], "Revision of the keys of etcd clients"),
    gauge("raftmap_etcd_compacted_revision", &[], "Oldest revision that they can read"),
    gauge("raftmap_etcd_keys", &[], "Their keys; falls gradually after a large delete"),
    gauge("raftmap_etcd_leases", &[], "Their leases"),
    gauge("raftmap_etcd_watches", &[], "Their watches on this server"),
    gauge("raftmap_etcd_lagging_watches", &[], "Those watches that are more than a second behind"),
    gauge("raftmap_etcd_history_bytes", &[], "Disk space of their history"),
    gauge("raftmap_value_bytes", &[], "Disk space of the current large values of all maps"),
    gauge("raftmap_garbage_bytes", &[], "Disk space of values, history and replaced tables to be freed"),
    gauge(
        "raftmap_damaged_values",
        &[],
        "Values that cannot be read from the disk, and are not repaired yet",
    ),
    counter("raftmap_repaired_values_total", &[], "Damaged values that were copied from another server"),
    gauge("raftmap_ready", &[], "1: it would serve a request now"),
    gauge(
        "raftmap_history_conflict",
        &[],
        "1: its leader lacks entries that it has committed, so it serves nothing",
    ),
    gauge("raftmap_stuck", &[], "1: reads, the log or applying hang, or the disk has no room to catch up"),
    gauge(
        "raftmap_backup_timestamp_seconds",
        &[],
        "With scheduled backups: when the last one was written, in seconds since 1970; 0: never",
    ),
    counter("raftmap_backups_failed_total", &[], "Scheduled backups that have failed"),
];

const fn counter(name: &'static str, labels: &'static [&'static str], help: &'static str) -> Metric {
    Metric { name, kind: Kind::Counter, labels, help }
}

const fn gauge(name: &'static str, labels: &'static [&'static str], help: &'static str) -> Metric {
    Metric { name, kind: Kind::Gauge, labels, help }
}

const fn histogram(name: &'static str, labels: &'static [&'static str], help: &'static str) -> Metric {
    Metric { name, kind: Kind::Histogram, labels, help }
}

/// Why metrics cannot be set up.
#[derive(Debug, thiserror::Error)]
pub enum MetricsError {
    /// The exporter cannot be built.
    #[error("cannot export metrics: {0}")]
    Build(#[from] BuildError),
    /// Metrics were set up before.
    #[error("metrics are set up already: {0}")]
    Twice(#[from] SetRecorderError<PrometheusRecorder>),
}

/// Sets up the metrics of this process. Call it before anything is counted. The returned handle renders the metrics for
/// [`super::http::Observation`].
///
/// # Errors
/// Fails if metrics were set up before.
pub fn init() -> Result<PrometheusHandle, MetricsError> {
    let recorder = builder()?.build_recorder();
    let handle = recorder.handle();
    metrics::set_global_recorder(recorder)?;
    describe();
    Ok(handle)
}

/// The first step of [`init`], for a program that sets up a recorder of its own.
///
/// # Errors
/// Fails if the buckets are invalid.
pub fn builder() -> Result<PrometheusBuilder, BuildError> {
    PrometheusBuilder::new().set_buckets(BUCKET_SECONDS)
}

/// Resident memory of this process.
pub fn memory_bytes() -> Option<u64> {
    raftmap_os::memory::own_usage().map(|usage| usage.resident_bytes)
}

/// The last step of [`init`].
pub fn describe() {
    for &Metric { name, kind, labels, help } in METRICS {
        match kind {
            Kind::Counter => {
                describe_counter!(name, help);
                // Counters start at zero, since alerts would miss the first increment of a new one.
                if labels.is_empty() {
                    metrics::counter!(name).increment(0);
                }
            }
            Kind::Gauge => describe_gauge!(name, help),
            Kind::Histogram => describe_histogram!(name, Unit::Seconds, help),
        }
    }
}
