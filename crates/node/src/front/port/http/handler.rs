//! What a protocol gives the HTTP server. Futures and bodies are boxed, so that one server is compiled for all protocols.

use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use http::{HeaderMap, Request, Response};
use http_body_util::BodyExt;
use hyper::body::{Body, Incoming};

use super::takeover::Duplex;
use crate::api::Failure;
use crate::front::port::callers::access::Caller;
use crate::front::port::memory::stall::Stall;

pub(crate) type AnyError = Box<dyn std::error::Error + Send + Sync>;
pub(crate) type AnyBody = Pin<Box<dyn Body<Data = Bytes, Error = AnyError> + Send>>;
pub(crate) type Responding = BoxFuture<'static, Response<AnyBody>>;

/// Responds to the requests of all connections.
pub(crate) trait Handler: Send + Sync {
    /// `stall` shows whether the response waits for its client.
    fn handle(self: Arc<Self>, caller: Caller, request: Request<Incoming>, stall: Arc<Stall>) -> Responding;

    /// Whether a request for this path asks for health or status. It is served on a connection beyond the limit, too.
    fn is_probe(&self, path: &str) -> bool;

    /// Whether this request could be that of a web page, and get data. Without TLS, its host name is then checked.
    fn may_serve_a_page(&self, _request: &Request<Incoming>) -> bool {
        false
    }

    /// The response to a request with these headers that the server refuses, as on a connection that exceeds a limit.
    fn reject(&self, request: &HeaderMap, failure: &Failure) -> Response<AnyBody>;

    /// Lets the protocol wrap a connection, between TLS and HTTP.
    fn adapt(&self, connection: Box<dyn Duplex>) -> Box<dyn Duplex> {
        connection
    }
}

pub(crate) fn any_body(body: impl Body<Data = Bytes, Error: Into<AnyError>> + Send + 'static) -> AnyBody {
    Box::pin(body.map_err(Into::into))
}

pub(crate) fn responding<B>(response: impl Future<Output = Response<B>> + Send + 'static) -> Responding
where
    B: Body<Data = Bytes, Error: Into<AnyError>> + Send + 'static,
{
    Box::pin(response.map(|response| response.map(any_body)))
}
