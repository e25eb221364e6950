//! Collects the status of all servers, since a follower knows little about the others. The server that receives the
//! request asks the others at their client ports, with its own certificate. If a server responds that authentication is
//! required, it retries with the token of the user who made the request.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use buffa::Message;
use bytes::Bytes;
use connectrpc::{RequestContext, ServiceRequest, ServiceResult};
use futures::future::join_all;
use http::uri::PathAndQuery;
use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode, header};
use raftmap_client::{CLUSTER_HEADER, HttpConnection, ReportedIdentity};
use raftmap_proto::v1;
use raftmap_state::locked;
use tokio::time::timeout;

use super::History;
use crate::api::{Failure, ReadAndWrite};
use crate::front::own_api::calls::{Calls, caller_rights};
use crate::front::own_api::services::service::Service;
use crate::front::port::meters::Kind;

/// Time limit for the other servers. It is short, because users often open the console when a server does not respond.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(700);

const OVERVIEW: &str = "/raftmap.v1.Console/Overview";

pub(in crate::front) struct Overview<N> {
    calls: Arc<Calls<N>>,
    history: Arc<History>,
    others: Others<N>,
}

impl<N: ReadAndWrite> Overview<N> {
    pub(in crate::front) fn new(calls: Service<N>, node: Arc<N>, history: Arc<History>) -> Self {
        Self { calls: calls.0, history, others: Others { node, connections: Mutex::default() } }
    }

    async fn answer(
        &self,
        ctx: &RequestContext,
        request: v1::OverviewRequest,
        own: impl Future<Output = Result<v1::StatusResponse, Failure>>,
    ) -> Result<v1::OverviewResponse, Failure> {
        let status = own.await?;
        let span = Duration::from_millis(request.history_ms.into());
        let request_id = status.request_id.clone();
        let others = if request.alone {
            Vec::new()
        } else {
            let authorization = ctx.headers().get(header::AUTHORIZATION);
            self.others.ask(&status, request.history_ms, authorization).await
        };
        let own = v1::ServerView { status: status.into(), history: self.history.last(span) };
        Ok(v1::OverviewResponse { request_id, servers: std::iter::once(own).chain(others).collect() })
    }
}

#[allow(refining_impl_trait, reason = "the responses are plain messages")]
impl<N: ReadAndWrite> v1::Console for Overview<N> {
    async fn overview(
        &self,
        ctx: RequestContext,
        request: ServiceRequest<'_, v1::OverviewRequest>,
    ) -> ServiceResult<v1::OverviewResponse> {
        let arrival = &self.calls.arrival(&ctx, request.request_id);
        let message = request.to_owned_message();
        let status_request = v1::StatusRequest { request_id: message.request_id.clone() };
        let own = self.calls.status(caller_rights(&ctx), status_request, arrival);
        let call = self.answer(&ctx, message, own);
        self.calls.unary(Kind::Overview, &ctx, request.request_id, arrival, pin!(call)).await
    }
}

/// The other servers, with the connections to those that responded.
struct Others<N> {
    node: Arc<N>,
    connections: Mutex<BTreeMap<String, Arc<HttpConnection>>>,
}

impl<N: ReadAndWrite> Others<N> {
    /// Returns the status of the servers that respond in time.
    async fn ask(
        &self,
        status: &v1::StatusResponse,
        history_ms: u32,
        authorization: Option<&HeaderValue>,
    ) -> Vec<v1::ServerView> {
        let others = status.members.iter().filter(|member| member.id != status.answered_by);
        let asked = others.filter(|member| !member.client_address.is_empty()).map(|member| async move {
            let address = &member.client_address;
            let answer = timeout(RESPONSE_TIMEOUT, self.ask_one(address, history_ms, authorization))
                .await
                .ok()
                .flatten();
            if answer.is_none() {
                locked(&self.connections).remove(address);
            }
            // Another server may use that address.
            answer.filter(|view| {
                view.status.as_option().is_some_and(|reported| reported.answered_by == member.id)
            })
        });
        join_all(asked).await.into_iter().flatten().collect()
    }

    async fn ask_one(
        &self,
        address: &str,
        history_ms: u32,
        authorization: Option<&HeaderValue>,
    ) -> Option<v1::ServerView> {
        let connection = self.connection(address).await?;
        // With `alone`, the other server reports only its own status and asks no further servers.
        let request = v1::OverviewRequest { history_ms, alone: true, ..Default::default() };
        let cluster = self.node.cluster_identity();
        let mut response = post(&connection, cluster, &request, None).await?;
        if response.status() == StatusCode::UNAUTHORIZED && authorization.is_some() {
            response = post(&connection, cluster, &request, authorization).await?;
        }
        if response.status() != StatusCode::OK {
            return None;
        }
        let reported = v1::OverviewResponse::decode_from_slice(response.body()).ok()?;
        let mut view = reported.servers.into_iter().next()?;
        view.history.retain(|sample| sample.leads);
        Some(view)
    }

    async fn connection(&self, address: &str) -> Option<Arc<HttpConnection>> {
        let open = locked(&self.connections).get(address).filter(|open| !open.is_closed()).cloned();
        if open.is_some() {
            return open;
        }
        let node = Arc::clone(&self.node);
        // This reads certificates from files.
        let security = tokio::task::spawn_blocking(move || node.security_of_calls()).await.ok()??;
        let opened = HttpConnection::open(address, &security).await.ok()?;
        let opened = Arc::new(opened);
        locked(&self.connections).insert(address.to_owned(), Arc::clone(&opened));
        Some(opened)
    }
}

async fn post(
    connection: &HttpConnection,
    cluster: Option<u128>,
    request: &v1::OverviewRequest,
    authorization: Option<&HeaderValue>,
) -> Option<Response<Bytes>> {
    let mut headers = HeaderMap::new();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/proto"));
    headers.insert(HeaderName::from_static("connect-protocol-version"), HeaderValue::from_static("1"));
    if let Some(authorization) = authorization {
        headers.insert(header::AUTHORIZATION, authorization.clone());
    }
    if let Some(cluster) = cluster.and_then(|id| ReportedIdentity::Known(id).to_header()) {
        headers.insert(CLUSTER_HEADER, cluster);
    }
    let body = request.encode_to_vec().into();
    connection.post(PathAndQuery::from_static(OVERVIEW), headers, body).await.ok()
}
