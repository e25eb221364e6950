//! Handles each HTTP request before and after its call: checks rights, sets limits and the deadline, and adds details
//! to errors.
//!
//! `cluster_check` and `encodings` refuse requests that are for another cluster or compressed. `plain_http` and
//! `unary` run calls with one response, and `response_body` holds what is not sent yet.

pub(super) mod cluster_check;
mod encodings;
pub(crate) mod plain_http;
mod response_body;
mod unary;

use std::pin::pin;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use connectrpc::dispatcher::{RequestStream, StreamingResult, UnaryResult};
use connectrpc::{
    CodecFormat, CompressionRegistry, ConnectError, ConnectRpcBody, ConnectRpcService, Dispatcher,
    EncodedStream, IdempotencyLevel, Limits, MethodDescriptor, MethodKind, Payload, Protocol, RequestContext,
    RequestProtocol,
};
use futures::{FutureExt, StreamExt};
use http::header;
use http::request::Parts;
use http::{HeaderMap, HeaderName, Method, Request, Response, StatusCode, Uri};
use http_body_util::{BodyExt, Full, combinators::UnsyncBoxBody};
use hyper::body::Incoming;
use raftmap_client::CLUSTER_HEADER;
use tower_service::Service;

use self::cluster_check::{ClusterCheck, MEMBERS};
use self::plain_http::KeyRequest;
use self::response_body::{Content, GRPC_STATUS, ResponseBody};
use self::unary::UnaryCall;
use super::calls::Calls;
use super::calls::admitted::Admitted;
use super::console;
use crate::api::{Call, Code, Failure, FailureOutcome, ReadAndWrite, by_deadline};
use crate::front::port::callers::access::Caller;
use crate::front::port::client_text::excerpt;
use crate::front::port::http::encoded::{EncodedSizes, SizeLimit};
use crate::front::port::http::handler::{AnyBody, Handler, Responding, any_body, responding};
use crate::front::port::http::{body, timeouts};
use crate::front::port::memory::budget::{Budget, Reservation};
use crate::front::port::memory::stall::Stall;
use crate::front::port::status;
use crate::users::Rights;

/// A request that has passed all checks.
struct CheckedRequest {
    method: MethodDescriptor,
    /// `None`: the messages of a stream stay in its body.
    message: Option<Bytes>,
    rights: Arc<Rights>,
}

/// A body that is still being received, or one that was read completely.
type RequestBody = UnsyncBoxBody<Bytes, hyper::Error>;

/// Path prefix of the standard gRPC services.
const STANDARD_PREFIX: &str = "/grpc.";

const COMMIT_PATHS: [&str; 2] = ["/raftmap.v1.Transactions/Commit", "/raftmap.v1.RangeTransactions/Commit"];

/// Memory limit for all requests to these services, and for the status, together.
const STANDARD_BYTES_MAX: usize = 16 << 20;

/// Handles the requests of all connections.
pub(crate) struct Gate<D, N> {
    service: ConnectRpcService<WithErrorDetails<D>>,
    calls: Arc<Calls<N>>,
    cluster: ClusterCheck<N>,
    budget: Arc<Budget>,
    /// Separate from `budget`: a server whose memory is full of requests to the map is busy, not failed, and still
    /// responds to health checks.
    standard_budget: Arc<Budget>,
    sizes: EncodedSizes,
}

impl<D: Dispatcher, N: ReadAndWrite> Gate<D, N> {
    pub(crate) fn new(
        services: D,
        calls: Arc<Calls<N>>,
        cluster: ClusterCheck<N>,
        sizes: EncodedSizes,
        budget: Arc<Budget>,
    ) -> Self {
        // By default, it would compress responses if any crate of the program enables that feature of connectrpc.
        let service =
            ConnectRpcService::new(WithErrorDetails(services)).with_compression(CompressionRegistry::new());
        let standard_budget = Budget::new(STANDARD_BYTES_MAX);
        Self { service, calls, cluster, budget, standard_budget, sizes }
    }

    /// Handles one request.
    async fn respond(
        self: Arc<Self>,
        mut caller: Caller,
        mut parts: Parts,
        mut body: Incoming,
        stall: Arc<Stall>,
    ) -> Response<ResponseBody> {
        let timeout = timeouts::take(&mut parts.headers).unwrap_or(self.calls.config.request_timeout);
        let deadline = Instant::now() + timeout.min(self.calls.config.request_timeout_max);
        if parts.uri.path().starts_with(plain_http::PREFIX) {
            let share = self.budget.share(&stall);
            // Boxed, so that the future of other requests is small.
            let response = Box::pin(self.respond_plainly(caller, &parts, &mut body, deadline, &share)).await;
            let content =
                |content| if parts.method == Method::HEAD { Full::default() } else { Full::new(content) };
            return response.map(|it| ResponseBody::new(ConnectRpcBody::Full(content(it)), share));
        }
        if self.serves(&parts)
            && let Some(page) = console::respond(&parts)
        {
            body::discard(&mut body, &parts.headers, deadline).await;
            return page.map(|body| ResponseBody::new(ConnectRpcBody::Full(body), self.budget.share(&stall)));
        }
        let path = parts.uri.path();
        let is_standard = path.starts_with(STANDARD_PREFIX) || self.is_probe(path);
        let share = if is_standard { &self.standard_budget } else { &self.budget }.share(&stall);
        let protocol = Protocol::detect(&parts.headers);
        let check = async {
            caller = self.identify(&caller, &parts, deadline).await?;
            self.check(&parts, protocol, &caller, &mut body, &share).await
        };
        let checked = {
            let check = pin!(check);
            by_deadline(deadline, FailureOutcome::NotApplied, check).await
        };
        let CheckedRequest { method, message, rights } = match checked {
            Ok(checked) => checked,
            Err(failure) => {
                if failure.code == Code::TooLarge && COMMIT_PATHS.contains(&path) {
                    caller.turns().end_all_of(&caller.to_string());
                }
                body::discard(&mut body, &parts.headers, deadline).await;
                let refusal = self.refuse(&parts, &caller, &failure);
                return status_in_trailers(refusal).map(|body| ResponseBody::new(body, share));
            }
        };
        let identity =
            if call_path(&parts.uri) == MEMBERS { self.cluster.report(deadline).await } else { None };
        parts.extensions.insert(Admitted { caller, rights, deadline, share: Arc::clone(&share) });
        let limits = self
            .sizes
            .of_call(call_path(&parts.uri), protocol)
            .of_streams(method.kind == MethodKind::BidiStreaming);
        let unary = message.as_ref().zip(protocol).filter(|_| method.kind == MethodKind::Unary);
        let mut response =
            match unary.and_then(|(message, protocol)| UnaryCall::of(&parts, protocol, message)) {
                Some(call) => {
                    drop(message);
                    let ctx = RequestContext::new(parts.headers).with_extensions(parts.extensions);
                    let (calls, limits) = (self.service.dispatcher(), method.limits.unwrap_or(limits));
                    call.start(calls, call_path(&parts.uri), ctx, limits).await
                }
                None => {
                    let body: RequestBody = match message {
                        Some(message) => Full::new(message).map_err(|never| match never {}).boxed_unsync(),
                        None => body.boxed_unsync(),
                    };
                    self.call_service(Request::from_parts(parts, body), limits).await.map(Content::from)
                }
            };
        if let Some(identity) = identity {
            response.headers_mut().insert(CLUSTER_HEADER, identity);
        }
        status_in_trailers(response).map(|content| ResponseBody::new(content, share))
    }

    /// Handles a request of [`plain_http`].
    async fn respond_plainly(
        &self,
        mut caller: Caller,
        parts: &Parts,
        body: &mut Incoming,
        deadline: Instant,
        share: &Arc<Reservation>,
    ) -> Response<Bytes> {
        let check = async {
            caller = self.identify(&caller, parts, deadline).await?;
            caller.rights()?;
            self.cluster.check(call_path(&parts.uri), &parts.headers)?;
            let request = KeyRequest::of(parts)?;
            check_encoding(parts)?;
            let has_value = request.has_value();
            let limit = if has_value { self.calls.node.limits().value_bytes_max } else { 0 };
            let too_large = |actual| plain_http::too_large(has_value, actual, limit);
            let value = body::take_within(body, false, limit, too_large, share).await?;
            // The body may have taken a while to arrive, so the rights are checked again.
            Ok((request, value, caller.rights()?))
        };
        let checked = {
            let check = pin!(check);
            by_deadline(deadline, FailureOutcome::NotApplied, check).await
        };
        let response = match checked {
            Ok((request, value, rights)) => {
                let admitted = Admitted { caller, rights, deadline, share: Arc::clone(share) };
                request.run(value, &self.calls, &admitted, &parts.headers).await
            }
            Err(failure) => {
                body::discard(body, &parts.headers, deadline).await;
                self.calls.meters.refused(plain_http::call_path(&parts.method), &caller, &failure);
                Err(failure)
            }
        };
        response.unwrap_or_else(|failure| plain_http::refusal(&failure))
    }

    fn serves(&self, parts: &Parts) -> bool {
        self.calls.config.serves_browsers || console::is_from_local_program(parts)
    }

    /// The caller of a request on the connection of `caller`.
    async fn identify(&self, caller: &Caller, parts: &Parts, deadline: Instant) -> Result<Caller, Failure> {
        if !self.serves(parts) {
            let reason = match console::is_from_browser(&parts.headers) {
                true => "this port does not serve browsers",
                false => {
                    "this port serves only local names: use localhost or 127.0.0.1, or start with --insecure-listen"
                }
            };
            return Err(Failure::not_applied(Code::Denied, reason));
        }
        let call = || Call { request_id: String::new(), deadline, trace: None };
        caller.of_request(call_path(&parts.uri), &parts.headers, call).await
    }

    /// Passes a request to `connectrpc`.
    fn call_service(
        &self,
        request: Request<RequestBody>,
        limits: Limits,
    ) -> impl Future<Output = Response<ConnectRpcBody>> + use<D, N> {
        let headers = content_type(request.headers());
        let response = self.service.clone().with_limits(limits).call(request);
        response.map(move |Ok(response)| with_error_detail(response, &headers))
    }

    fn refuse(&self, parts: &Parts, caller: &Caller, failure: &Failure) -> Response<ConnectRpcBody> {
        self.calls.meters.refused(parts.uri.path(), caller, failure);
        let mut response = status::error(failure).into_http_response(&parts.headers);
        encodings::add_accepted(&parts.headers, response.headers_mut());
        response
    }

    /// Checks a request, and reads its message.
    async fn check(
        &self,
        parts: &Parts,
        protocol: Option<RequestProtocol>,
        caller: &Caller,
        body: &mut Incoming,
        share: &Reservation,
    ) -> Result<CheckedRequest, Failure> {
        let path = call_path(&parts.uri);
        let unsupported = |reason: String| Err(Failure::not_applied(Code::Unsupported, reason));
        let Some(method) = self.service.dispatcher().lookup(path) else {
            caller.check(path, true)?;
            return unsupported(format!("unknown call {}", excerpt(path)));
        };
        console::check_site(parts)?;
        let rights = caller.check(path, has_side_effects(&method))?;
        self.cluster.check(path, &parts.headers)?;
        check_encoding(parts)?;
        let framed = protocol.is_some_and(|protocol| protocol.is_streaming && !protocol.is_text_mode);
        if method.kind != MethodKind::BidiStreaming {
            let call_limit = method.limits.map(|limits| SizeLimit::exact(limits.max_message_size()));
            let limit = call_limit.unwrap_or_else(|| self.sizes.of_call(path, protocol));
            let message = body::take(body, framed, limit, share).await?;
            // The body may have taken a while to arrive, so the rights are checked again.
            let rights = caller.check(path, has_side_effects(&method))?;
            return Ok(CheckedRequest { method, message: Some(message), rights });
        }
        // `connectrpc` would refuse these only after it has read the whole body, without a deadline.
        if !framed || parts.method != Method::POST {
            return unsupported(format!("{path} is a streaming call: use gRPC, or Connect with streaming"));
        }
        Ok(CheckedRequest { method, message: None, rights })
    }
}

impl<D: Dispatcher, N: ReadAndWrite> Handler for Gate<D, N> {
    fn handle(self: Arc<Self>, caller: Caller, request: Request<Incoming>, stall: Arc<Stall>) -> Responding {
        let (parts, body) = request.into_parts();
        responding(self.respond(caller, parts, body, stall))
    }

    fn is_probe(&self, path: &str) -> bool {
        matches!(
            path,
            "/grpc.health.v1.Health/Check" | "/raftmap.v1.Cluster/Status" | "/raftmap.v1.Cluster/Members"
        )
    }

    fn may_serve_a_page(&self, _request: &Request<Incoming>) -> bool {
        self.calls.config.serves_browsers
    }

    fn reject(&self, request: &HeaderMap, failure: &Failure) -> Response<AnyBody> {
        status_in_trailers(status::error(failure).into_http_response(request)).map(any_body)
    }
}

fn check_encoding(parts: &Parts) -> Result<(), Failure> {
    let refusal = |name| {
        Failure::not_applied(Code::Unsupported, format!("compressed requests are not supported ({name})"))
    };
    encodings::compressed_by(&parts.headers).map(refusal).map_or(Ok(()), Err)
}

/// The path of the call: `SERVICE/METHOD`.
fn call_path(uri: &Uri) -> &str {
    let path = uri.path();
    path.strip_prefix('/').unwrap_or(path)
}

/// A method has side effects unless the `.proto` file marks it as free of them.
fn has_side_effects(method: &MethodDescriptor) -> bool {
    method.spec.is_none_or(|spec| spec.idempotency_level != IdempotencyLevel::NoSideEffects)
}

/// Copies the header that determines the protocol.
fn content_type(headers: &HeaderMap) -> HeaderMap {
    let mut kept = HeaderMap::new();
    if let Some(value) = headers.get(header::CONTENT_TYPE) {
        kept.insert(header::CONTENT_TYPE, value.clone());
    }
    kept
}

/// Adds a detail to Connect errors that have none. `connectrpc` creates some before it calls the dispatcher: for
/// malformed GET queries, and for unsupported protocol versions, media types and HTTP methods. For gRPC,
/// [`Gate::check`] refuses these.
fn with_error_detail(
    response: Response<ConnectRpcBody>,
    request_headers: &HeaderMap,
) -> Response<ConnectRpcBody> {
    let (parts, body) = response.into_parts();
    match body {
        ConnectRpcBody::Full(body) if parts.status != StatusCode::OK => {
            let Some(error) = error_without_detail(&body, parts.status) else {
                return Response::from_parts(parts, ConnectRpcBody::Full(body));
            };
            let mut response = status::with_detail(error).into_http_response(request_headers);
            *response.status_mut() = parts.status;
            for name in [header::ALLOW, HeaderName::from_static("accept-post")] {
                if let Some(value) = parts.headers.get(&name) {
                    response.headers_mut().insert(name, value.clone());
                }
            }
            response
        }
        body => Response::from_parts(parts, body),
    }
}

/// Returns the error in a body if it has no detail. `connectrpc` sends an empty body for unsupported methods and media
/// types.
fn error_without_detail(body: &Full<Bytes>, status: StatusCode) -> Option<ConnectError> {
    let bytes = body.clone().collect().now_or_never()?.ok()?.to_bytes();
    if bytes.is_empty() {
        let reason = status.canonical_reason().unwrap_or("refused");
        return Some(ConnectError::unimplemented(format!("{reason}: see the headers of this response")));
    }
    serde_json::from_slice(&bytes).ok().filter(|error: &ConnectError| error.details.is_empty())
}

/// Leaves the status of a gRPC error only in the trailers. `connectrpc` also puts it into the headers, but without the
/// details. Clients that find a status in the headers, including `connectrpc`'s own, do not read the trailers.
fn status_in_trailers<B>(mut response: Response<B>) -> Response<B> {
    if response.headers_mut().remove(&GRPC_STATUS).is_some() {
        response.headers_mut().remove("grpc-message");
    }
    response
}

/// Adds a detail to all errors, including those of decoding.
struct WithErrorDetails<D>(D);

impl<D: Dispatcher> Dispatcher for WithErrorDetails<D> {
    fn lookup(&self, path: &str) -> Option<MethodDescriptor> {
        self.0.lookup(path)
    }

    fn call_unary(
        &self,
        path: &str,
        ctx: RequestContext,
        request: Payload,
        format: CodecFormat,
    ) -> UnaryResult {
        unary(self.0.call_unary(path, ctx, request, format))
    }

    fn call_server_streaming(
        &self,
        path: &str,
        ctx: RequestContext,
        request: Bytes,
        format: CodecFormat,
    ) -> StreamingResult {
        streaming(self.0.call_server_streaming(path, ctx, request, format))
    }

    fn call_client_streaming(
        &self,
        path: &str,
        ctx: RequestContext,
        requests: RequestStream,
        format: CodecFormat,
    ) -> UnaryResult {
        unary(self.0.call_client_streaming(path, ctx, requests, format))
    }

    fn call_bidi_streaming(
        &self,
        path: &str,
        ctx: RequestContext,
        requests: RequestStream,
        format: CodecFormat,
    ) -> StreamingResult {
        streaming(self.0.call_bidi_streaming(path, ctx, requests, format))
    }
}

fn unary(call: UnaryResult) -> UnaryResult {
    Box::pin(async move { call.await.map_err(status::with_detail) })
}

fn streaming(call: StreamingResult) -> StreamingResult {
    Box::pin(async move {
        let response = call.await.map_err(status::with_detail)?;
        Ok(response.map_body(|messages| -> EncodedStream {
            Box::pin(messages.map(|message| message.map_err(status::with_detail)))
        }))
    })
}
