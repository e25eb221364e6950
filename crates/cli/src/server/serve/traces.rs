//! The export of request traces.

use clap::Args;
use raftmap_log::Identity;
use raftmap_node::observe::traces::{Collector, Exporter, Tracer};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

#[derive(Args)]
#[command(next_help_heading = "Traces")]
pub(super) struct TraceArgs {
    /// OpenTelemetry collector to send traces to, by OTLP over HTTP, for example http://127.0.0.1:4318 [default: off]
    #[arg(long, value_name = "URL")]
    traces_to: Option<Collector>,

    /// Share of requests to trace, from 0 to 1; requests that the client traces are always included
    #[arg(long, value_name = "SHARE", default_value_t = 0.01, value_parser = parse_share)]
    traces_ratio: f64,
}

/// The tracer and its exporter, while the server runs.
pub(super) struct Traces {
    pub(super) tracer: Tracer,
    exporter: Option<(CancellationToken, JoinHandle<()>)>,
}

impl TraceArgs {
    /// Starts the export if a collector is configured.
    pub(super) fn begin(&self, identity: &Identity) -> Traces {
        let Some(collector) = self.traces_to.clone() else {
            return Traces { tracer: Tracer::off(), exporter: None };
        };
        tracing::info!(%collector, ratio = self.traces_ratio, "tracing requests");
        let (tracer, spans) = Tracer::new(self.traces_ratio);
        let instance = format!("{:032x}/{}", identity.cluster(), identity.node());
        let stop = CancellationToken::new();
        let exporter = Exporter::new(collector, instance, spans).run(stop.clone());
        Traces { tracer, exporter: Some((stop, tokio::spawn(exporter))) }
    }
}

impl Traces {
    /// Sends the remaining spans, which takes at most about two seconds.
    pub(super) async fn end(self) {
        let Some((stop, exporter)) = self.exporter else { return };
        stop.cancel();
        // A panic has already been reported.
        let _panicked = exporter.await;
    }
}

fn parse_share(text: &str) -> Result<f64, String> {
    match text.parse() {
        Ok(share) if (0.0..=1.0).contains(&share) => Ok(share),
        _ => Err("use a number from 0 (none) to 1 (all), for example 0.01".to_owned()),
    }
}
