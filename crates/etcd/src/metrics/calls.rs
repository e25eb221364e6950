//! Counts calls by method and status, as gRPC's servers do.

use std::sync::Arc;
use std::time::Instant;

use metrics::{Counter, Histogram, counter, histogram};

use crate::error::{Error, Status};
use crate::method::{Method, ROUTES, Route};

/// The handles of all methods, looked up once. So the counters start at zero, as alerts need.
pub(crate) struct CallMeters {
    /// In the order of [`Method`].
    methods: Vec<Arc<MethodMeters>>,
    pub(crate) received_bytes: Counter,
    pub(crate) failed_proposals: Counter,
}

struct MethodMeters {
    labels: [(&'static str, &'static str); 3],
    started: Counter,
    requests: Counter,
    succeeded: Counter,
    /// Only for calls with one response.
    seconds: Option<Histogram>,
    sent_bytes: Counter,
}

impl MethodMeters {
    fn new(route: &Route) -> Self {
        let (service, method) = route.grpc_path[1..].split_once('/').unwrap_or_default();
        let kind = match route.method {
            Method::Watch | Method::LeaseKeepAlive => "bidi_stream",
            Method::RangeStream | Method::Observe | Method::Snapshot | Method::HealthWatch => "server_stream",
            _ => "unary",
        };
        let labels = [("grpc_type", kind), ("grpc_service", service), ("grpc_method", method)];
        handled(&labels, format!("{:?}", Status::Unavailable)).increment(0);
        Self {
            labels,
            started: counter!("grpc_server_started_total", &labels),
            requests: counter!(
                "etcd_server_client_requests_total",
                "client_api_version" => "unknown",
                "type" => if kind == "unary" { "unary" } else { "stream" },
            ),
            succeeded: handled(&labels, "OK".to_owned()),
            seconds: (kind == "unary").then(|| histogram!("grpc_server_handling_seconds", &labels)),
            sent_bytes: counter!("etcd_network_client_grpc_sent_bytes_total"),
        }
    }
}

fn handled(labels: &[(&'static str, &'static str)], code: String) -> Counter {
    let labels: Vec<_> = labels
        .iter()
        .map(|(name, value)| (*name, (*value).to_owned()))
        .chain([("grpc_code", code)])
        .collect();
    counter!("grpc_server_handled_total", &labels)
}

impl CallMeters {
    pub(crate) fn new() -> Self {
        Self {
            methods: ROUTES.iter().map(|route| Arc::new(MethodMeters::new(route))).collect(),
            received_bytes: counter!("etcd_network_client_grpc_received_bytes_total"),
            failed_proposals: counter!("etcd_server_proposals_failed_total"),
        }
    }

    pub(crate) fn start(&self, method: Method) -> Measured {
        let meters = Arc::clone(&self.methods[method as usize]);
        meters.started.increment(1);
        meters.requests.increment(1);
        Measured { meters, started_at: Some(Instant::now()) }
    }
}

/// A call. If it is dropped before its end, its client has cancelled it.
pub(crate) struct Measured {
    meters: Arc<MethodMeters>,
    /// `None` after the end.
    started_at: Option<Instant>,
}

impl Measured {
    pub(crate) fn sent(&self, bytes: usize) {
        self.meters.sent_bytes.increment(bytes as u64);
    }

    /// The response starts. That ends a call that has only one.
    pub(crate) fn responds(&mut self) {
        if self.meters.seconds.is_some() {
            self.end(None);
        }
    }

    pub(crate) fn end(&mut self, error: Option<&Error>) {
        let Some(started_at) = self.started_at.take() else { return };
        self.meters.seconds.iter().for_each(|seconds| seconds.record(started_at.elapsed()));
        match error {
            None => self.meters.succeeded.increment(1),
            Some(error) => handled(&self.meters.labels, format!("{:?}", error.status)).increment(1),
        }
    }
}

impl Drop for Measured {
    fn drop(&mut self) {
        if self.started_at.is_some() {
            handled(&self.meters.labels, "Canceled".to_owned()).increment(1);
        }
    }
}
