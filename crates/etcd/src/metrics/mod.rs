//! etcd's metrics beside raftmap's, so that its alerts and its dashboard work. All values are measured.

mod aliases;
mod calls;

use std::sync::OnceLock;

use metrics_exporter_prometheus::{Matcher, PrometheusHandle};
use raftmap_node::observe::metrics::{builder, describe};
use tokio::sync::Mutex;

use self::aliases::WithAliases;
pub(crate) use self::calls::{CallMeters, Measured};

/// The recorder is the whole process's, and so is this.
static HANDLE: OnceLock<PrometheusHandle> = OnceLock::new();

/// Sets up the metrics of this process, in place of [`raftmap_node::observe::metrics::init`].
///
/// # Errors
/// Fails if metrics were set up before.
pub fn init_metrics() -> Result<PrometheusHandle, String> {
    let doubling =
        |first: f64, count| (0..count).map(|power| first * f64::from(1 << power)).collect::<Vec<_>>();
    let buckets = [
        ("etcd_disk_", doubling(0.001, 14)),
        ("etcd_network_", doubling(0.0001, 16)),
        ("grpc_", vec![0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0]),
    ];
    let builder = builder().and_then(|builder| {
        buckets.iter().try_fold(builder, |builder, (prefix, bounds)| {
            builder.set_buckets_for_metric(Matcher::Prefix((*prefix).to_owned()), bounds)
        })
    });
    let recorder = builder.map_err(|error| format!("cannot export metrics: {error}"))?.build_recorder();
    let handle = recorder.handle();
    metrics::set_global_recorder(WithAliases(recorder)).map_err(|_| "metrics are set up already")?;
    describe();
    Ok(HANDLE.get_or_init(|| handle).clone())
}

/// The page `/metrics`, if [`init_metrics`] has set them up.
pub(crate) async fn render() -> Option<String> {
    // Anyone may ask, so that must not take more than one core.
    static RENDERING: Mutex<()> = Mutex::const_new(());
    let (handle, guard) = (HANDLE.get()?, RENDERING.lock().await);
    tokio::task::spawn_blocking(move || (handle.render(), guard).0).await.ok()
}
