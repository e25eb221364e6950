//! Health checks, the version and the metrics. They need no token.

use bytes::Bytes;
use futures::{Stream, StreamExt};
use http::request::Parts;
use http::{Method, Response, StatusCode};
use raftmap_node::Backend;
use raftmap_node::api::Code;
use raftmap_node::front::{HeldMemory, HttpCall};
use raftmap_node::observe::health::{self, GrpcHealth, Probe};
use raftmap_proto::health::health_check_response::ServingStatus;
use raftmap_proto::health::{HealthCheckRequest, HealthCheckResponse};
use raftmap_replica::StateHealth;
use serde_json::json;

use crate::call::Call;
use crate::cluster::members::is_learner;
use crate::error::{Error, Status};
use crate::metrics;
use crate::shared::{ETCD_VERSION, Shared};
use crate::wire::ReplyBody;

const JSON: &str = "application/json";
const TEXT: &str = "text/plain; charset=utf-8";
const PROMETHEUS: &str = "text/plain; version=0.0.4; charset=utf-8";

const LIVE_CHECKS: &[&str] = &["serializable_read"];
const READY_CHECKS: &[&str] = &["data_corruption", "serializable_read", "linearizable_read", "non_learner"];

/// Whether a path is that of a health check or of the status.
pub(crate) fn is_probe(path: &str) -> bool {
    checks_at(path).is_some()
        || matches!(
            path,
            "/version"
                | "/health"
                | "/metrics"
                | "/grpc.health.v1.Health/Check"
                | "/etcdserverpb.Maintenance/Status"
                | "/etcdserverpb.Maintenance/Alarm"
                | "/v3/maintenance/status"
        )
}

/// The checks of `/livez` or `/readyz`, or the one below them that a path names.
fn checks_at(path: &str) -> Option<&'static [&'static str]> {
    let (rest, checks) = path
        .strip_prefix("/livez")
        .zip(Some(LIVE_CHECKS))
        .or_else(|| path.strip_prefix("/readyz").zip(Some(READY_CHECKS)))?;
    if rest.is_empty() {
        Some(checks)
    } else {
        checks.chunks(1).find(|one| rest.strip_prefix('/') == Some(one[0]))
    }
}

/// The response to a probe before the node has started.
pub(crate) fn page_while_starting(path: &str) -> Option<Response<ReplyBody>> {
    const REASON: &str = "the member is starting: see its log";
    let (status, content_type, text) = match path {
        "/health" => {
            let (status, body) = health::page(Err(REASON.to_owned()));
            (status, JSON, body.into())
        }
        _ if path.starts_with("/livez") => (StatusCode::OK, TEXT, "ok\n".into()),
        _ if path.starts_with("/readyz") || path == "/metrics" => {
            (StatusCode::SERVICE_UNAVAILABLE, TEXT, REASON.into())
        }
        _ => return None,
    };
    Some(ReplyBody::whole(status, content_type, text))
}

pub(crate) fn not_found() -> Response<ReplyBody> {
    ReplyBody::whole(
        StatusCode::NOT_FOUND,
        TEXT,
        "not found: use /metrics, /health, /livez or /readyz\n".into(),
    )
}

/// A long page, which counts as memory of the port until it is sent.
struct Held(String, HeldMemory);

impl AsRef<[u8]> for Held {
    fn as_ref(&self) -> &[u8] {
        self.0.as_bytes()
    }
}

/// The response to a request for one of these pages.
pub(crate) async fn page(shared: &Shared, http: &HttpCall, request: &Parts) -> Option<Response<ReplyBody>> {
    if !matches!(request.method, Method::GET | Method::HEAD) {
        return None;
    }
    let query: Vec<&str> = request.uri.query().unwrap_or_default().split('&').collect();
    let (is_healthy, content_type, text) = match request.uri.path() {
        "/version" => (
            true,
            JSON,
            json!({ "etcdserver": ETCD_VERSION, "etcdcluster": ETCD_VERSION, "storage": ETCD_VERSION })
                .to_string(),
        ),
        "/metrics" => {
            let page = Held(metrics::render().await?, http.memory());
            match page.1.hold(page.0.len()) {
                Ok(()) => return Some(ReplyBody::whole(StatusCode::OK, PROMETHEUS, Bytes::from_owner(page))),
                Err(failure) => (false, TEXT, failure.reason),
            }
        }
        "/health" => {
            let probe = Probe::of_health(&request.uri);
            let is_full = probe == Probe::Healthy && shared.reached_quota().is_some();
            let quota = if is_full { Err("ALARM NOSPACE".to_owned()) } else { Ok(()) };
            let (status, body) = health::page(shared.node.probe(probe).await.and(quota));
            return Some(ReplyBody::whole(status, JSON, body.into()));
        }
        path => {
            let (is_healthy, text) = report(shared, http, checks_at(path)?, &query).await;
            (is_healthy, TEXT, text)
        }
    };
    let status = if is_healthy { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    Some(ReplyBody::whole(status, content_type, text.into()))
}

async fn report(shared: &Shared, http: &HttpCall, checks: &[&str], query: &[&str]) -> (bool, String) {
    let (mut is_healthy, mut lines) = (true, String::new());
    for check in
        checks.iter().filter(|check| !query.iter().any(|part| part.strip_prefix("exclude=") == Some(check)))
    {
        let result = run_check(shared, http, check).await;
        is_healthy &= result.is_ok();
        lines += &result
            .map_or_else(|reason| format!("[-]{check} failed: {reason}\n"), |()| format!("[+]{check} ok\n"));
    }
    match (is_healthy, query.iter().any(|part| part.starts_with("verbose"))) {
        (false, _) => (false, lines),
        (true, true) => (true, lines + "ok\n"),
        (true, false) => (true, "ok\n".to_owned()),
    }
}

async fn run_check(shared: &Shared, http: &HttpCall, check: &str) -> Result<(), String> {
    let node = &shared.node;
    let status = node.replica_status().await.map_err(|failure| failure.reason)?;
    match check {
        "data_corruption" if status.state == StateHealth::StatesDiffer => {
            Err("alarm activated: CORRUPT".to_owned())
        }
        "non_learner" if is_learner(shared, &status, status.raft.id) => {
            Err("not supported for learner".to_owned())
        }
        "serializable_read" => {
            node.probe(Probe::Live).await?;
            node.versioned_revision().map(drop).map_err(|failure| failure.reason)
        }
        "linearizable_read" => match node.unready_reason().await {
            Some(reason) => Err(reason),
            None => match node.confirm_read(http.node_call()).await {
                // Overload reaches all servers at once, and must not take them all out of service.
                Err(failure) if failure.code != Code::Overloaded => Err(failure.reason),
                _ => Ok(()),
            },
        },
        _ => Ok(()),
    }
}

fn grpc_health(shared: &Shared) -> GrpcHealth {
    GrpcHealth::new(&[""], shared.ready.clone(), shared.stop.clone())
}

/// The standard health check of gRPC, for the server as a whole.
pub(crate) fn check(call: &Call, request: &HealthCheckRequest) -> Result<HealthCheckResponse, Error> {
    match grpc_health(&call.shared).check(&request.service) {
        ServingStatus::SERVICE_UNKNOWN => Err(Error::new(Status::NotFound, "unknown service")),
        status => Ok(HealthCheckResponse { status: status.into() }),
    }
}

/// The result of [`check`], now and after each change.
pub(crate) fn watch(
    call: &Call,
    request: &HealthCheckRequest,
) -> impl Stream<Item = Result<HealthCheckResponse, Error>> + use<> {
    grpc_health(&call.shared)
        .watch(&request.service)
        .map(|status| Ok(HealthCheckResponse { status: status.into() }))
}
