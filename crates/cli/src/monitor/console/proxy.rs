//! A local HTTP port that forwards a browser's requests to the cluster, with the credentials of the user who started
//! the command.

use std::convert::Infallible;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use data_encoding::BASE64URL_NOPAD;
use http::uri::PathAndQuery;
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode, header};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use raftmap_client::Security;
use raftmap_node::front::console_page;
use serde_json::json;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::task::AbortOnDropHandle;

use super::guard::{self, Refusal};
use super::upstream::Upstream;
use crate::exit::Failure;

/// Further connections wait: in `raftmap dev`, they would take the open files of the server. A browser opens six.
const CONNECTIONS_MAX: usize = 64;
/// More than the largest request that any server accepts, in base64.
const REQUEST_BYTES_MAX: usize = 96 << 20;

/// The timeout for reading the headers of a request. Browsers send them without delay.
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);

/// Tells the page that its calls are forwarded, and how to link to the servers' own consoles.
const SCHEME_HEADER: &str = "raftmap-server-scheme";

/// The open port. It closes when this is dropped.
pub(crate) struct ConsoleProxy {
    address: SocketAddr,
    state: Arc<ProxyState>,
    _accepting: AbortOnDropHandle<()>,
}

/// What is needed to forward requests.
struct ProxyState {
    token: String,
    upstream: Upstream,
}

impl ConsoleProxy {
    /// Listens on this port of 127.0.0.1; 0 chooses a free one.
    pub(crate) async fn open(port: u16, endpoints: Vec<String>, security: Security) -> Result<Self, Failure> {
        let failed = |error: io::Error| {
            Failure::Failed(format!("cannot listen on 127.0.0.1:{port}: {error}; choose another --port"))
        };
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await.map_err(failed)?;
        let address = listener.local_addr().map_err(failed)?;
        let mut random = [0; 24];
        getrandom::fill(&mut random)
            .map_err(|error| Failure::Failed(format!("cannot read random numbers: {error}")))?;
        let token = BASE64URL_NOPAD.encode(&random);
        let state = Arc::new(ProxyState { token, upstream: Upstream::new(endpoints, security) });
        let accepting = tokio::spawn(accept(listener, Arc::clone(&state)));
        Ok(Self { address, state, _accepting: AbortOnDropHandle::new(accepting) })
    }

    /// The address of the console. Browsers do not send the fragment, which contains the token, to any server.
    pub(crate) fn url(&self) -> String {
        format!("http://{}/console/#token={}", self.address, self.state.token)
    }

    /// Checks that a server can be reached.
    pub(crate) async fn check(&self) -> Result<(), Failure> {
        self.state.upstream.connection().await.map(drop).map_err(Failure::Failed)
    }
}

async fn accept(listener: TcpListener, state: Arc<ProxyState>) {
    let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    while let Ok(permit) = Arc::clone(&permits).acquire_owned().await {
        match listener.accept().await {
            Ok((stream, _)) => drop(tokio::spawn(serve(stream, Arc::clone(&state), permit))),
            // For example, too many files are open. Try again shortly.
            Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
        }
    }
}

async fn serve(stream: TcpStream, state: Arc<ProxyState>, _permit: OwnedSemaphorePermit) {
    let service = service_fn(|request| {
        let state = Arc::clone(&state);
        async move {
            let mut response = state.respond(request).await;
            response.headers_mut().insert(SCHEME_HEADER, HeaderValue::from_static(state.upstream.scheme()));
            Ok::<_, Infallible>(response)
        }
    });
    let served = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_TIMEOUT)
        .serve_connection(TokioIo::new(stream), service);
    // The browser may disconnect at any time.
    let _disconnected = served.await;
}

impl ProxyState {
    async fn respond(&self, request: Request<Incoming>) -> Response<Full<Bytes>> {
        let (parts, body) = request.into_parts();
        if let Err(refusal) = guard::check_page(&parts) {
            return refused(refusal);
        }
        if let Some(page) = console_page(&parts) {
            return page;
        }
        if let Err(refusal) = guard::check_call(&parts, &self.token) {
            return refused(refusal);
        }
        let Ok(body) = Limited::new(body, REQUEST_BYTES_MAX).collect().await else {
            return error(StatusCode::PAYLOAD_TOO_LARGE, "out_of_range", "the request is too large");
        };
        let path = parts.uri.path_and_query().cloned().unwrap_or(PathAndQuery::from_static("/"));
        match self.forward(path, forwarded_headers(&parts.headers), body.to_bytes()).await {
            Ok(response) => response.map(Full::new),
            Err(reason) => error(StatusCode::SERVICE_UNAVAILABLE, "unavailable", &reason),
        }
    }

    async fn forward(
        &self,
        path: PathAndQuery,
        headers: HeaderMap,
        body: Bytes,
    ) -> Result<Response<Bytes>, String> {
        let mut response = self.upstream.post(path, headers, body).await?;
        let content_type = response.headers().get(header::CONTENT_TYPE).cloned();
        response.headers_mut().clear();
        response.headers_mut().extend(content_type.map(|kind| (header::CONTENT_TYPE, kind)));
        Ok(response)
    }
}

/// The headers that a server needs.
fn forwarded_headers(headers: &HeaderMap) -> HeaderMap {
    const NAMES: [&str; 3] = ["content-type", "connect-protocol-version", "connect-timeout-ms"];
    let forwarded_headers = headers.iter().filter(|(name, _)| NAMES.contains(&name.as_str()));
    forwarded_headers.map(|(name, value)| (name.clone(), value.clone())).collect()
}

fn refused(Refusal { status, code, reason }: Refusal) -> Response<Full<Bytes>> {
    error(status, code, reason)
}

/// An error response in the format that servers use.
fn error(status: StatusCode, code: &str, message: &str) -> Response<Full<Bytes>> {
    let body = json!({ "code": code, "message": message });
    let mut response = Response::new(Full::new(body.to_string().into()));
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}
