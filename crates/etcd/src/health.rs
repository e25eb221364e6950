//! Health checks and the version. They need no token.

use http::request::Parts;
use http::{Method, Response, StatusCode};
use raftmap_proto::health::health_check_response::ServingStatus;
use raftmap_proto::health::{HealthCheckRequest, HealthCheckResponse};
use serde_json::json;

use crate::call::Call;
use crate::error::{Error, Status};
use crate::shared::Shared;
use crate::wire::ReplyBody;

/// The version of etcd whose API this port serves. Clients choose paths and features by it, and kubeadm refuses old
/// ones.
pub(crate) const ETCD_VERSION: &str = "3.7.0";
const ETCD_CLUSTER_VERSION: &str = "3.7.0";

const JSON: &str = "application/json";
const TEXT: &str = "text/plain; charset=utf-8";

/// Whether a path is that of a health check or of the status.
pub(crate) fn is_probe(path: &str) -> bool {
    matches!(
        path,
        "/version"
            | "/health"
            | "/livez"
            | "/readyz"
            | "/grpc.health.v1.Health/Check"
            | "/etcdserverpb.Maintenance/Status"
            | "/etcdserverpb.Maintenance/Alarm"
            | "/v3/maintenance/status"
    )
}

/// The response to a request for `/version`, `/health`, `/livez` or `/readyz`.
pub(crate) async fn page(shared: &Shared, request: &Parts) -> Option<Response<ReplyBody>> {
    if !matches!(request.method, Method::GET | Method::HEAD) {
        return None;
    }
    // With this, etcd does not check for a leader, which is what a liveness probe wants.
    let is_local =
        request.uri.query().is_some_and(|query| query.split('&').any(|it| it == "serializable=true"));
    let unready = async || if is_local { None } else { shared.node.unready_reason().await };
    let (status, content_type, text) = match request.uri.path() {
        "/version" => {
            let versions = json!({ "etcdserver": ETCD_VERSION, "etcdcluster": ETCD_CLUSTER_VERSION });
            (StatusCode::OK, JSON, versions.to_string())
        }
        "/health" => match unready().await {
            None => (StatusCode::OK, JSON, json!({ "health": "true", "reason": "" }).to_string()),
            Some(reason) => (
                StatusCode::SERVICE_UNAVAILABLE,
                JSON,
                json!({ "health": "false", "reason": reason }).to_string(),
            ),
        },
        "/livez" => (StatusCode::OK, TEXT, "ok\n".to_owned()),
        "/readyz" => match unready().await {
            None => (StatusCode::OK, TEXT, "ok\n".to_owned()),
            Some(reason) => (StatusCode::SERVICE_UNAVAILABLE, TEXT, reason + "\n"),
        },
        _ => return None,
    };
    Some(ReplyBody::whole(status, content_type, text.into()))
}

/// The standard health check of gRPC, for the server as a whole.
pub(crate) fn check(call: &Call, request: &HealthCheckRequest) -> Result<HealthCheckResponse, Error> {
    if !request.service.is_empty() {
        return Err(Error::new(Status::NotFound, "unknown service"));
    }
    let status = if call.shared.is_ready() { ServingStatus::SERVING } else { ServingStatus::NOT_SERVING };
    Ok(HealthCheckResponse { status: status.into() })
}
