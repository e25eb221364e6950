//! The standard gRPC services, which generic tools use: health and reflection.

mod health;

use bytes::Bytes;
use connectrpc::dispatcher::{RequestStream, StreamingResult, UnaryResult};
use connectrpc::{Chain, CodecFormat, Dispatcher, Limits, MethodDescriptor, Payload, RequestContext, Router};
use connectrpc_reflection::Reflector;
use futures::StreamExt;
use raftmap_proto::health::HealthServer;
use tokio_util::sync::CancellationToken;

use self::health::Health;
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
    let reflector = Reflector::from_descriptor_set_bytes(raftmap_proto::DESCRIPTORS)
        .expect("the build has checked the files");
    Standard {
        services: Chain(health, connectrpc_reflection::install(Router::new(), reflector)),
        stop: stop.clone(),
    }
}

/// Limits the size of requests, and ends the streams of reflection when the server stops.
struct Standard<D> {
    services: D,
    stop: CancellationToken,
}

impl<D: Dispatcher> Dispatcher for Standard<D> {
    fn lookup(&self, path: &str) -> Option<MethodDescriptor> {
        let limits = Limits::default().with_max_message_size(REQUEST_BYTES_MAX);
        self.services.lookup(path).map(|method| method.with_limits(limits))
    }

    fn call_unary(
        &self,
        path: &str,
        ctx: RequestContext,
        request: Payload,
        format: CodecFormat,
    ) -> UnaryResult {
        self.services.call_unary(path, ctx, request, format)
    }

    fn call_server_streaming(
        &self,
        path: &str,
        ctx: RequestContext,
        request: Bytes,
        format: CodecFormat,
    ) -> StreamingResult {
        self.services.call_server_streaming(path, ctx, request, format)
    }

    fn call_client_streaming(
        &self,
        path: &str,
        ctx: RequestContext,
        requests: RequestStream,
        format: CodecFormat,
    ) -> UnaryResult {
        self.services.call_client_streaming(path, ctx, requests, format)
    }

    fn call_bidi_streaming(
        &self,
        path: &str,
        ctx: RequestContext,
        requests: RequestStream,
        format: CodecFormat,
    ) -> StreamingResult {
        let requests = Box::pin(requests.take_until(self.stop.clone().cancelled_owned()));
        self.services.call_bidi_streaming(path, ctx, requests, format)
    }
}
