//! Handles each HTTP request: finds its method, authenticates its caller, runs it, and records the result.

use std::sync::Arc;

use futures::{StreamExt, stream};
use http::request::Parts;
use http::{HeaderMap, Request, Response, header};
use hyper::body::Incoming;
use raftmap::api::{Code, Failure};
use raftmap::front::{EtcdCall, HeldMemory, HttpCall, HttpService};
use raftmap_etcd_proto::etcdserverpb::LeaseKeepAliveRequest;

use crate::call::Call;
use crate::error::{self, Error};
use crate::method::{Method, Route};
use crate::shared::Shared;
use crate::wire::{Format, Message, Reply, ReplyBody, Requests};
use crate::{auth, cluster, election, health, kv, lease, lock, watch};

pub(crate) struct Service(pub(crate) Arc<Shared>);

impl HttpService for Service {
    type Body = ReplyBody;

    async fn handle(self: Arc<Self>, http: HttpCall, request: Request<Incoming>) -> Response<ReplyBody> {
        let (parts, mut body) = request.into_parts();
        let format = Format::of(&parts.headers);
        if format == Format::Json
            && let Some(page) = Box::pin(health::page(&self.0, &parts)).await
        {
            return page;
        }
        let requires_leader = ["hasleader", "grpc-metadata-hasleader"]
            .into_iter()
            .any(|name| parts.headers.get(name).is_some_and(|value| value == "true"));
        let mut call = Call { shared: Arc::clone(&self.0), http, format, requires_leader, is_long: false };
        let found = Route::of(format, parts.uri.path());
        let (kind, name) =
            found.as_ref().map_or((EtcdCall::Read, "etcd"), |route| (route.kind, &route.grpc_path[1..]));
        let route = match admit(&mut call, &parts, found) {
            Ok(route) => route,
            Err(error) => {
                call.http.record(kind, name, error.failure.as_deref());
                Box::pin(call.http.discard(&mut body, &parts.headers)).await;
                return format.error_response(&error);
            }
        };
        let mut input = Input { memory: call.http.memory(), call: Arc::new(call), body: Some(body) };
        let reply = run(route.method, &mut input, &parts).await;
        let reply =
            reply.and_then(|reply| Ok(input.memory.hold(reply.bytes()).map(|()| reply).map_err(unsent)?));
        let failure = reply.as_ref().err().and_then(|error| error.failure.as_deref());
        input.call.http.record(kind, name, failure);
        match reply {
            Ok(reply) => reply.into_response(format, input.memory),
            Err(error) => {
                if let Some(body) = &mut input.body {
                    Box::pin(input.call.http.discard(body, &parts.headers)).await;
                }
                let is_grpc_write = format == Format::Grpc && kind == EtcdCall::Write;
                format.error_response(&if is_grpc_write { error.retried_by_go() } else { error })
            }
        }
    }

    fn reject(&self, request: &HeaderMap, failure: &Failure) -> Response<ReplyBody> {
        let (format, error) = (Format::of(request), Error::from(failure.clone()));
        format.error_response(&if format == Format::Grpc { error.retried_by_go() } else { error })
    }

    fn is_probe(&self, path: &str) -> bool {
        health::is_probe(path)
    }
}

/// The failure for a request that has run, but whose response finds no memory.
fn unsent(failure: Failure) -> Failure {
    Failure::unknown(Code::Deadline, failure.reason)
}

/// Checks the head of a request, and returns its route.
fn admit(
    call: &mut Call,
    request: &Parts,
    route: Result<&'static Route, Error>,
) -> Result<&'static Route, Error> {
    // Any web page can make a browser post text to a port on its machine, or with its client certificate.
    if request.headers.contains_key(header::ORIGIN) || request.headers.contains_key("sec-fetch-site") {
        return Err(Failure::not_applied(Code::Denied, "this port does not serve browsers").into());
    }
    let route = route?;
    if request.method != http::Method::POST {
        return Err(Error::unsupported(format!("{} needs the HTTP method POST", request.uri.path())));
    }
    let is_compressed = |name| request.headers.get(name).is_some_and(|value| value != "identity");
    if ["grpc-encoding", "content-encoding"].into_iter().any(is_compressed) {
        return Err(Error::unsupported("compressed requests are not supported"));
    }
    if !matches!(route.method, Method::Authenticate | Method::HealthCheck) {
        auth::identify(&mut call.http, &request.headers)?;
    }
    if call.requires_leader && !call.shared.is_ready() {
        return Err(error::NO_LEADER);
    }
    call.is_long = route.is_long();
    Ok(route)
}

/// The body of a request, with the memory that it and its response hold.
struct Input {
    call: Arc<Call>,
    /// `None` once a stream has taken it.
    body: Option<Incoming>,
    memory: HeldMemory,
}

impl Input {
    /// Reads the only message.
    async fn message<M: Message>(&mut self) -> Result<M, Error> {
        let (format, body) = (self.call.format, self.body.as_mut().expect("a body is read once"));
        let bytes = self.call.http.read_message(body, format == Format::Grpc, &self.memory).await?;
        format.decode(format.without_prefix(&bytes))
    }

    fn messages<M: Message>(&mut self) -> Requests<M> {
        Requests::new(self.body.take().expect("a body is read once"), &self.call)
    }
}

/// Runs the most frequent methods. The others are boxed, so that the future of these is small.
async fn run(method: Method, input: &mut Input, request: &Parts) -> Result<Reply, Error> {
    let operation = match method {
        Method::Range => kv::Operation::range(input.message().await?)?,
        Method::Put => kv::Operation::put(input.message().await?)?,
        Method::DeleteRange => kv::Operation::delete(input.message().await?)?,
        Method::Txn => kv::Operation::txn(input.message().await?)?,
        _ => return Box::pin(run_other(method, input, request)).await,
    };
    kv::run(&input.call, operation).await
}

async fn run_other(method: Method, input: &mut Input, request: &Parts) -> Result<Reply, Error> {
    let call = &Arc::clone(&input.call);
    let format = call.format;
    Ok(match method {
        Method::Range | Method::Put | Method::DeleteRange | Method::Txn => unreachable!("`run` has run it"),
        Method::RangeStream => kv::range_stream(call, input.message().await?).await?,
        Method::Compact => format.reply(&kv::compact(call, input.message().await?).await?),
        Method::Watch => Reply::encoded_stream(call, watch::serve(Arc::clone(call), input.messages())),
        Method::LeaseGrant => format.reply(&lease::grant(call, input.message().await?).await?),
        Method::LeaseRevoke => format.reply(&lease::revoke(call, input.message().await?).await?),
        Method::LeaseKeepAlive => keep_alive(call, input.messages()).await?,
        Method::LeaseTimeToLive => format.reply(&lease::time_to_live(call, input.message().await?).await?),
        Method::LeaseLeases => format.reply(&lease::list(call, input.message().await?).await?),
        Method::Lock => format.reply(&lock::lock(call, input.message().await?).await?),
        Method::Unlock => format.reply(&lock::unlock(call, input.message().await?).await?),
        Method::Campaign => format.reply(&election::campaign(call, input.message().await?).await?),
        Method::Proclaim => format.reply(&election::proclaim(call, input.message().await?).await?),
        Method::Leader => format.reply(&election::leader(call, input.message().await?).await?),
        Method::Observe => {
            Reply::stream(call, election::observe(Arc::clone(call), input.message().await?).await?)
        }
        Method::Resign => format.reply(&election::resign(call, input.message().await?).await?),
        Method::MemberList => format.reply(&cluster::members(call, input.message().await?, request).await?),
        Method::Alarm => format.reply(&cluster::alarm(call, input.message().await?).await?),
        Method::Status => format.reply(&cluster::status(call, input.message().await?).await?),
        Method::Defragment => format.reply(&cluster::defragment(call, &input.message().await?)?),
        Method::AuthStatus => format.reply(&auth::status(call, &input.message().await?)?),
        Method::Authenticate => format.reply(&auth::authenticate(call, input.message().await?)?),
        Method::HealthCheck => format.reply(&health::check(call, &input.message().await?)?),
    })
}

/// In JSON, the first renewal decides the HTTP status. Patroni takes a 200 without a time to live for a lost lease.
async fn keep_alive(call: &Arc<Call>, requests: Requests<LeaseKeepAliveRequest>) -> Result<Reply, Error> {
    let mut renewals = lease::keep_alive(Arc::clone(call), requests).boxed().fuse();
    let first = match call.format {
        Format::Grpc => None,
        Format::Json => tokio::select! {
            first = renewals.next() => first.transpose()?,
            error = call.interrupted() => return Err(error),
        },
    };
    Ok(Reply::stream(call, stream::iter(first.map(Ok)).chain(renewals)))
}
