//! Runs unary calls of gRPC and Connect whose message has been read.
//!
//! `connectrpc` would copy the headers and read the body once more. Avoiding that gives 1.2 times the rate of gets
//! with 256 concurrent calls, and 1.4 times in a third less memory with 8,000. `connectrpc` still decodes and encodes
//! the messages, and serves the less common forms of a call: GET, gRPC-Web, and those that it refuses.

use bytes::{BufMut, Bytes};
use connectrpc::envelope::{HEADER_SIZE, flags};
use connectrpc::{
    CodecFormat, ConnectError, ConnectRpcBody, Dispatcher, EncodedResponse, Limits, Payload, Protocol,
    RequestContext, RequestProtocol,
};
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response, header};
use http_body_util::Full;

use super::response_body::Content;

static CONNECT_VERSION: HeaderName = HeaderName::from_static("connect-protocol-version");

/// A gRPC message up to this size is copied behind its prefix, so that both are sent in one frame.
const COPIED_BYTES_MAX: usize = 16 << 10;

/// A unary call.
pub(super) struct UnaryCall {
    is_grpc: bool,
    format: CodecFormat,
    message: Bytes,
}

impl UnaryCall {
    /// The call with this head and body, unless it has a form that `connectrpc` serves. A gRPC body must be exactly
    /// one message with its prefix.
    pub(super) fn of(request: &Parts, protocol: RequestProtocol, body: &Bytes) -> Option<Self> {
        if request.method != Method::POST {
            return None;
        }
        let has_known_version = || request.headers.get(&CONNECT_VERSION).is_none_or(|version| version == "1");
        let message = match protocol.protocol {
            // A slice would keep the connection's whole read buffer while the call runs.
            Protocol::Grpc if body.first() == Some(&flags::DATA) => {
                Bytes::copy_from_slice(body.get(HEADER_SIZE..)?)
            }
            Protocol::Connect if !protocol.is_streaming && has_known_version() => body.clone(),
            _ => return None,
        };
        Some(Self { is_grpc: protocol.protocol == Protocol::Grpc, format: protocol.codec_format, message })
    }

    /// Starts the call of `method` (`SERVICE/METHOD`). The returned future does not keep the request.
    pub(super) fn start<D: Dispatcher>(
        self,
        calls: &D,
        method: &str,
        ctx: RequestContext,
        limits: Limits,
    ) -> impl Future<Output = Response<Content>> + use<D> {
        let Self { is_grpc, format, message } = self;
        let payload = Payload::new(message, format).with_decode_options(limits.decode_options());
        let call =
            calls.call_unary(method, ctx.with_decode_options(limits.decode_options()), payload, format);
        async move {
            let protocol = if is_grpc { Protocol::Grpc } else { Protocol::Connect };
            let content_type = HeaderValue::from_static(protocol.response_content_type(format, false));
            match call.await {
                Ok(response) => success(response, is_grpc, content_type),
                Err(error) => failure(error, content_type),
            }
        }
    }
}

fn success(response: EncodedResponse, is_grpc: bool, content_type: HeaderValue) -> Response<Content> {
    debug_assert!(response.headers.is_empty() && response.trailers.is_empty(), "no call sets metadata");
    let message = response.body.into_contiguous();
    let content = if is_grpc { framed(message) } else { ConnectRpcBody::Full(Full::new(message)).into() };
    let mut response = Response::new(content);
    response.headers_mut().insert(header::CONTENT_TYPE, content_type);
    response
}

fn failure(error: ConnectError, content_type: HeaderValue) -> Response<Content> {
    let request = HeaderMap::from_iter([(header::CONTENT_TYPE, content_type)]);
    error.into_http_response(&request).map(Content::from)
}

/// A gRPC message with its prefix.
fn framed(mut message: Bytes) -> Content {
    let length = u32::try_from(message.len()).expect("responses are limited to less than 4 GiB");
    let copied = if message.len() <= COPIED_BYTES_MAX { std::mem::take(&mut message) } else { Bytes::new() };
    let mut start = Vec::with_capacity(HEADER_SIZE + copied.len());
    start.put_u8(flags::DATA);
    start.put_u32(length);
    start.put(copied);
    Content::Grpc { start: start.into(), rest: message }
}
