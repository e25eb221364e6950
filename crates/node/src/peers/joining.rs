//! The question of a server that has no data directory yet, or only a copy: which cluster is this, and how is it?

use bytes::Bytes;
use futures::future::BoxFuture;
use http::{Request, Response, StatusCode};
use tokio::time::timeout;

use super::connection::{Call, Connection};
use super::grpc::Rpc;
use super::limits::PeerLimits;
use super::security::{Protocol, Security, host_of};
use super::stream_end::CLOSE_TIMEOUT;
use crate::reach;

const PATH: &str = "/raftmap/cluster";
/// The peer address of the server that asks.
const FROM: &str = "raftmap-peer-address";
const ANSWER_BYTES_MAX: usize = 1 << 20;

/// Returns the answer, or why there is none.
pub type DescribeCluster = Box<dyn Fn() -> BoxFuture<'static, Result<Bytes, String>> + Send + Sync>;

/// The peer address of the sender, if a request is this question.
pub(super) fn sender<B>(request: &Request<B>) -> Option<&str> {
    request.headers().get(FROM).filter(|_| request.uri().path() == PATH)?.to_str().ok()
}

pub(super) async fn answer(connection: Connection, (_, mut respond): Call, answer: Result<Bytes, String>) {
    let mut head = Response::new(());
    let body = answer.unwrap_or_else(|reason| {
        *head.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
        reason.into()
    });
    if respond.send_response(head, false).and_then(|mut stream| stream.send_data(body, true)).is_ok() {
        connection.finish(CLOSE_TIMEOUT).await;
    }
}

/// Asks the server at `address` to describe its cluster. `own` is the peer address of the caller.
///
/// # Errors
/// Fails with the reason why there is no answer.
pub fn ask_for_cluster<'a>(
    security: &'a Security,
    address: &'a str,
    own: &'a str,
) -> BoxFuture<'a, Result<Vec<u8>, String>> {
    let limits = PeerLimits::default();
    let wait_max = limits.handshake_timeout;
    let ask = async move {
        let socket = reach::connect(address, 0).await?;
        let Protocol::Http2(io) = security.connect(socket, host_of(address), Rpc::Snapshot).await?.protocol
        else {
            return Err("it has chosen a protocol that was not offered".to_owned());
        };
        let broken = |error: h2::Error| format!("{error}{}", security.hint());
        let (_connection, requests) = Connection::of_dialed(io, &limits).await.map_err(broken)?;
        let request = Request::get(format!("{}://{address}{PATH}", security.scheme())).header(FROM, own);
        let request = request.body(()).map_err(|error| error.to_string())?;
        let (response, _) =
            requests.ready().await.map_err(broken)?.send_request(request, true).map_err(broken)?;
        let (head, mut body) = response.await.map_err(broken)?.into_parts();
        let mut answer = Vec::new();
        while answer.len() < ANSWER_BYTES_MAX
            && let Some(data) = body.data().await
        {
            answer.extend_from_slice(&data.map_err(broken)?);
        }
        match head.status {
            StatusCode::OK if !answer.is_empty() => Ok(answer),
            StatusCode::SERVICE_UNAVAILABLE => Err(String::from_utf8_lossy(&answer).into_owned()),
            _ => Err("it is not raftmap in place of etcd".to_owned()),
        }
    };
    Box::pin(
        async move { timeout(wait_max, ask).await.unwrap_or_else(|_| Err("it does not respond".to_owned())) },
    )
}
