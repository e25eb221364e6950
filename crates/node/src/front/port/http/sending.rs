//! The requests that run on one connection, and their responses while they wait for the client to read.

use std::pin::Pin;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, Response, header};
use hyper::body::{Body, Frame, SizeHint};
use raftmap_state::locked;
use tokio::sync::Notify;
use tokio::time::sleep;

use super::handler::{AnyBody, AnyError};
use super::takeover::Takeover;
use crate::front::port::memory::stall::{GAVE_WAY, Stall, Waiter};

/// How long the client has to close the connection once a graceful shutdown has started and all requests have finished.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// HTTP/2 keeps the last piece of a response that gave way until the client reads again. Only closing the connection
/// frees those pieces, so that happens beyond this size.
const STUCK_BYTES_MAX: usize = 4 << 20;
/// The least that such a piece counts, since it may be a slice of a larger one.
const STUCK_BYTES_MIN: usize = 128 << 10;

/// The requests of one connection.
#[derive(Default)]
pub(super) struct Requests {
    pub(super) started: AtomicU64,
    /// How many frames of responses the connection has taken.
    pub(super) frames_sent: AtomicU64,
    running: AtomicUsize,
    request_ended: Notify,
    stuck_bytes: AtomicUsize,
    /// Notified when the connection must be closed, because its client is stalled.
    pub(super) stalled: Notify,
    /// How a gRPC response ends that gave way.
    gave_way: Arc<HeaderMap>,
    pub(super) takeover: Takeover,
}

impl Requests {
    pub(super) fn new(gave_way: &Arc<HeaderMap>) -> Arc<Self> {
        Arc::new(Self { gave_way: Arc::clone(gave_way), ..Self::default() })
    }

    pub(super) fn count(&self) -> usize {
        self.running.load(Ordering::Relaxed)
    }

    /// Returns once no request has been running for [`CLOSE_TIMEOUT`].
    pub(super) async fn ended(&self) {
        loop {
            while self.count() > 0 {
                self.request_ended.notified().await;
            }
            sleep(CLOSE_TIMEOUT).await;
            if self.count() == 0 {
                return;
            }
        }
    }
}

/// Counts a request as running, from its head to the last byte of its response.
pub(super) struct RunningRequest {
    requests: Arc<Requests>,
    pub(super) stall: Arc<Stall>,
    /// Whether it is the only one on its connection, as in HTTP/1.1.
    is_alone: bool,
}

impl RunningRequest {
    pub(super) fn new(requests: &Arc<Requests>, version: http::Version) -> Self {
        requests.started.fetch_add(1, Ordering::Relaxed);
        requests.running.fetch_add(1, Ordering::Relaxed);
        Self {
            requests: Arc::clone(requests),
            stall: Arc::default(),
            is_alone: version < http::Version::HTTP_2,
        }
    }

    pub(super) fn takeover(&self) -> &Takeover {
        &self.requests.takeover
    }

    pub(super) fn send(self, response: Response<AnyBody>) -> Response<Sending> {
        let content_type = response.headers().get(header::CONTENT_TYPE).map_or(&[][..], |it| it.as_bytes());
        let has_trailers = content_type.starts_with(b"application/grpc")
            && !content_type.starts_with(b"application/grpc-web");
        response.map(|body| {
            let progress = Progress { body: Some(body), has_trailers, taken_bytes: 0, has_ended: false };
            Sending(Arc::new(Shared { progress: Mutex::new(progress), running: self }))
        })
    }
}

impl Drop for RunningRequest {
    fn drop(&mut self) {
        self.requests.running.fetch_sub(1, Ordering::Relaxed);
        self.requests.request_ended.notify_one();
    }
}

/// The body of a response. It is not polled while the client reads nothing, so another request can take it away.
pub(super) struct Sending(Arc<Shared>);

struct Shared {
    progress: Mutex<Progress>,
    running: RunningRequest,
}

struct Progress {
    /// `None` after it gave way.
    body: Option<AnyBody>,
    has_trailers: bool,
    /// The size of the last piece that the connection has taken.
    taken_bytes: usize,
    has_ended: bool,
}

impl Progress {
    fn stuck_bytes(&self) -> usize {
        self.taken_bytes.max(STUCK_BYTES_MIN)
    }
}

impl Waiter for Shared {
    fn give_way(&self) -> bool {
        // If it is locked, it is being polled, and may be making another response give way.
        let Ok(mut progress) = self.progress.try_lock() else { return false };
        let Some(body) = progress.body.take() else { return false };
        let (requests, bytes) = (&self.running.requests, progress.stuck_bytes());
        drop(progress);
        self.running.stall.has_lost_response.store(true, Ordering::Release);
        drop(body);
        if requests.stuck_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes > STUCK_BYTES_MAX
            || self.running.is_alone
        {
            requests.stalled.notify_one();
        }
        true
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        let progress = self.progress.get_mut().unwrap_or_else(PoisonError::into_inner);
        if progress.body.is_none() {
            self.running.requests.stuck_bytes.fetch_sub(progress.stuck_bytes(), Ordering::Relaxed);
        }
    }
}

impl Body for Sending {
    type Data = Bytes;
    type Error = AnyError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, AnyError>>> {
        let (mut progress, RunningRequest { requests, stall, .. }) =
            (locked(&self.0.progress), &self.0.running);
        let Some(body) = &mut progress.body else {
            return Poll::Ready(
                match (std::mem::replace(&mut progress.has_ended, true), progress.has_trailers) {
                    (true, _) => None,
                    (false, true) => Some(Ok(Frame::trailers(HeaderMap::clone(&requests.gave_way)))),
                    (false, false) => Some(Err(GAVE_WAY.into())),
                },
            );
        };
        stall.end();
        let polled = body.as_mut().poll_frame(cx);
        if let Poll::Ready(Some(Ok(frame))) = &polled
            && let Some(piece) = frame.data_ref()
        {
            progress.taken_bytes = piece.len();
            requests.frames_sent.fetch_add(1, Ordering::Relaxed);
            stall.begin(Arc::<Shared>::downgrade(&self.0));
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        locked(&self.0.progress).body.as_ref().is_some_and(Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        locked(&self.0.progress).body.as_ref().map(Body::size_hint).unwrap_or_default()
    }
}
