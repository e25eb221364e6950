//! One server, and how each call is sent to it: most over a shared stream, the others separately.
//!
//! The shared stream is a `Pipeline` call, which one task serves. Tags match responses to their requests. A message
//! contains the requests that were queued while the previous one was being sent; no timer delays them. The task reads
//! while it writes, because a server that cannot send its responses accepts no more requests.

use std::future::poll_fn;
use std::ops::Deref;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::Poll;
use std::time::Duration;

use buffa::Message;
use bytes::Bytes;
use connectrpc::client::{BidiRecvHalf, BidiSendHalf, BidiStream, BoxFuture, CallOptions};
use connectrpc::{ConnectError, Spec};
use futures::StreamExt;
use hyper::body::Incoming;
use raftmap_proto::v1::failure::Code;
use raftmap_proto::v1::tagged_request::Request;
use raftmap_proto::v1::tagged_response::Response;
use raftmap_proto::v1::{
    self, MembersResponse, PipelineRequest, PipelineResponse, PipelineResponseView, ScanRequest,
    ScanResponse, TaggedResponse, TxnRequest,
};
use tokio::sync::{Notify, mpsc};
use tokio::time::Instant;

use super::affinity::Verdict;
use super::connection::{Connection, Greeting};
use super::dial::Channel;
use super::endpoint::Endpoint;
use super::grpc::Grpc;
use super::home::Home;
use super::pending::PendingCalls;
use super::read::{self, Progress};
use super::size::request_bytes;
use super::status::{failed_call, failed_stream};
use crate::error::with_causes;
use crate::message_stream::MessageStream;
use crate::retry::Failed;
use crate::timeouts::server_timeout;

/// The header has at most eight digits.
const GRPC_TIMEOUT_MAX: u128 = 99_999_999;

/// How long other servers are preferred to one that failed.
const DEPRIORITIZED_FOR: Duration = Duration::from_secs(1);

/// Larger requests are sent as separate calls. So a stream never exceeds a server's message size limit, and a request
/// that is too large fails alone.
pub(super) const STREAM_REQUEST_BYTES_MAX: usize = 256 << 10;
/// If a server does not respond to pending requests for this long, another one may be the leader.
const SILENCE_TIMEOUT: Duration = Duration::from_millis(250);
/// How long a server may take to respond while the stream is full, or to accept a message. After that, the stream is
/// regarded as broken.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);

/// The maximum number of times that the stream's task yields before it sends, so that the callers that it just woke can
/// make their next calls. About 60 of them run per yield.
const YIELDS_MAX: usize = 32;

/// The minimum number of callers to wake as a group. Each group of writes needs a disk sync, so small groups cost more
/// than they gain.
const READ_GROUP_MIN: usize = 32;
const WRITE_GROUP_MIN: usize = 128;

/// A server that the client knows.
pub(crate) struct Link {
    pub(crate) connection: Arc<Connection>,
    /// The pending calls of the shared stream.
    calls: Arc<PendingCalls>,
    deprioritized_until: Mutex<Option<Instant>>,
}

impl Link {
    /// Creates a link to `endpoint`. It connects when the first call is made.
    pub(super) fn start(endpoint: Endpoint, home: &Arc<Home>) -> Arc<Self> {
        let connection = Arc::new(Connection::new(endpoint, Arc::clone(home)));
        let calls = Arc::new(PendingCalls::new(connection.server()));
        let link = Self { connection, calls, deprioritized_until: Mutex::new(None) };
        link.start_sending();
        Arc::new(link)
    }

    fn start_sending(&self) {
        let sending = serve_stream(Arc::clone(&self.connection), Arc::clone(&self.calls));
        self.connection.home.runtime.handle().spawn(sending);
    }

    pub(crate) fn server(&self) -> &str {
        self.connection.server()
    }

    /// Asks for the members, whichever cluster the server belongs to.
    pub(super) async fn greet(&self, until: Instant) -> Result<Greeting, Failed> {
        let connect = self.connection.unverified_channel();
        self.call_on(connect, until, Duration::ZERO, async |channel, options| {
            self.connection.greet(channel, options).await
        })
        .await
    }

    /// Asks for the members of the client's cluster. Also returns whether the server is sure to belong to it.
    pub(crate) async fn members(&self, until: Instant) -> Result<(MembersResponse, bool), Failed> {
        let path = v1::CLUSTER_MEMBERS_SPEC.procedure;
        match self
            .call(path, until, async |channel, options| self.connection.greet(channel, options).await)
            .await?
        {
            Greeting { verdict: Verdict::Foreign, .. } => Err(Failed::other_cluster(self.server())),
            Greeting { members, verdict, .. } => Ok((members, verdict == Verdict::Own)),
        }
    }

    /// Prefers other servers for a while, because this one failed.
    pub(super) fn deprioritize(&self) {
        *self.deprioritized_until.lock().unwrap_or_else(PoisonError::into_inner) =
            Some(Instant::now() + DEPRIORITIZED_FOR);
    }

    /// Returns whether other servers are preferred, because this one failed recently, is slow to connect, or belongs to
    /// another cluster.
    pub(super) fn is_deprioritized(&self) -> bool {
        let until = *self.deprioritized_until.lock().unwrap_or_else(PoisonError::into_inner);
        until.is_some_and(|until| Instant::now() < until)
            || self.connection.is_slow_to_connect()
            || self.connection.is_foreign()
    }

    /// Returns whether the server is connected.
    pub(crate) fn is_open(&self) -> bool {
        self.connection.is_open()
    }

    /// Sends a read or a write, and waits for the response until `until`.
    pub(crate) async fn send(&self, request: &Request, until: Instant) -> Result<Response, Failed> {
        // Sent separately, because the shared stream would regard the missing response as a fault.
        if let Request::Txn(txn) = request
            && txn.wait_ms > 0
        {
            return Box::pin(self.send_waiting(txn, until)).await;
        }
        if request_bytes(request) > STREAM_REQUEST_BYTES_MAX {
            // Boxed because large requests are rare: otherwise this future would enlarge the future of every call.
            Box::pin(self.send_separately(request, until)).await
        } else {
            self.send_in_stream(request, until).await
        }
    }

    /// Sends `request` over the shared stream.
    async fn send_in_stream(&self, request: &Request, until: Instant) -> Result<Response, Failed> {
        // Restart the task that sends requests if its runtime has shut down.
        if self.calls.is_closed() && self.calls.reopen() {
            self.start_sending();
        }
        let began = Instant::now();
        let mut call = self.calls.call(request, until);
        match tokio::time::timeout_at(until, &mut call).await {
            Ok(result) => result,
            Err(_) => Err(Failed::timed_out(self.server(), call.give_up(), until - began)),
        }
    }

    /// Sends `request` as a separate call.
    async fn send_separately(&self, request: &Request, until: Instant) -> Result<Response, Failed> {
        Ok(match request {
            Request::Get(get) => Response::Get(self.unary(v1::MAP_GET_SPEC, get, until).await?),
            Request::Put(put) => Response::Put(self.unary(v1::MAP_PUT_SPEC, put, until).await?),
            Request::Delete(delete) => {
                Response::Delete(self.unary(v1::MAP_DELETE_SPEC, delete, until).await?)
            }
            Request::Txn(txn) => Response::Txn(self.unary(v1::MAP_TXN_SPEC, txn, until).await?),
            Request::DropMap(map) => Response::DropMap(self.unary(v1::MAP_DROP_MAP_SPEC, map, until).await?),
        })
    }

    /// Sends a transaction that waits at the server.
    async fn send_waiting(&self, txn: &TxnRequest, until: Instant) -> Result<Response, Failed> {
        // The wait starts when the server receives the request.
        let wait = Duration::from_millis(txn.wait_ms.into());
        let result =
            self.call_on(self.connection.channel_for_long_call(), until, wait, async |channel, options| {
                let call = channel.grpc.unary(v1::MAP_TXN_SPEC.procedure, txn.encode_to_bytes(), options);
                Grpc::decode(call.await?.1)
            });
        result.await.map(Response::Txn)
    }

    /// Calls a method with one response, and waits for it until `until`.
    pub(crate) async fn unary<M: Message>(
        &self,
        method: Spec,
        request: &impl Message,
        until: Instant,
    ) -> Result<M, Failed> {
        let response = self.unary_encoded(method.procedure, request.encode_to_bytes(), until).await?;
        Grpc::decode(response).map_err(|error| failed_call(self.server(), &error))
    }

    /// Boxed, so that it is compiled once.
    fn unary_encoded(
        &self,
        path: &'static str,
        request: Bytes,
        until: Instant,
    ) -> BoxFuture<'_, Result<Bytes, Failed>> {
        Box::pin(self.call(path, until, async move |channel, options| {
            Ok(channel.grpc.unary(path, request, options).await?.1)
        }))
    }

    /// Makes a separate call of the method `path`, which ends at `until`.
    async fn call<T>(
        &self,
        path: &'static str,
        until: Instant,
        call: impl AsyncFnOnce(&Channel, CallOptions) -> Result<T, ConnectError>,
    ) -> Result<T, Failed> {
        self.call_on(self.connection.channel_for(path), until, Duration::ZERO, call).await
    }

    /// Like [`Self::call`], over the connection that `connect` returns. The server may hold the call for up to `wait`.
    async fn call_on<T>(
        &self,
        connect: impl Future<Output = Result<impl Deref<Target = Channel>, Failed>>,
        until: Instant,
        wait: Duration,
        call: impl AsyncFnOnce(&Channel, CallOptions) -> Result<T, ConnectError>,
    ) -> Result<T, Failed> {
        let began = Instant::now();
        let mut sent = false;
        let work = async {
            let channel = connect.await?;
            sent = true;
            let left = until.saturating_duration_since(Instant::now()).saturating_sub(wait);
            // `with_timeout` would give up just as the server sends its reason.
            let timeout_ms = (wait + server_timeout(left)).as_millis().clamp(1, GRPC_TIMEOUT_MAX);
            let options = CallOptions::default().with_header("grpc-timeout", format!("{timeout_ms}m"));
            let result = call(&channel, options).await.map_err(|e| self.failed(&channel, &e));
            if result.is_ok() {
                channel.has_succeeded.store(true, Ordering::Relaxed);
            }
            result
        };
        match tokio::time::timeout_at(until, work).await {
            Ok(result) => result,
            Err(_) => Err(Failed::timed_out(self.server(), sent, until - began)),
        }
    }

    /// Converts the error of a call. If the first call on a connection fails because the server is overloaded, the
    /// server has no room for the connection, but another one may.
    fn failed(&self, channel: &Channel, error: &ConnectError) -> Failed {
        let failed = failed_call(self.server(), error);
        let is_full =
            failed.cause.code == Some(Code::OVERLOADED) && !channel.has_succeeded.load(Ordering::Relaxed);
        if is_full { failed.retry_elsewhere() } else { failed }
    }

    /// Calls a method that responds with a stream. Its messages keep `channel` open.
    pub(crate) async fn messages<M: Message>(
        &self,
        channel: impl Deref<Target = Channel> + Send + Sync + 'static,
        method: Spec,
        request: &impl Message,
    ) -> Result<MessageStream<M>, Failed> {
        let opened = channel.grpc.server_stream(method.procedure, request.encode_to_bytes()).await;
        let (opened, server) = (opened.map_err(|e| self.failed(&channel, &e))?, self.server().to_owned());
        let messages = opened.map(move |message| {
            let _open = &channel;
            message.and_then(Grpc::decode).map_err(|e| failed_call(&server, &e))
        });
        Ok(messages.boxed())
    }

    /// Calls `Ranges/Read`. A task receives its messages, so that none waits in the connection for a slow reader.
    pub(crate) async fn read(
        &self,
        scan: &ScanRequest,
        first_page_bytes: u32,
        progress: Progress,
    ) -> Result<MessageStream<ScanResponse>, Failed> {
        let (channel, server) = (self.connection.channel_for_long_call().await?, self.server().to_owned());
        let (demand, requests) = read::requests(scan, first_page_bytes, progress);
        let opened = channel.grpc.exchange(v1::RANGES_READ_SPEC.procedure, requests).await;
        let mut messages = opened.map_err(|error| self.failed(&channel, &error))?;
        let (sender, mut pages) = mpsc::unbounded_channel();
        self.connection.home.runtime.handle().spawn(async move {
            // The task keeps the connection open, and holds its permit for a long call.
            let _open = channel;
            while let Some(message) =
                tokio::select! { message = messages.next() => message, () = sender.closed() => None }
            {
                let message = message.and_then(Grpc::decode).map_err(|error| failed_call(&server, &error));
                let is_last = message.as_ref().map_or(true, |page: &ScanResponse| page.done);
                if !message.as_ref().is_ok_and(read::is_echo) && sender.send(message).is_err() || is_last {
                    return;
                }
            }
        });
        Ok(read::on_demand(demand, futures::stream::poll_fn(move |cx| pages.poll_recv(cx)).boxed()))
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.calls.abandon();
    }
}

/// The task of the shared stream. It runs until the [`Link`] is dropped.
fn serve_stream(connection: Arc<Connection>, calls: Arc<PendingCalls>) -> impl Future<Output = ()> + Send {
    // Created outside of the future, because the task may be dropped before it first runs.
    let close_on_drop = CloseOnDrop(calls);
    async move { serve(&connection, &close_on_drop.0).await }
}

/// Opens the stream when a call is queued, and opens it again after it has ended.
async fn serve(connection: &Connection, calls: &PendingCalls) {
    while calls.wait().await {
        let connected = match connection.channel().await {
            Ok(connected) => connected,
            Err(failed) => {
                calls.fail_queued(&failed);
                continue;
            }
        };
        match connected.map.pipeline().await {
            Ok(opened) => match Stream::new(connection, calls).serve(opened).await {
                Some(failed) => calls.fail_all(&failed),
                None => {
                    // Two references do not count as uses: `connected`, and the one that `connection` holds.
                    connection.close_unless_used(2).await;
                    continue;
                }
            },
            Err(e) => {
                calls.fail_queued(&Failed::not_sent(connection.server(), with_causes(&e)));
            }
        }
        connection.discard(&connected).await;
    }
}

/// Fails all calls when the task that sends them ends, for example because its runtime shuts down.
struct CloseOnDrop(Arc<PendingCalls>);

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        self.0.close();
    }
}

type Opened = BidiStream<Incoming, PipelineRequest, PipelineResponseView<'static>>;

/// The shared stream, while it is open.
struct Stream<'a> {
    server: &'a str,
    connection: &'a Connection,
    calls: &'a PendingCalls,
    /// Notified when responses were delivered, which makes room for more requests.
    delivered: Notify,
    /// The number of messages received so far.
    messages_received: AtomicU64,
    /// Notified after each message of requests.
    sent: Notify,
    /// How many callers have received a response since the last message of requests. Most of them are about to make
    /// their next call.
    woken_callers: AtomicUsize,
    /// Whether a complete group was just woken. Its calls are sent without waiting for others.
    has_woken_group: AtomicBool,
    /// Whether the stream was opened with the cluster's identity, so that its server checks it.
    names_cluster: bool,
}

impl<'a> Stream<'a> {
    fn new(connection: &'a Connection, calls: &'a PendingCalls) -> Self {
        Self {
            server: connection.server(),
            connection,
            calls,
            delivered: Notify::new(),
            messages_received: AtomicU64::new(0),
            sent: Notify::new(),
            woken_callers: AtomicUsize::new(0),
            has_woken_group: AtomicBool::new(false),
            names_cluster: connection.home.header.get().is_some(),
        }
    }

    /// Writes and reads until the stream ends, and returns the reason; `None` if the client is idle. Unsent calls stay
    /// queued.
    async fn serve(&self, opened: Opened) -> Option<Failed> {
        let (requests, responses) = opened.into_split();
        tokio::select! {
            // Responses first, because they make room for requests.
            biased;
            end = self.read(responses) => Some(end),
            end = self.write(requests) => Some(end),
            end = self.detect_silence() => Some(end),
            () = self.connection.renewed() => Some(Failed::lost(self.server, "the credentials were renewed")),
            () = self.idle() => None,
        }
    }

    /// Waits until the client wants to close the connection and no call uses it.
    async fn idle(&self) {
        self.connection.released().await;
        while self.calls.waiting() > 0 {
            self.connection.released().await;
        }
    }

    /// Detects a server that does not respond to pending requests, and ends the stream as soon as another server is
    /// known to be the leader. This is needed because a leader whose machine has stopped does not close its
    /// connections.
    async fn detect_silence(&self) -> Failed {
        loop {
            if !self.calls.are_in_flight() {
                self.sent.notified().await;
            }
            let messages_received = self.messages_received.load(Ordering::Relaxed);
            tokio::time::sleep(SILENCE_TIMEOUT).await;
            while self.calls.are_in_flight()
                && self.messages_received.load(Ordering::Relaxed) == messages_received
            {
                self.connection.report_silence();
                if tokio::time::timeout(SILENCE_TIMEOUT, self.connection.superseded()).await.is_ok() {
                    return Failed::lost(
                        self.server,
                        "the server stopped responding, and another one is the leader",
                    );
                }
            }
        }
    }

    async fn read(&self, mut responses: BidiRecvHalf<Incoming, PipelineResponseView<'static>>) -> Failed {
        loop {
            match responses.message().await {
                Ok(Some(message)) => self.deliver(message.to_owned_message()).await,
                Ok(None) => return Failed::lost(self.server, "the server ended the stream"),
                Err(e) => {
                    let began = responses.headers().is_some();
                    return failed_stream(self.server, began, &e);
                }
            }
        }
    }

    async fn deliver(&self, message: PipelineResponse) {
        if message.membership_index > 0 {
            self.connection.members_changed();
        }
        self.messages_received.fetch_add(1, Ordering::Relaxed);
        let callers = self.calls.waiting() + self.woken_callers.load(Ordering::Relaxed);
        let group = group_size(callers, &message.responses);
        let mut undelivered = Undelivered { calls: self.calls, responses: message.responses };
        while !undelivered.responses.is_empty() {
            let woken = undelivered.deliver(group - self.woken_callers.load(Ordering::Relaxed) % group);
            self.delivered.notify_one();
            if self.woken_callers.fetch_add(woken, Ordering::Relaxed) + woken >= group {
                self.has_woken_group.store(true, Ordering::Relaxed);
                // The callers make their next calls during the first yield, and `write` sends them during the second.
                run_ready_tasks().await;
                run_ready_tasks().await;
                self.has_woken_group.store(false, Ordering::Relaxed);
            }
        }
    }

    async fn write(&self, mut requests: BidiSendHalf<PipelineRequest>) -> Failed {
        while self.calls.wait().await {
            self.wait_for_callers().await;
            while self.calls.is_full() {
                if tokio::time::timeout(STALL_TIMEOUT, self.delivered.notified()).await.is_err() {
                    return Failed::lost(self.server, "the server stopped responding");
                }
            }
            if !self.names_cluster && self.connection.is_foreign() {
                return Failed::lost(self.server, "the address leads to another cluster now");
            }
            let message = self.calls.next_message();
            if message.requests.is_empty() {
                continue;
            }
            let tags: Vec<u64> = message.requests.iter().map(|request| request.tag).collect();
            self.sent.notify_one();
            match tokio::time::timeout(STALL_TIMEOUT, requests.send(message)).await {
                Ok(Ok(())) => {}
                Ok(Err(_)) => {
                    self.calls.fail(tags, &Failed::not_sent(self.server, "the server ended the stream"));
                    return Failed::lost(self.server, "the server ended the stream");
                }
                Err(_) => return Failed::lost(self.server, "the server stopped reading"),
            }
        }
        Failed::lost(self.server, "the client is shutting down")
    }

    /// Waits until the callers woken by the last responses, or a group of them, have made their next calls. This way,
    /// calls whose responses arrived together are sent together again. Otherwise they would split into smaller groups
    /// that alternate, and the server's batches would be smaller.
    async fn wait_for_callers(&self) {
        let woken_callers = self.woken_callers.swap(0, Ordering::Relaxed);
        if self.has_woken_group.load(Ordering::Relaxed) && self.calls.queued() >= woken_callers {
            return;
        }
        // Limited, because other callers may keep adding calls.
        for _ in 0..YIELDS_MAX {
            let before = self.calls.queued();
            run_other_tasks().await;
            let queued = self.calls.queued();
            if queued == before || queued >= woken_callers {
                break;
            }
        }
    }
}

/// How many callers to wake at a time: half of those that wait. The server then works for one half while the other half
/// makes its next calls. If all were woken together, client and server would wait for each other.
fn group_size(callers: usize, responses: &[TaggedResponse]) -> usize {
    let gets =
        responses.iter().filter(|response| matches!(response.response, Some(Response::Get(_)))).count();
    let group_min = if gets * 2 > responses.len() { READ_GROUP_MIN } else { WRITE_GROUP_MIN };
    callers.div_ceil(2).max(group_min)
}

/// Responses to be delivered to their callers. Dropping this delivers the rest, so that none is lost if the stream
/// ends.
struct Undelivered<'a> {
    calls: &'a PendingCalls,
    responses: Vec<TaggedResponse>,
}

impl Undelivered<'_> {
    /// Delivers at most this many responses. Returns how many callers that wakes.
    fn deliver(&mut self, responses_max: usize) -> usize {
        let later = self.responses.split_off(responses_max.min(self.responses.len()));
        self.calls.deliver(std::mem::replace(&mut self.responses, later))
    }
}

impl Drop for Undelivered<'_> {
    fn drop(&mut self) {
        self.deliver(usize::MAX);
    }
}

/// Lets all ready tasks run. `yield_now` alone may not do so: a worker of tokio's multi-threaded runtime checks for I/O
/// events after every 61 tasks, and then first runs the task that yielded.
async fn run_other_tasks() {
    tokio::task::yield_now().await;
    run_ready_tasks().await;
}

/// Yields once, to the tasks that are already in the run queue.
async fn run_ready_tasks() {
    let mut has_yielded = false;
    poll_fn(|cx| {
        if has_yielded {
            return Poll::Ready(());
        }
        has_yielded = true;
        // A task that is woken while it runs goes to the end of the queue.
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use raftmap_proto::v1::tagged_request::Request;
    use raftmap_proto::v1::{GetRequest, GetResponse, PutResponse, TaggedRequest};
    use tokio::time::Instant;

    use super::*;

    #[test]
    fn half_of_the_callers_are_woken_at_a_time_unless_that_makes_small_groups() {
        let get = TaggedResponse { tag: 0, response: Some(Response::Get(GetResponse::default())) };
        let put = TaggedResponse { tag: 0, response: Some(Response::Put(PutResponse::default())) };
        let (reads, writes) = ([get.clone(), get, put.clone()], [put]);
        assert_eq!([1, 64, 255, 1000].map(|callers| group_size(callers, &reads)), [32, 32, 128, 500]);
        assert_eq!([1, 64, 256, 1000].map(|callers| group_size(callers, &writes)), [128, 128, 128, 500]);
    }

    #[tokio::test]
    async fn half_of_the_readers_are_woken_first_and_the_rest_even_if_the_stream_ends() {
        let (calls, request) = (PendingCalls::new("a:1"), Request::Get(GetRequest::default()));
        let until = Instant::now() + STALL_TIMEOUT;
        let mut waiting: Vec<_> = (0..64).map(|_| calls.call(&request, until)).collect();
        let mut count_waiting = || {
            waiting.retain_mut(|call| call.now_or_never().is_none());
            waiting.len()
        };
        assert_eq!(count_waiting(), 64);
        let response = |request: TaggedRequest| TaggedResponse {
            tag: request.tag,
            response: Some(Response::Get(GetResponse::default())),
        };
        let responses = calls.next_message().requests.into_iter().map(response).collect();

        let endpoint = Endpoint::parse("a:1").unwrap();
        let home = Home::new([].into(), None);
        let connection = Connection::new(endpoint, home);
        let stream = Stream::new(&connection, &calls);
        let mut delivery = Box::pin(stream.deliver(PipelineResponse { responses, membership_index: 0 }));
        assert!(futures::poll!(&mut delivery).is_pending());
        assert_eq!(count_waiting(), 32);
        drop(delivery);
        assert_eq!(count_waiting(), 0);
    }
}
