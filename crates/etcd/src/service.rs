//! Handles each HTTP request: finds its method, authenticates its caller, runs it, and records the result.

use std::sync::Arc;
use std::time::Duration;

use http::request::Parts;
use http::{HeaderMap, Request, Response};
use hyper::body::Incoming;
use raftmap_node::api::{Code, Failure};
use raftmap_node::front::{Duplex, EtcdCall, HttpCall, HttpService};
use tokio::time::timeout;

use crate::authority::Repaired;
use crate::call::Call;
use crate::cluster::{publish, sampled};
use crate::dispatch::{self, Input};
use crate::encoding::format::Format;
use crate::error::{self, Error, Status};
use crate::method::{Method, Route};
use crate::metrics::Measured;
use crate::pings::LimitedPings;
use crate::screen::Screen;
use crate::shared::Shared;
use crate::wire::{self, ReplyBody, Source};
use crate::{auth, health, websocket};

/// How long a stream waits for room. A client that is refused at once would retry without a pause.
const STREAM_WAIT: Duration = Duration::from_secs(1);

pub(crate) struct Service(Arc<Shared>, Screen);

impl Service {
    /// Also starts the tasks that every port needs.
    pub(crate) fn start(shared: Arc<Shared>) -> Self {
        shared.spawn(Arc::clone(&shared).note_first_readiness());
        shared.spawn(publish::run(Arc::clone(&shared)));
        shared.spawn(sampled::sample(Arc::clone(&shared)));
        Self(shared, Screen::OPEN)
    }

    /// The same service, for a URL that serves less.
    pub(crate) fn behind(&self, screen: Screen) -> Self {
        Self(Arc::clone(&self.0), screen)
    }
}

impl HttpService for Service {
    type Body = ReplyBody;

    async fn handle(self: Arc<Self>, http: HttpCall, request: Request<Incoming>) -> Response<ReplyBody> {
        let refusal = self.1.refusal(&request);
        let (mut parts, mut body) = request.into_parts();
        if let Some(refusal) = refusal {
            Box::pin(http.discard(&mut body, &parts.headers)).await;
            return refusal;
        }
        let format = Format::of(&parts.headers);
        if format == Format::Json
            && let Some(page) = Box::pin(health::page(&self.0, &http, &parts)).await
        {
            return page;
        }
        let upgrade = websocket::is_requested(&parts).then(|| websocket::prepare(&mut parts));
        let mut call = Call::new(Arc::clone(&self.0), http, format, &parts.headers);
        let route = Route::of(format, parts.uri.path());
        let measured = route.as_ref().ok().map(|route| self.0.meters.start(route.method));
        let (kind, name) =
            route.as_ref().map_or((EtcdCall::Read, "etcd"), |route| (route.kind, route.name()));
        let error =
            match (admit(&mut call, &parts, route, upgrade.is_some()).await, measured, upgrade.transpose()) {
                (Ok(route), Some(measured), Ok(None)) => {
                    return respond(call, route, measured, &parts, Source::Http(body)).await;
                }
                (Ok(route), Some(measured), Ok(Some(headers))) => {
                    let memory = call.http.stream_memory();
                    let run =
                        move |source| async move { respond(call, route, measured, &parts, source).await };
                    return websocket::accept(headers, Arc::clone(&self.0), memory, run);
                }
                (Ok(_), None, _) => unreachable!("each route is measured"),
                (Err(error), measured, _) | (_, measured, Err(error)) => {
                    measured.into_iter().for_each(|mut measured| measured.end(Some(&error)));
                    error
                }
            };
        call.http.record(kind, name, error.failure.as_deref());
        Box::pin(call.http.discard(&mut body, &parts.headers)).await;
        format.error_response(&error)
    }

    fn reject(&self, request: &HeaderMap, failure: &Failure) -> Response<ReplyBody> {
        let (format, error) = (Format::of(request), Error::from(failure.clone()));
        format.error_response(&if format == Format::Grpc { error.retried_by_go(false) } else { error })
    }

    fn is_probe(&self, path: &str) -> bool {
        health::is_probe(path)
    }

    fn refuses(&self, request: &Request<Incoming>) -> bool {
        self.1.refusal(request).is_some()
    }

    fn adapt(&self, connection: Box<dyn Duplex>) -> Box<dyn Duplex> {
        let connection = Box::new(Repaired::new(connection));
        match self.0.own().and_then(|own| own.ping_gap_min) {
            Some(gap_min) => Box::new(LimitedPings::new(connection, gap_min)),
            None => connection,
        }
    }
}

/// Checks the head of a request, and returns its route.
async fn admit(
    call: &mut Call,
    request: &Parts,
    route: Result<&'static Route, Error>,
    is_websocket: bool,
) -> Result<&'static Route, Error> {
    // Any web page can make a browser post text to a port on its machine, or with its client certificate.
    if raftmap_node::front::is_from_browser(&request.headers) {
        return Err(Failure::not_applied(Code::Denied, "this port does not serve browsers").into());
    }
    let route = route?;
    let has_stream = matches!(route.method, Method::Watch | Method::LeaseKeepAlive | Method::Observe);
    if request.method != http::Method::POST || (is_websocket && !has_stream) {
        return Err(Error::unsupported(format!("{} needs the HTTP method POST", request.uri.path())));
    }
    call.is_gzip = wire::is_gzip(call.format, &request.headers)?;
    if call.is_gzip && has_stream && call.format == Format::Json {
        return Err(Error::unsupported("a stream of JSON cannot be compressed"));
    }
    // As in etcd 3.7. Start scripts ask whether they have to log in.
    let is_public = route.method == Method::AuthStatus && call.shared.users.is_some();
    if !is_public && !matches!(route.method, Method::Authenticate | Method::HealthCheck | Method::HealthWatch)
    {
        auth::identify(call, &request.headers).await?;
    }
    call.is_long = route.is_long();
    call.is_watch = matches!(route.method, Method::Watch | Method::Observe);
    if call.requires_leader && !call.shared.becomes_ready().await {
        return Err(call.reported(error::NO_LEADER));
    }
    if call.is_watch || matches!(route.method, Method::Lock | Method::Campaign) {
        let permit = timeout(STREAM_WAIT, Arc::clone(&call.shared.streams).acquire_owned()).await;
        let reason =
            "this server has reached its limit of streams of watches and waits for locks (--watches-max)";
        let permit =
            permit.ok().and_then(Result::ok).ok_or_else(|| Failure::not_applied(Code::Overloaded, reason))?;
        call.stream_permit = Some(permit);
    }
    Ok(route)
}

async fn respond(
    call: Call,
    route: &Route,
    mut measured: Measured,
    request: &Parts,
    source: Source,
) -> Response<ReplyBody> {
    let (format, mut input) = (call.format, Input::new(call, source));
    let reply = dispatch::run(route.method, &mut input, request).await;
    let Input { call, source, memory, .. } = input;
    let reply = reply.map_err(|error| call.reported(error));
    let reply = reply.and_then(|reply| Ok(memory.hold(reply.bytes()).map(|()| reply).map_err(unsent)?));
    let failure = reply.as_ref().err().and_then(|error| error.failure.as_deref());
    call.http.record(route.kind, route.name(), failure);
    // These are recorded as refusals. As administrative actions, they could crowd out the real ones.
    let is_denied =
        failure.is_some_and(|failure| matches!(failure.code, Code::Denied | Code::Unauthenticated));
    if route.is_audited() && !is_denied {
        // etcd's own errors, such as an unknown member, have no failure of raftmap behind them.
        let refusal = reply.as_ref().err().map(|error| {
            let is_transient =
                matches!(error.status, Status::Unavailable | Status::Unknown | Status::Internal);
            Failure::not_applied(
                if is_transient { Code::Unspecified } else { Code::Invalid },
                error.to_string(),
            )
        });
        call.http.audit(route.name(), failure.or(refusal.as_ref()));
    }
    match reply {
        Ok(reply) => reply.into_response(format, memory, measured),
        Err(error) => {
            measured.end(Some(&error));
            if let Some(Source::Http(mut body)) = source {
                Box::pin(call.http.discard(&mut body, &request.headers)).await;
            }
            let is_grpc_write = format == Format::Grpc && route.kind == EtcdCall::Write;
            let is_refusing = call.shared.node.refusal().is_some();
            format.error_response(&if is_grpc_write { error.retried_by_go(is_refusing) } else { error })
        }
    }
}

/// The failure for a request that has run, but whose response finds no memory.
fn unsent(failure: Failure) -> Failure {
    Failure::unknown(Code::Deadline, failure.reason)
}

/// Serves only the pages for monitoring.
pub(crate) struct Monitoring(pub(crate) Arc<Shared>);

impl HttpService for Monitoring {
    type Body = ReplyBody;

    async fn handle(self: Arc<Self>, http: HttpCall, request: Request<Incoming>) -> Response<ReplyBody> {
        let page = health::page(&self.0, &http, &request.into_parts().0).await;
        page.unwrap_or_else(health::not_found)
    }

    fn reject(&self, _: &HeaderMap, failure: &Failure) -> Response<ReplyBody> {
        Format::Json.error_response(&failure.clone().into())
    }

    fn is_probe(&self, path: &str) -> bool {
        health::is_probe(path)
    }
}
