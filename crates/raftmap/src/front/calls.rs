//! The calls of `map.proto` and `cluster.proto`, from message to message.

use std::future::Future;
use std::sync::Arc;
use std::time::{Duration, Instant};

use connectrpc::{InboundStream, RequestContext, Response, ServiceRequest, ServiceResult, ServiceStream};
use futures::StreamExt;
use raftmap_proto::v1;
use raftmap_raft::NodeId;
use raftmap_state::validate::InvalidRequest;
use raftmap_state::{Answer, MapName};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use super::access::Caller;
use super::arrival::Arrival;
use super::authorize::{CallerRights, ProtectedNode};
use super::budget::{Budget, Share};
use super::gate::Deadline;
use super::meters::{Kind, Meters};
use super::sizes::Counted;
use super::{ClientPortConfig, backup, convert, pipeline, scan, status, watch};
use crate::api::{
    Checked, Code, Failure, FailureOutcome, GetValueInput, MapsView, MembersChange, ReadAndWrite, WriteInput,
};
use crate::observe::traces::Tracer;
use crate::users::Rights;

/// The state that all calls share.
pub(super) struct Calls<N> {
    pub(super) node: ProtectedNode<N>,
    pub(super) config: Arc<ClientPortConfig>,
    pub(super) meters: Arc<Meters>,
    /// Limits concurrent scans, each of which holds a snapshot.
    pub(super) scans: Arc<Semaphore>,
    pub(super) watches: Arc<Semaphore>,
    /// Memory for the unsent messages of watches. It is separate from that of requests, so that slow watchers do not
    /// block these.
    pub(super) watch_budget: Arc<Budget>,
    /// Limits concurrent backups, each of which holds a snapshot.
    pub(super) backups: Arc<Semaphore>,
    /// Cancelled when the server stops. Streams then accept no more requests.
    pub(super) stop: CancellationToken,
}

impl<N: ReadAndWrite> Calls<N> {
    pub(super) async fn get(
        &self,
        caller_rights: CallerRights<'_>,
        input: Checked<GetValueInput>,
    ) -> Result<v1::GetResponse, Failure> {
        let request_id = input.input().call.request_id.clone();
        Ok(convert::get_response(request_id, self.node.authorize(caller_rights).get_value(input).await?))
    }

    /// Like [`Self::get`], but reads from an existing view.
    pub(super) fn get_from_view(
        &self,
        caller_rights: CallerRights<'_>,
        view: &MapsView,
        input: &Checked<GetValueInput>,
    ) -> Result<v1::GetResponse, Failure> {
        let answer = self.node.authorize(caller_rights).get_value_in(view, input)?;
        Ok(convert::get_response(input.input().call.request_id.clone(), answer))
    }

    /// Executes a write. Returns the result with the request ID.
    async fn write(
        &self,
        caller_rights: CallerRights<'_>,
        input: Checked<WriteInput>,
        wait: Duration,
    ) -> Result<(String, Answer), Failure> {
        let request_id = input.input().call.request_id.clone();
        let node = self.node.authorize(caller_rights);
        let write = node.write(input, wait);
        let answer = if wait.is_zero() { write.await } else { self.unless_stopped(write).await };
        Ok((request_id, answer?))
    }

    /// Fails a waiting write when the server stops.
    pub(super) async fn unless_stopped<T>(
        &self,
        write: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        tokio::select! {
            done = write => done,
            () = self.stop.cancelled() => {
                let reason = "this server is shutting down: retry on another server";
                Err(Failure::unknown(Code::ShuttingDown, reason))
            }
        }
    }

    /// Returns one page, up to the size limit of responses. `share` counts it until it is sent.
    async fn watch_page(
        &self,
        caller_rights: CallerRights<'_>,
        request: v1::WatchRequest,
        arrival: &Arrival,
        share: &Share,
    ) -> Result<v1::WatchResponse, Failure> {
        let (map, input, wait) = convert::watch(request, arrival)?;
        let ranges = input.watch.ranges.clone();
        let mut pages = self.node.authorize(caller_rights).watch(map.clone(), input).await?;
        let bytes_max = self.node.limits().answer_bytes_max as usize;
        let next = watch::next_message(&mut pages, share, bytes_max, wait);
        let (message, _) = self.unless_stopped(next).await?;
        caller_rights.caller.check_watch(&map, &ranges)?;
        Ok(message)
    }

    /// Returns one page, up to the size limit of responses. Its snapshot is released when this returns.
    async fn scan_page(
        &self,
        caller_rights: CallerRights<'_>,
        request: v1::ScanRequest,
        arrival: &Arrival,
    ) -> Result<v1::ScanResponse, Failure> {
        if request.elements {
            let reason = "needs Scan, because a page could end within the elements of a key";
            return Err(InvalidRequest::Number { field: "elements", reason }.into());
        }
        let limits = self.node.limits();
        let input = convert::scan(request, limits.answer_bytes_max, arrival, limits)?;
        let (map, range) = (input.map().clone(), input.input().scan.clone());
        let request_id = input.input().call.request_id.clone();
        let mut pages = self.node.authorize(caller_rights).scan(input).await?;
        let page = pages.next().await;
        caller_rights.caller.check_scan(&map, &range)?;
        match page {
            Some(page) => Ok(convert::scan_response(request_id, page?)),
            None => Err(Failure::not_applied(Code::Unspecified, "the scan returned no page")),
        }
    }

    async fn open_session(
        &self,
        caller_rights: CallerRights<'_>,
        request: v1::OpenSessionRequest,
        arrival: &Arrival,
    ) -> Result<v1::OpenSessionResponse, Failure> {
        MapName::new(&request.map)?;
        let call = convert::call(request.request_id, arrival)?;
        let request_id = call.request_id.clone();
        Ok(convert::open_session_response(
            request_id,
            &self.node.authorize(caller_rights).open_session(call).await?,
        ))
    }

    async fn maps(
        &self,
        caller_rights: CallerRights<'_>,
        request: v1::MapsRequest,
        arrival: &Arrival,
    ) -> Result<v1::MapsResponse, Failure> {
        let call = convert::call(request.request_id, arrival)?;
        let request_id = call.request_id.clone();
        Ok(convert::maps_response(request_id, &self.node.authorize(caller_rights).maps(call).await?))
    }

    async fn members(
        &self,
        caller_rights: CallerRights<'_>,
        request: v1::MembersRequest,
        arrival: &Arrival,
    ) -> Result<v1::MembersResponse, Failure> {
        let call = convert::call(request.request_id, arrival)?;
        let request_id = call.request_id.clone();
        Ok(v1::MembersResponse { request_id, ..self.node.authorize(caller_rights).members(call).await? })
    }

    pub(super) async fn status(
        &self,
        caller_rights: CallerRights<'_>,
        request: v1::StatusRequest,
        arrival: &Arrival,
    ) -> Result<v1::StatusResponse, Failure> {
        let call = convert::call(request.request_id, arrival)?;
        let request_id = call.request_id.clone();
        Ok(v1::StatusResponse { request_id, ..self.node.authorize(caller_rights).status(call).await? })
    }

    async fn add_member(
        &self,
        caller_rights: CallerRights<'_>,
        request: v1::AddMemberRequest,
        arrival: &Arrival,
    ) -> Result<v1::AddMemberResponse, Failure> {
        let call = convert::call(request.request_id.clone(), arrival)?;
        let change = MembersChange::Add(convert::introduction(request)?);
        let request_id = call.request_id.clone();
        self.node.authorize(caller_rights).change_members(change, call).await?;
        Ok(v1::AddMemberResponse { request_id })
    }

    async fn remove_member(
        &self,
        caller_rights: CallerRights<'_>,
        request: v1::RemoveMemberRequest,
        arrival: &Arrival,
    ) -> Result<v1::RemoveMemberResponse, Failure> {
        let call = convert::call(request.request_id, arrival)?;
        let request_id = call.request_id.clone();
        self.node
            .authorize(caller_rights)
            .change_members(MembersChange::Remove(NodeId(request.id)), call)
            .await?;
        Ok(v1::RemoveMemberResponse { request_id })
    }

    /// The deadline and trace of a call.
    pub(super) fn arrival(&self, ctx: &RequestContext, request_id: &str) -> Arrival {
        let traceparent = || ctx.headers().get("traceparent").and_then(|value| value.to_str().ok());
        Arrival::new(&self.config.tracer, deadline(ctx), traceparent, request_id)
    }

    /// Runs a request, and records it in metrics, logs and traces.
    pub(super) async fn observed<T>(
        &self,
        kind: Kind,
        caller: &Caller,
        request_id: &str,
        arrival: &Arrival,
        request: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let mut running_call =
            RunningCall { tracer: &self.config.tracer, kind, request_id, arrival: Some(arrival) };
        let result = request.await;
        running_call.arrival = None;
        self.observe(kind, caller, request_id, arrival, result.as_ref().err());
        result
    }

    /// Records a finished request in metrics, logs and traces.
    pub(super) fn observe(
        &self,
        kind: Kind,
        caller: &Caller,
        request_id: &str,
        arrival: &Arrival,
        failure: Option<&Failure>,
    ) {
        match failure {
            None => self.meters.answered(kind, caller, request_id, arrival.since),
            Some(failure) => self.meters.failed(kind, caller, request_id, failure),
        }
        arrival.answered(&self.config.tracer, kind.name(), request_id, failure);
    }

    /// Runs an operator's request, and records it in the audit log.
    async fn audited<T>(
        &self,
        kind: Kind,
        ctx: &RequestContext,
        request_id: &str,
        about: String,
        request: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let result = request.await;
        self.meters.admin(kind, caller(ctx), request_id, &about, result.as_ref().err());
        result
    }

    /// Like [`Self::observed`], for unary calls. The response is counted until it is sent.
    pub(super) async fn unary<T: Counted>(
        &self,
        kind: Kind,
        ctx: &RequestContext,
        request_id: &str,
        arrival: &Arrival,
        request: impl Future<Output = Result<T, Failure>>,
    ) -> ServiceResult<T> {
        let held = async {
            let answer = request.await?;
            share(ctx).grow(answer.counted_bytes()).map_err(|failure| unsent(kind, failure))?;
            Ok(answer)
        };
        let result = self.observed(kind, caller(ctx), request_id, arrival, held).await;
        result.map(Response::new).map_err(|failure| status::error(&failure))
    }
}

/// A running request. It is dropped early if its caller disconnects; this ends its span then.
struct RunningCall<'a> {
    tracer: &'a Tracer,
    kind: Kind,
    request_id: &'a str,
    arrival: Option<&'a Arrival>,
}

impl Drop for RunningCall<'_> {
    fn drop(&mut self) {
        if let Some(arrival) = self.arrival {
            arrival.given_up(self.tracer, self.kind.name(), self.request_id);
        }
    }
}

/// Describes the server to add, for the audit log.
fn describe_addition(request: &v1::AddMemberRequest) -> String {
    let Some(member) = request.member.as_option() else { return String::new() };
    let replaced =
        if request.replaces > 0 { format!(" in place of {}", request.replaces) } else { String::new() };
    let (peers, clients) = (convert::excerpt(&member.peer_address), convert::excerpt(&member.client_address));
    format!("server {} at {peers}, {clients}{replaced}", member.id)
}

/// The failure for a request that ran, but whose response could not be kept. The client can retry it; a write with the
/// same session tag.
pub(super) fn unsent(kind: Kind, failure: Failure) -> Failure {
    let outcome = if kind.is_read() { FailureOutcome::NotApplied } else { FailureOutcome::Unknown };
    Failure { outcome, ..failure }
}

/// The caller of a request.
fn caller(ctx: &RequestContext) -> &Caller {
    ctx.extensions().get().expect("the gate puts the caller into every request")
}

/// The caller of a request, and its rights.
pub(super) fn caller_rights(ctx: &RequestContext) -> CallerRights<'_> {
    let rights: &Arc<Rights> = ctx.extensions().get().expect("the gate puts rights into every request");
    CallerRights { caller: caller(ctx), rights }
}

/// The memory that is reserved for the request and its response.
fn share(ctx: &RequestContext) -> &Arc<Share> {
    ctx.extensions().get().expect("the gate puts a share into every request")
}

fn deadline(ctx: &RequestContext) -> Instant {
    let Deadline(deadline) = ctx.extensions().get().expect("the gate puts a deadline into every request");
    *deadline
}

/// Implements the services of `connectrpc`.
pub(super) struct Service<N>(pub(super) Arc<Calls<N>>);

impl<N> Clone for Service<N> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

#[allow(refining_impl_trait, reason = "the messages themselves are what is answered")]
impl<N: ReadAndWrite> v1::Map for Service<N> {
    async fn get(
        &self,
        ctx: RequestContext,
        request: ServiceRequest<'_, v1::GetRequest>,
    ) -> ServiceResult<v1::GetResponse> {
        let arrival = &self.0.arrival(&ctx, request.request_id);
        let message = request.to_owned_message();
        let call = async {
            self.0.get(caller_rights(&ctx), convert::get(message, arrival, self.0.node.limits())?).await
        };
        self.0.unary(Kind::Get, &ctx, request.request_id, arrival, call).await
    }

    async fn put(
        &self,
        ctx: RequestContext,
        request: ServiceRequest<'_, v1::PutRequest>,
    ) -> ServiceResult<v1::PutResponse> {
        let arrival = &self.0.arrival(&ctx, request.request_id);
        let message = request.to_owned_message();
        let call = async {
            let (request_id, answer) = self
                .0
                .write(
                    caller_rights(&ctx),
                    convert::put(message, arrival, self.0.node.limits())?,
                    Duration::ZERO,
                )
                .await?;
            Ok(convert::put_response(request_id, answer.into_put()))
        };
        self.0.unary(Kind::Put, &ctx, request.request_id, arrival, call).await
    }

    async fn delete(
        &self,
        ctx: RequestContext,
        request: ServiceRequest<'_, v1::DeleteRequest>,
    ) -> ServiceResult<v1::DeleteResponse> {
        let arrival = &self.0.arrival(&ctx, request.request_id);
        let message = request.to_owned_message();
        let call = async {
            let (request_id, answer) = self
                .0
                .write(
                    caller_rights(&ctx),
                    convert::delete(message, arrival, self.0.node.limits())?,
                    Duration::ZERO,
                )
                .await?;
            Ok(convert::delete_response(request_id, answer.into_delete()))
        };
        self.0.unary(Kind::Delete, &ctx, request.request_id, arrival, call).await
    }

    async fn drop_map(
        &self,
        ctx: RequestContext,
        request: ServiceRequest<'_, v1::DropMapRequest>,
    ) -> ServiceResult<v1::DropMapResponse> {
        let arrival = &self.0.arrival(&ctx, request.request_id);
        let message = request.to_owned_message();
        let call = async {
            let write = convert::drop_map(message, arrival, self.0.node.limits())?;
            let (request_id, answer) = self.0.write(caller_rights(&ctx), write, Duration::ZERO).await?;
            Ok(convert::drop_map_response(request_id, answer.into_map_dropped()))
        };
        self.0.unary(Kind::DropMap, &ctx, request.request_id, arrival, call).await
    }

    async fn maps(
        &self,
        ctx: RequestContext,
        request: ServiceRequest<'_, v1::MapsRequest>,
    ) -> ServiceResult<v1::MapsResponse> {
        let arrival = &self.0.arrival(&ctx, request.request_id);
        let call = self.0.maps(caller_rights(&ctx), request.to_owned_message(), arrival);
        self.0.unary(Kind::Maps, &ctx, request.request_id, arrival, call).await
    }

    async fn txn(
        &self,
        ctx: RequestContext,
        request: ServiceRequest<'_, v1::TxnRequest>,
    ) -> ServiceResult<v1::TxnResponse> {
        let arrival = &self.0.arrival(&ctx, request.request_id);
        let message = request.to_owned_message();
        let call = async {
            let (txn, wait) = convert::txn_and_wait(message, arrival, self.0.node.limits())?;
            let (request_id, answer) = self.0.write(caller_rights(&ctx), txn, wait).await?;
            Ok(convert::txn_response(request_id, answer.into_txn()))
        };
        self.0.unary(Kind::Txn, &ctx, request.request_id, arrival, call).await
    }

    async fn scan(
        &self,
        ctx: RequestContext,
        request: ServiceRequest<'_, v1::ScanRequest>,
    ) -> ServiceResult<ServiceStream<v1::ScanResponse>> {
        let arrival = &self.0.arrival(&ctx, request.request_id);
        let call = scan::open(&self.0, caller(&ctx), request.to_owned_message(), arrival);
        let pages = self.0.observed(Kind::Scan, caller(&ctx), request.request_id, arrival, call).await;
        pages.map(Response::new).map_err(|failure| status::error(&failure))
    }

    async fn scan_page(
        &self,
        ctx: RequestContext,
        request: ServiceRequest<'_, v1::ScanRequest>,
    ) -> ServiceResult<v1::ScanResponse> {
        let arrival = &self.0.arrival(&ctx, request.request_id);
        let call = self.0.scan_page(caller_rights(&ctx), request.to_owned_message(), arrival);
        self.0.unary(Kind::ScanPage, &ctx, request.request_id, arrival, call).await
    }

    async fn watch(
        &self,
        ctx: RequestContext,
        request: ServiceRequest<'_, v1::WatchRequest>,
    ) -> ServiceResult<ServiceStream<v1::WatchResponse>> {
        let arrival = &self.0.arrival(&ctx, request.request_id);
        let call = watch::open(&self.0, caller(&ctx), request.to_owned_message(), arrival);
        let pages = self.0.observed(Kind::Watch, caller(&ctx), request.request_id, arrival, call).await;
        pages.map(Response::new).map_err(|failure| status::error(&failure))
    }

    async fn watch_page(
        &self,
        ctx: RequestContext,
        request: ServiceRequest<'_, v1::WatchRequest>,
    ) -> ServiceResult<v1::WatchResponse> {
        let arrival = &self.0.arrival(&ctx, request.request_id);
        let call = self.0.watch_page(caller_rights(&ctx), request.to_owned_message(), arrival, share(&ctx));
        let page = self.0.observed(Kind::WatchPage, caller(&ctx), request.request_id, arrival, call).await;
        page.map(Response::new).map_err(|failure| status::error(&failure))
    }

    async fn open_session(
        &self,
        ctx: RequestContext,
        request: ServiceRequest<'_, v1::OpenSessionRequest>,
    ) -> ServiceResult<v1::OpenSessionResponse> {
        let arrival = &self.0.arrival(&ctx, request.request_id);
        let call = self.0.open_session(caller_rights(&ctx), request.to_owned_message(), arrival);
        self.0.unary(Kind::OpenSession, &ctx, request.request_id, arrival, call).await
    }

    async fn pipeline(
        &self,
        ctx: RequestContext,
        requests: InboundStream<v1::PipelineRequest>,
    ) -> ServiceResult<ServiceStream<v1::PipelineResponse>> {
        Ok(Response::new(pipeline::open(Arc::clone(&self.0), caller(&ctx), share(&ctx), requests)))
    }
}

#[allow(refining_impl_trait, reason = "the messages themselves are what is answered")]
impl<N: ReadAndWrite> v1::Cluster for Service<N> {
    async fn members(
        &self,
        ctx: RequestContext,
        request: ServiceRequest<'_, v1::MembersRequest>,
    ) -> ServiceResult<v1::MembersResponse> {
        let arrival = &self.0.arrival(&ctx, request.request_id);
        let call = self.0.members(caller_rights(&ctx), request.to_owned_message(), arrival);
        self.0.unary(Kind::Members, &ctx, request.request_id, arrival, call).await
    }

    async fn status(
        &self,
        ctx: RequestContext,
        request: ServiceRequest<'_, v1::StatusRequest>,
    ) -> ServiceResult<v1::StatusResponse> {
        let arrival = &self.0.arrival(&ctx, request.request_id);
        let call = self.0.status(caller_rights(&ctx), request.to_owned_message(), arrival);
        self.0.unary(Kind::Status, &ctx, request.request_id, arrival, call).await
    }
    async fn add_member(
        &self,
        ctx: RequestContext,
        request: ServiceRequest<'_, v1::AddMemberRequest>,
    ) -> ServiceResult<v1::AddMemberResponse> {
        let request_message = request.to_owned_message();
        let about = describe_addition(&request_message);
        let arrival = &self.0.arrival(&ctx, request.request_id);
        let call = self.0.add_member(caller_rights(&ctx), request_message, arrival);
        let call = self.0.audited(Kind::AddMember, &ctx, request.request_id, about, call);
        self.0.unary(Kind::AddMember, &ctx, request.request_id, arrival, call).await
    }

    async fn remove_member(
        &self,
        ctx: RequestContext,
        request: ServiceRequest<'_, v1::RemoveMemberRequest>,
    ) -> ServiceResult<v1::RemoveMemberResponse> {
        let arrival = &self.0.arrival(&ctx, request.request_id);
        let call = self.0.remove_member(caller_rights(&ctx), request.to_owned_message(), arrival);
        let about = format!("server {}", request.id);
        let call = self.0.audited(Kind::RemoveMember, &ctx, request.request_id, about, call);
        self.0.unary(Kind::RemoveMember, &ctx, request.request_id, arrival, call).await
    }

    async fn backup(
        &self,
        ctx: RequestContext,
        request: ServiceRequest<'_, v1::BackupRequest>,
    ) -> ServiceResult<ServiceStream<v1::BackupResponse>> {
        let arrival = &self.0.arrival(&ctx, request.request_id);
        let call = backup::open(&self.0, caller(&ctx), request.to_owned_message(), arrival);
        let call = self.0.audited(Kind::Backup, &ctx, request.request_id, String::new(), call);
        let parts = self.0.observed(Kind::Backup, caller(&ctx), request.request_id, arrival, call).await;
        parts.map(Response::new).map_err(|failure| status::error(&failure))
    }
}
