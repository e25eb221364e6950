//! Sends spans to a collector with OTLP over HTTP.

use std::fmt;
use std::str::FromStr;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use http::uri::{InvalidUri, PathAndQuery, Scheme, Uri};
use http::{Request, StatusCode, header};
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use metrics::{Counter, counter};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::response::{Rejected, retry_after};
use super::{Span, otlp};
use crate::reach;

/// Maximum number of spans in one request.
const BATCH_MAX: usize = 512;
/// How long spans are collected for one request.
const BATCH_INTERVAL: Duration = Duration::from_millis(500);
/// Time limit for a request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Time limit for sending the last spans when the server stops.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);
/// Time limit for the body of a response. The collector has accepted the spans by then.
const BODY_TIMEOUT: Duration = Duration::from_secs(1);
/// Delays before each retry. After the last one, the spans are dropped.
const RETRY_DELAYS: [Duration; 3] = [Duration::from_secs(1), Duration::from_secs(2), Duration::from_secs(4)];
/// Maximum size of a response that is read.
const RESPONSE_BYTES_MAX: usize = 64 << 10;
/// The default port of OTLP over HTTP.
const PORT: u16 = 4318;
/// The default path for traces.
const PATH: &str = "/v1/traces";

/// The address of a collector: `http://HOST[:4318][/v1/traces]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Collector {
    host: String,
    port: u16,
    path: PathAndQuery,
}

/// Why the address of a collector is invalid.
#[derive(Debug, thiserror::Error)]
pub enum CollectorError {
    /// It is not a URL.
    #[error("{0}; write it as http://127.0.0.1:4318")]
    Address(#[from] InvalidUri),
    /// Its scheme is not supported.
    #[error(
        "only plain http:// is supported: write http://HOST:PORT of a collector on this machine or a private \
         network"
    )]
    Scheme,
    /// It contains more than a host and a port before the path.
    #[error(
        "the address needs a host, and may have a port from 1 to 65535 (default 4318), as in \
         http://127.0.0.1:4318"
    )]
    Host,
}

impl FromStr for Collector {
    type Err = CollectorError;

    fn from_str(text: &str) -> Result<Self, CollectorError> {
        let uri: Uri = text.parse()?;
        let (Some(authority), true) = (uri.authority(), uri.scheme() == Some(&Scheme::HTTP)) else {
            return Err(CollectorError::Scheme);
        };
        let path = match uri.path_and_query() {
            Some(path) if path.as_str() != "/" => path.clone(),
            _ => PathAndQuery::from_static(PATH),
        };
        let host = authority.host();
        let port = match authority.as_str().strip_prefix(host) {
            Some("") => PORT,
            Some(port) => {
                port.strip_prefix(':').and_then(|port| port.parse().ok()).ok_or(CollectorError::Host)?
            }
            None => return Err(CollectorError::Host),
        };
        Ok(Self { host: host.to_owned(), port, path })
    }
}

impl fmt::Display for Collector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "http://{}:{}{}", self.host, self.port, self.path)
    }
}

/// Sends the spans of a [`super::Tracer`] to a collector.
pub struct Exporter {
    collector: Collector,
    instance: String,
    spans: mpsc::Receiver<Span>,
    sent: Counter,
    dropped: Counter,
    is_accepting: bool,
    /// Index of the address to try first. After a failure, it is the next one.
    first_address: usize,
}

/// Why the collector did not accept spans.
#[derive(Debug, thiserror::Error)]
enum SendError {
    #[error("no connection: {0}")]
    Connect(String),
    #[error(transparent)]
    Http(#[from] hyper::Error),
    #[error("cannot make a request: {0}")]
    Request(#[from] http::Error),
    #[error("no response")]
    Timeout,
    #[error("it returned {status}")]
    Status { status: StatusCode, retry_after: Option<Duration> },
}

/// What to do after a failed attempt.
#[derive(Debug, PartialEq, Eq)]
struct Next {
    /// How long to wait before the next request.
    pause: Duration,
    /// Whether to send the same spans again, or to drop them.
    retry: bool,
}

impl SendError {
    /// Whether a retry makes sense (OTLP 1.0, "Failures").
    fn is_transient(&self) -> bool {
        match self {
            Self::Request(_) => false,
            Self::Status { status, .. } => matches!(status.as_u16(), 429 | 502 | 503 | 504),
            Self::Connect(_) | Self::Http(_) | Self::Timeout => true,
        }
    }

    /// Decides what to do after this failure and `earlier_failures` others. A delay that the collector requests also
    /// applies to the spans that follow.
    fn next(&self, earlier_failures: usize) -> Next {
        let backoff = RETRY_DELAYS.get(earlier_failures).filter(|_| self.is_transient());
        let asked = match self {
            Self::Status { retry_after: Some(pause), .. } if self.is_transient() => *pause,
            _ => Duration::ZERO,
        };
        Next { pause: asked.max(backoff.copied().unwrap_or_default()), retry: backoff.is_some() }
    }
}

impl Exporter {
    /// Sends `spans` to `collector`. `instance` identifies this server.
    pub fn new(collector: Collector, instance: String, spans: mpsc::Receiver<Span>) -> Self {
        let sent = counter!("raftmap_spans_sent_total");
        let dropped = counter!("raftmap_spans_dropped_total");
        Self { collector, instance, spans, sent, dropped, is_accepting: true, first_address: 0 }
    }

    /// Runs until `stop` is cancelled. It then sends the remaining spans, if that takes no more than one or two
    /// seconds.
    pub async fn run(mut self, stop: CancellationToken) {
        let mut batch = Vec::new();
        while self.gather(&mut batch, &stop).await {
            self.send(&batch, &stop).await;
            batch.clear();
        }
        while let Ok(span) = self.spans.try_recv() {
            batch.push(span);
        }
        if !batch.is_empty() {
            let rejected =
                self.post(&batch, &stop).await.map_or(batch.len() as u64, |rejected| rejected.spans);
            self.count(&batch, rejected);
        }
    }

    /// Waits for spans, and briefly for further ones. Returns false if there will be no more.
    async fn gather(&mut self, batch: &mut Vec<Span>, stop: &CancellationToken) -> bool {
        tokio::select! {
            biased;
            () = stop.cancelled() => return false,
            taken = self.spans.recv_many(batch, BATCH_MAX) => if taken == 0 {
                return false;
            },
        }
        let more = async {
            while batch.len() < BATCH_MAX {
                let room = BATCH_MAX - batch.len();
                if self.spans.recv_many(batch, room).await == 0 {
                    break;
                }
            }
        };
        tokio::select! {
            biased;
            () = stop.cancelled() => false,
            _ = timeout(BATCH_INTERVAL, more) => true,
        }
    }

    /// Sends a batch, with retries if the collector is not available. Drops it if all attempts fail.
    async fn send(&mut self, batch: &[Span], stop: &CancellationToken) {
        for earlier_failures in 0.. {
            let error = match self.post(batch, stop).await {
                Ok(rejected) => return self.accepted(batch, &rejected),
                Err(error) => error,
            };
            self.first_address = self.first_address.wrapping_add(1);
            if std::mem::replace(&mut self.is_accepting, false) {
                warn!(collector = %self.collector, %error, "the collector does not accept spans; requests are not affected");
            }
            let Next { pause, retry } = error.next(earlier_failures);
            let retry = retry && !stop.is_cancelled();
            if !retry {
                self.count(batch, batch.len() as u64);
            }
            tokio::select! {
                () = sleep(pause) => {}
                // Tries once more, immediately.
                () = stop.cancelled() => {}
            }
            if !retry {
                return;
            }
        }
    }

    /// The collector accepted the batch, except for rejected spans.
    fn accepted(&mut self, batch: &[Span], rejected: &Rejected) {
        self.count(batch, rejected.spans);
        let was_accepting = std::mem::replace(&mut self.is_accepting, rejected.spans == 0);
        match (was_accepting, self.is_accepting) {
            (false, true) => info!(collector = %self.collector, "the collector accepts spans again"),
            (true, false) => {
                let Rejected { spans, reason } = rejected;
                warn!(collector = %self.collector, spans, reason, "the collector rejects spans; requests are not affected");
            }
            _ => {}
        }
    }

    /// Counts the spans of a batch, of which `dropped` did not reach the collector.
    fn count(&self, batch: &[Span], dropped: u64) {
        let all = batch.len() as u64;
        let dropped = dropped.min(all);
        self.dropped.increment(dropped);
        self.sent.increment(all - dropped);
    }

    async fn post(&self, batch: &[Span], stop: &CancellationToken) -> Result<Rejected, SendError> {
        let shutdown_deadline = async {
            stop.cancelled().await;
            sleep(SHUTDOWN_TIMEOUT).await;
        };
        tokio::select! {
            sent = timeout(REQUEST_TIMEOUT, self.exchange(batch)) => sent.unwrap_or(Err(SendError::Timeout)),
            () = shutdown_deadline => Err(SendError::Timeout),
        }
    }

    /// Sends one request over a new connection. Except under load, there are at most two per second.
    async fn exchange(&self, batch: &[Span]) -> Result<Rejected, SendError> {
        let Collector { host, port, path } = &self.collector;
        let server = format!("{host}:{port}");
        let stream = reach::connect(&server, self.first_address).await.map_err(SendError::Connect)?;
        let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
        let request = Request::post(path.as_str())
            .header(header::HOST, server)
            .header(header::CONTENT_TYPE, "application/json")
            .header(header::CONNECTION, "close")
            .body(Full::new(Bytes::from(otlp::request(&self.instance, batch))))?;
        // The caller that waits for the response gets the error.
        let drive_connection = async {
            let _ended = connection.await;
            std::future::pending::<()>().await;
        };
        tokio::select! {
            answer = send_request(sender, request) => answer,
            () = drive_connection => unreachable!("it never ends"),
        }
    }
}

/// Sends a request, and returns which spans were rejected.
async fn send_request(
    mut sender: http1::SendRequest<Full<Bytes>>,
    request: Request<Full<Bytes>>,
) -> Result<Rejected, SendError> {
    let (head, body) = sender.send_request(request).await?.into_parts();
    let status = head.status;
    if !status.is_success() {
        return Err(SendError::Status { status, retry_after: retry_after(&head.headers, SystemTime::now()) });
    }
    // The collector has accepted the spans, even if reading the body fails.
    let body = timeout(BODY_TIMEOUT, Limited::new(body, RESPONSE_BYTES_MAX).collect()).await;
    Ok(body.ok().and_then(Result::ok).map(|body| Rejected::of(&body.to_bytes())).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_may_omit_the_defaults() {
        let cases = [
            ("http://127.0.0.1", "http://127.0.0.1:4318/v1/traces"),
            ("http://collector:1234/", "http://collector:1234/v1/traces"),
            ("http://[::1]:4318/otlp/v1/traces", "http://[::1]:4318/otlp/v1/traces"),
        ];
        for (text, whole) in cases {
            assert_eq!(text.parse::<Collector>().expect(text).to_string(), whole);
        }
    }

    #[test]
    fn an_invalid_address_causes_an_error_with_an_example() {
        for text in [
            "",
            "127.0.0.1:4318",
            "https://collector:4318",
            "/v1/traces",
            "http://",
            "nonsense here",
            "http://me@host",
            "http://host:abc",
            "http://host:431800",
        ] {
            let error = text.parse::<Collector>().expect_err(text).to_string();
            assert!(error.contains("http://"), "{text}: {error}");
        }
    }

    #[test]
    fn a_delay_that_the_collector_requests_is_respected() {
        let seconds = Duration::from_secs;
        let failed = |status, retry_after| SendError::Status { status, retry_after };
        let busy = failed(StatusCode::TOO_MANY_REQUESTS, Some(seconds(30)));
        assert_eq!(busy.next(0), Next { pause: seconds(30), retry: true });
        assert_eq!(
            busy.next(RETRY_DELAYS.len()),
            Next { pause: seconds(30), retry: false },
            "later spans wait too"
        );
        let brief = failed(StatusCode::SERVICE_UNAVAILABLE, Some(Duration::ZERO));
        assert_eq!(brief.next(1), Next { pause: RETRY_DELAYS[1], retry: true });
        assert_eq!(SendError::Timeout.next(0), Next { pause: RETRY_DELAYS[0], retry: true });
        let wrong = failed(StatusCode::BAD_REQUEST, Some(seconds(30)));
        assert_eq!(wrong.next(0), Next { pause: Duration::ZERO, retry: false });
    }
}
