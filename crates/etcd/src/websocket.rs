//! The streams of the gateway over a WebSocket: each message is one request or response in JSON.

use std::net::IpAddr;
use std::sync::Arc;

use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use bytes::Bytes;
use data_encoding::BASE64;
use futures::{FutureExt, SinkExt, StreamExt};
use http::request::Parts;
use http::uri::Authority;
use http::{HeaderMap, HeaderValue, Method, Response, StatusCode, header};
use http_body_util::BodyExt;
use raftmap_node::front::{Duplex, HeldMemory, Takeover};
use tokio::sync::{Mutex, mpsc};
use tokio::time::timeout;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{Message, Utf8Bytes};

use crate::error::Error;
use crate::shared::Shared;
use crate::wire::{Holds, MessageMemory, ReplyBody, STREAMED_BYTES_MAX, Source, wait_for_reader};

/// RFC 6455, section 4.2.2.
const ACCEPT_SUFFIX: &[u8] = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11";
const READ_BYTES: usize = 4 << 10;

pub(crate) fn is_requested(request: &Parts) -> bool {
    let is_websocket = |value: &HeaderValue| value.as_bytes().eq_ignore_ascii_case(b"websocket");
    request.method == Method::GET && request.headers.get(header::UPGRADE).is_some_and(is_websocket)
}

/// Whether the origin is the server itself, as some libraries say. No web page can have that origin: the port has
/// none, and only a host name could be made to point elsewhere.
fn is_own_origin(headers: &HeaderMap) -> bool {
    let [origin, host] =
        [header::ORIGIN, header::HOST].map(|name| headers.get(name).and_then(|value| value.to_str().ok()));
    let host = host.filter(|host| {
        origin.and_then(|origin| origin.split_once("://")).is_some_and(|(_, named)| named == *host)
    });
    let is_fixed =
        |host: &str| host == "localhost" || host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
    host.and_then(|host| host.parse::<Authority>().ok()).is_some_and(|authority| is_fixed(authority.host()))
}

/// Makes the request look like the same call without a WebSocket. Returns the headers that accept it.
pub(crate) fn prepare(request: &mut Parts) -> Result<HeaderMap, Error> {
    let headers = &mut request.headers;
    let key =
        headers.get(header::SEC_WEBSOCKET_KEY).ok_or_else(|| Error::invalid("a WebSocket needs a key"))?;
    let accept =
        BASE64.encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, &[key.as_bytes(), ACCEPT_SUFFIX].concat()).as_ref());
    let mut accepted = HeaderMap::from_iter([
        (header::CONNECTION, HeaderValue::from_static("upgrade")),
        (header::UPGRADE, HeaderValue::from_static("websocket")),
        (header::SEC_WEBSOCKET_ACCEPT, accept.try_into().expect("base64 is printable")),
    ]);
    // Libraries that cannot set headers send their token as a protocol.
    let protocols = headers.get(header::SEC_WEBSOCKET_PROTOCOL).and_then(|value| value.to_str().ok());
    if let Some(Ok(token)) =
        protocols.and_then(|protocols| protocols.strip_prefix("Bearer,")).map(|token| token.trim().parse())
    {
        headers.insert(header::AUTHORIZATION, token);
        accepted.insert(header::SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static("Bearer"));
    }
    if is_own_origin(headers) {
        headers.remove(header::ORIGIN);
    }
    request.method = Method::POST;
    Ok(accepted)
}

/// The response that switches to a WebSocket, on which `run` then serves one call. `memory` is for a message that
/// the client is slow to read.
pub(crate) fn accept<F: Future<Output = Response<ReplyBody>> + Send + 'static>(
    headers: HeaderMap,
    shared: Arc<Shared>,
    memory: HeldMemory,
    run: impl FnOnce(Source) -> F + Send + 'static,
) -> Response<ReplyBody> {
    let mut response = ReplyBody::whole(StatusCode::SWITCHING_PROTOCOLS, "", Bytes::new());
    *response.headers_mut() = headers;
    response
        .extensions_mut()
        .insert(Takeover::new(move |connection| serve(connection, shared, memory, run).boxed()));
    response
}

async fn serve<F: Future<Output = Response<ReplyBody>>>(
    connection: Box<dyn Duplex>,
    shared: Arc<Shared>,
    memory: HeldMemory,
    run: impl FnOnce(Source) -> F,
) {
    let limit = Some(STREAMED_BYTES_MAX);
    let config = WebSocketConfig::default()
        .read_buffer_size(READ_BYTES)
        .write_buffer_size(0)
        .max_message_size(limit)
        .max_frame_size(limit);
    let (sink, mut messages) =
        WebSocketStream::from_raw_socket(connection, Role::Server, Some(config)).await.split();
    let ((requests, source), sink) = (mpsc::channel(1), Mutex::new(sink));
    let log_end = |error: &Error| tracing::info!(%error, "closing a WebSocket");
    let read = async {
        while let Some(Ok(message)) = messages.next().await {
            if message.is_text() || message.is_binary() {
                // A call with one request reads no further ones.
                let _unread = requests.send(message.into_data()).await;
            } else if message.is_ping() {
                // Otherwise, pongs pile up for a client that does not read.
                let mut sink = sink.lock().await;
                wait_for_reader(&shared, Holds::Buffer(0, &memory), sink.flush())
                    .await
                    .inspect_err(log_end)
                    .ok()?
                    .ok()?;
            }
        }
        Some(())
    };
    let write = async {
        let mut body = run(Source::Socket(source)).await.into_body();
        while let Some(Ok(frame)) = body.frame().await {
            let line = frame.into_data().unwrap_or_default();
            let text = Utf8Bytes::try_from(line.slice(..line.trim_ascii_end().len())).ok()?;
            let holds = Holds::Buffer(MessageMemory::counted(text.len()), &memory);
            let mut sink = sink.lock().await;
            wait_for_reader(&shared, holds, sink.send(Message::Text(text)))
                .await
                .inspect_err(log_end)
                .ok()?
                .ok()?;
            memory.hold(0).ok()?;
        }
        timeout(shared.stall_timeout, sink.lock().await.close()).await.ok()?.ok()
    };
    tokio::select! {
        _ = read => {}
        _ = write => {}
    }
}
