//! The standard gRPC services, which generic tools use: health and reflection.

mod health;
mod reflection;

use std::borrow::Cow;

use bytes::Bytes;
use connectrpc::dispatcher::{RequestStream, StreamingResult, UnaryResult};
use connectrpc::{Chain, CodecFormat, Dispatcher, Limits, MethodDescriptor, Payload, RequestContext};
use raftmap_proto::health::HealthServer;
use raftmap_proto::reflection::ServerReflectionServer;
use tokio_util::sync::CancellationToken;

use self::health::Health;
use self::reflection::Reflection;
use crate::api::ReadAndWrite;
use crate::front::port::config::ClientPortConfig;

/// Maximum size of a request, which contains one or two names.
const REQUEST_BYTES_MAX: usize = 4 << 10;

/// The services for `node`. Their streams end when `stop` is cancelled.
pub(crate) fn services<N: ReadAndWrite>(
    node: &N,
    config: &ClientPortConfig,
    stop: &CancellationToken,
) -> impl Dispatcher + use<N> {
    let health = HealthServer::new(Health::new(node.readiness(), config.watches_max, stop.clone()));
    let reflection = ServerReflectionServer::new(Reflection::new(stop.clone()));
    Standard(Chain(health, reflection))
}

/// Limits the size of requests, and accepts calls by earlier service names.
struct Standard<D>(D);

/// Translates an earlier service name to the current one. The messages are the same.
fn current_path(path: &str) -> Cow<'_, str> {
    match path.strip_prefix("grpc.reflection.v1alpha.") {
        Some(call) => Cow::Owned(format!("grpc.reflection.v1.{call}")),
        None => Cow::Borrowed(path),
    }
}

impl<D: Dispatcher> Dispatcher for Standard<D> {
    fn lookup(&self, path: &str) -> Option<MethodDescriptor> {
        let limits = Limits::default().with_max_message_size(REQUEST_BYTES_MAX);
        self.0.lookup(&current_path(path)).map(|method| method.with_limits(limits))
    }

    fn call_unary(
        &self,
        path: &str,
        ctx: RequestContext,
        request: Payload,
        format: CodecFormat,
    ) -> UnaryResult {
        self.0.call_unary(&current_path(path), ctx, request, format)
    }

    fn call_server_streaming(
        &self,
        path: &str,
        ctx: RequestContext,
        request: Bytes,
        format: CodecFormat,
    ) -> StreamingResult {
        self.0.call_server_streaming(&current_path(path), ctx, request, format)
    }

    fn call_client_streaming(
        &self,
        path: &str,
        ctx: RequestContext,
        requests: RequestStream,
        format: CodecFormat,
    ) -> UnaryResult {
        self.0.call_client_streaming(&current_path(path), ctx, requests, format)
    }

    fn call_bidi_streaming(
        &self,
        path: &str,
        ctx: RequestContext,
        requests: RequestStream,
        format: CodecFormat,
    ) -> StreamingResult {
        self.0.call_bidi_streaming(&current_path(path), ctx, requests, format)
    }
}
