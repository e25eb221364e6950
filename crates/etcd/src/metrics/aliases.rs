//! Records some of raftmap's metrics under etcd's names, too.

use std::sync::Arc;

use metrics::{
    Counter, CounterFn, Gauge, GaugeFn, Histogram, HistogramFn, Key, KeyName, Label, Metadata, Recorder,
    SharedString, Unit,
};

/// raftmap's name, etcd's name, and its label for the other server.
const ALIASES: [(&str, &str, Option<&str>); 8] = [
    ("raftmap_log_write_seconds", "etcd_disk_wal_fsync_duration_seconds", None),
    ("raftmap_apply_seconds", "etcd_disk_backend_commit_duration_seconds", None),
    ("raftmap_etcd_revision", "etcd_debugging_mvcc_current_revision", None),
    ("raftmap_etcd_compacted_revision", "etcd_debugging_mvcc_compact_revision", None),
    ("raftmap_peer_sent_bytes_total", "etcd_network_peer_sent_bytes_total", Some("To")),
    ("raftmap_peer_received_bytes_total", "etcd_network_peer_received_bytes_total", Some("From")),
    ("raftmap_peer_dials_failed_total", "etcd_network_peer_sent_failures_total", Some("To")),
    ("raftmap_peer_dropped_batches_total", "etcd_network_peer_sent_failures_total", Some("To")),
];

pub(super) struct WithAliases<R>(pub(super) R);

fn alias(key: &Key) -> Option<Key> {
    let (_, name, label) = ALIASES.iter().find(|(own, ..)| *own == key.name())?;
    let peer =
        key.labels().find(|label| label.key() == "peer").and_then(|peer| peer.value().parse::<u64>().ok());
    let labels: Vec<_> =
        label.zip(peer).map(|(label, peer)| Label::new(label, format!("{peer:x}"))).into_iter().collect();
    Some(Key::from_parts(*name, labels))
}

struct Both<T>([T; 2]);

impl CounterFn for Both<Counter> {
    fn increment(&self, value: u64) {
        self.0.iter().for_each(|counter| counter.increment(value));
    }

    fn absolute(&self, value: u64) {
        self.0.iter().for_each(|counter| counter.absolute(value));
    }
}

impl GaugeFn for Both<Gauge> {
    fn increment(&self, value: f64) {
        self.0.iter().for_each(|gauge| gauge.increment(value));
    }

    fn decrement(&self, value: f64) {
        self.0.iter().for_each(|gauge| gauge.decrement(value));
    }

    fn set(&self, value: f64) {
        self.0.iter().for_each(|gauge| gauge.set(value));
    }
}

impl HistogramFn for Both<Histogram> {
    fn record(&self, value: f64) {
        self.0.iter().for_each(|histogram| histogram.record(value));
    }
}

impl<R: Recorder> Recorder for WithAliases<R> {
    fn describe_counter(&self, key: KeyName, unit: Option<Unit>, description: SharedString) {
        self.0.describe_counter(key, unit, description);
    }

    fn describe_gauge(&self, key: KeyName, unit: Option<Unit>, description: SharedString) {
        self.0.describe_gauge(key, unit, description);
    }

    fn describe_histogram(&self, key: KeyName, unit: Option<Unit>, description: SharedString) {
        self.0.describe_histogram(key, unit, description);
    }

    fn register_counter(&self, key: &Key, metadata: &Metadata<'_>) -> Counter {
        let own = self.0.register_counter(key, metadata);
        let Some(alias) = alias(key) else { return own };
        Counter::from_arc(Arc::new(Both([own, self.0.register_counter(&alias, metadata)])))
    }

    fn register_gauge(&self, key: &Key, metadata: &Metadata<'_>) -> Gauge {
        let own = self.0.register_gauge(key, metadata);
        let Some(alias) = alias(key) else { return own };
        Gauge::from_arc(Arc::new(Both([own, self.0.register_gauge(&alias, metadata)])))
    }

    fn register_histogram(&self, key: &Key, metadata: &Metadata<'_>) -> Histogram {
        let own = self.0.register_histogram(key, metadata);
        let Some(alias) = alias(key) else { return own };
        Histogram::from_arc(Arc::new(Both([own, self.0.register_histogram(&alias, metadata)])))
    }
}
