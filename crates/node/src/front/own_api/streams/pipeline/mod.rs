//! `Pipeline`: many concurrent requests over one stream. Responses are sent as they become ready, in any order.
//!
//! Three tasks serve a stream:
//!
//! 1. `connectrpc` reads messages from the connection.
//! 2. [`StreamTask`] starts their requests and collects the responses.
//! 3. The connection's task sends the responses ([`Responses`]), with all that are ready in one message.
//!
//! Life of a get: `admit` checks limits and decodes it, `wait` waits until the state machine has reached the required
//! index, together with other gets, `read` reads the value, and `finish` queues the response.
//!
//! Life of a write: after `admit`, `check` checks rights and limits. `submit_writes` passes all writes of a message to
//! the replica at once, so that a batch of the client becomes a batch in the log. On a stream with many reads, it
//! batches the writes of several messages for up to 2 ms ([`WriteBatch`]), which gives 1.7 times the throughput if nine
//! in ten requests are reads. `finish_write` queues the response.
//!
//! The stream task never stops reading, because HTTP/2 closes a connection on which many small frames stay unread.
//! Instead, it refuses requests beyond three limits of [`PipelineLimits`]: the number of requests, including those
//! whose response is not sent yet; the size of running requests; and the size of unsent responses. If a client keeps
//! sending requests but reads no responses, the stream is closed.

mod gets;
mod request;

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use connectrpc::{ConnectError, InboundStream, ServiceStream};
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{Stream, StreamExt};
use raftmap_proto::v1;
use raftmap_proto::v1::tagged_request::Request;
use raftmap_proto::v1::tagged_response::Response;
use raftmap_state::validate::InvalidRequest;
use raftmap_state::{Answer, without_waiting};
use tokio::sync::mpsc;
use tokio::time::sleep;

use self::gets::{Group, RunningGet, Waited, groups, wait};
use self::request::{FinishedRequest, RunningRequest};
use crate::api::{Checked, Code, Failure, MapsView, ReadAndWrite, WriteInput};
use crate::front::own_api::calls::authorize::{CallerRights, ReturnedKeys, filter_response};
use crate::front::own_api::calls::convert::Input;
use crate::front::own_api::calls::sizes::Counted;
use crate::front::own_api::calls::{Calls, convert, unsent};
use crate::front::port::arrival::Arrival;
use crate::front::port::callers::access::Caller;
use crate::front::port::config::PipelineLimits;
use crate::front::port::memory::budget::Reservation;
use crate::front::port::meters::{GaugeGuard, Kind};
use crate::front::port::status;
use crate::runtime::after_batch;
use crate::users::Rights;

/// Time after which a client may retry a request that was refused because the stream was full.
const RETRY_AFTER: Duration = Duration::from_millis(20);

/// Maximum number of write results that are processed at once.
const RESULTS_MAX: usize = 1024;

/// Minimum interval between two batches of writes, on a stream with many concurrent reads; see [`WriteBatch`].
const BATCH_INTERVAL: Duration = Duration::from_millis(2);
/// A batch of this size is submitted at once.
const BATCH_WRITES_MAX: usize = 32;
/// Writes are batched if the stream has at least this many concurrent reads.
const CONCURRENT_READS_MIN: usize = 16;

/// Serves a stream of requests until it ends, the client disconnects, or the server stops.
pub(crate) fn open<N: ReadAndWrite>(
    calls: Arc<Calls<N>>,
    caller: &Caller,
    share: &Arc<Reservation>,
    requests: InboundStream<v1::PipelineRequest>,
) -> ServiceStream<v1::PipelineResponse> {
    let (sender, receiver) = mpsc::unbounded_channel();
    let unsent = Arc::new(Unsent::default());
    let message_bytes_max = calls.node.limits().answer_bytes_max as usize;
    let (caller, share) = (caller.clone(), Arc::clone(share));
    let responses = Responses {
        receiver,
        unsent: Arc::clone(&unsent),
        share: Arc::clone(&share),
        held_back: None,
        bytes_being_sent: 0,
        message_bytes_max,
        members_index: Box::new(calls.node.members_index()),
        sent_members_index: 0,
    };
    let (written, write_results) = mpsc::unbounded_channel();
    let task = StreamTask {
        calls,
        caller,
        sender,
        unsent,
        share,
        bytes_in_flight: 0,
        gets_in_flight: 0,
        writes_in_flight: 0,
        batch: WriteBatch::new(),
        written,
        stopping: false,
    };
    tokio::spawn(task.run(requests, write_results));
    Box::pin(responses)
}

/// A write and its result.
type WriteResult = (RunningRequest, Result<Answer, Failure>);

/// A response, and its size.
type SizedResponse = (v1::TaggedResponse, usize);

/// The task that starts the requests of one stream, and queues their responses.
struct StreamTask<N> {
    calls: Arc<Calls<N>>,
    caller: Caller,
    /// The channel is unbounded; `unsent` limits what is in it.
    sender: mpsc::UnboundedSender<Result<SizedResponse, ConnectError>>,
    unsent: Arc<Unsent>,
    /// The stream's share of the memory budget, for running requests and unsent responses.
    share: Arc<Reservation>,
    bytes_in_flight: usize,
    gets_in_flight: usize,
    /// Includes writes that are not submitted yet.
    writes_in_flight: usize,
    batch: WriteBatch<(Checked<WriteInput>, RunningRequest)>,
    /// Returns the results of writes to this task.
    written: mpsc::UnboundedSender<WriteResult>,
    stopping: bool,
}

impl<N: ReadAndWrite> StreamTask<N> {
    async fn run(
        mut self,
        mut requests: InboundStream<v1::PipelineRequest>,
        mut written: mpsc::UnboundedReceiver<WriteResult>,
    ) {
        let _counted = GaugeGuard::new(&self.calls.meters.pipelines);
        let stop = self.calls.stop.clone();
        let responses = self.sender.clone();
        let (mut reads, mut waits, mut finished) =
            (FuturesUnordered::new(), FuturesUnordered::new(), Vec::new());
        let mut batch_timer = pin!(sleep(Duration::ZERO));
        let mut open = true;
        let mut error = None;
        while (open && !self.stopping) || !reads.is_empty() || self.writes_in_flight > 0 {
            tokio::select! {
                Some(waited) = reads.next() => if let Some(Group { rights, gets }) = self.after_wait(waited) {
                    reads.extend(gets.into_iter().map(|get| {
                        let group = Group { rights: rights.clone(), gets: vec![get] };
                        wait(Arc::clone(&self.calls), self.caller.clone(), group)
                    }));
                },
                Some(written) = waits.next() => {
                    self.writes_in_flight -= 1;
                    self.finish_write(written);
                }
                _ = after_batch(written.recv_many(&mut finished, RESULTS_MAX)) => {
                    self.writes_in_flight -= finished.len();
                    finished.drain(..).for_each(|written| self.finish_write(written));
                }
                () = batch_timer.as_mut(), if !self.batch.is_empty() => self.submit_writes(),
                message = requests.next(), if open => match message {
                    Some(Ok(message)) => {
                        // Rights are checked for each message, since they may change while the stream is open.
                        let rights = self.caller.rights();
                        let (gets, waiting) = self.admit_all(message.to_owned_message(), &rights);
                        waits.extend(waiting);
                        self.gets_in_flight += gets.len();
                        match self.batch.wait_until(self.gets_in_flight, Instant::now()) {
                            Some(until) => batch_timer.as_mut().reset(until.into()),
                            None => self.submit_writes(),
                        }
                        reads.extend(groups(gets).into_iter().map(|gets| {
                            let group = Group { rights: rights.clone(), gets };
                            wait(Arc::clone(&self.calls), self.caller.clone(), group)
                        }));
                    }
                    Some(Err(broken)) => (open, error) = (false, Some(broken)),
                    None => open = false,
                },
                () = stop.cancelled(), if !self.stopping => {
                    self.stopping = true;
                    self.submit_writes();
                }
                () = responses.closed() => return self.submit_writes(),
            }
            if self.has_too_many_unsent() {
                let reason = "the client keeps sending requests without reading the responses";
                error = Some(status::error(&Failure::unknown(Code::Overloaded, reason)));
                break;
            }
        }
        self.submit_writes();
        if let Some(error) = error {
            let _client_gone = self.sender.send(Err(error));
        }
    }

    /// Admits the requests of a message. Writes are added to the batch. Returns the gets, and the transactions that
    /// wait for conditions. The latter are dropped when the stream ends.
    fn admit_all(
        &mut self,
        message: v1::PipelineRequest,
        rights: &Result<Arc<Rights>, Failure>,
    ) -> (Vec<RunningGet>, Vec<BoxFuture<'static, WriteResult>>) {
        let (mut gets, mut waits) = (Vec::new(), Vec::new());
        // Most messages contain requests of one kind. Those beyond the limit are refused and need no capacity.
        let first = message.requests.first().and_then(|first| first.request.as_ref());
        let requests = message.requests.len().min(self.limits().in_flight_max);
        match first {
            Some(Request::Get(_)) => gets.reserve(requests),
            _ => self.batch.reserve(requests),
        }
        for tagged in message.requests {
            match self.admit(tagged, self.gets_in_flight + gets.len() + self.writes_in_flight) {
                Ok((running, Ok(Input::Get(get)))) => gets.push((running, get)),
                Ok((mut running, Ok(Input::Write(write, wait)))) => match self.check(write, rights) {
                    Ok((write, returned)) if !wait.is_zero() => {
                        running.returned = returned;
                        self.writes_in_flight += 1;
                        let calls = Arc::clone(&self.calls);
                        waits.push(Box::pin(async move {
                            let finished = calls.unless_stopped(calls.node.submit_waiting(write, wait)).await;
                            (running, finished)
                        }) as BoxFuture<'static, WriteResult>);
                    }
                    Ok((write, returned)) => {
                        running.returned = returned;
                        self.writes_in_flight += 1;
                        self.batch.push((write, running));
                    }
                    Err(failure) => self.finish_write((running, Err(failure))),
                },
                Ok((running, Err(failure))) => self.finish_write((running, Err(failure))),
                Err(refused) => self.refuse(refused),
            }
            if self.has_too_many_unsent() {
                break;
            }
        }
        (gets, waits)
    }

    /// Checks the limits for a request while `running` others are in flight, and decodes it. The outer error is a
    /// refusal, with the request's tag. The inner error means that the request was admitted, but is invalid.
    fn admit(
        &mut self,
        tagged: v1::TaggedRequest,
        running: usize,
    ) -> Result<(RunningRequest, Result<Input, Failure>), (u64, Failure)> {
        let tag = tagged.tag;
        let limits = self.limits();
        let refused = |failure: Failure| Err((tag, failure));
        let overloaded = |what, limit: usize| {
            Failure::not_applied(Code::Overloaded, format!("this stream has too many {what} in flight"))
                .over_limit(limit as u64)
                .retry_after(RETRY_AFTER)
        };
        let Some(request) = tagged.request else {
            let failure = Failure::from(InvalidRequest::Unset { field: "requests.request" });
            self.calls.meters.refused("/raftmap.v1.Map/Pipeline", &self.caller, &failure);
            return refused(failure);
        };
        if self.stopping {
            return refused(Failure::not_applied(
                Code::ShuttingDown,
                "this server is shutting down: retry on another server",
            ));
        }
        if running + self.unsent.count.load(Ordering::Relaxed) >= limits.in_flight_max {
            return refused(overloaded("requests", limits.in_flight_max));
        }
        let timeout = match tagged.timeout_ms {
            0 => self.calls.config.request_timeout,
            millis => Duration::from_millis(millis.into()).min(self.calls.config.request_timeout_max),
        };
        let (kind, request_id) = kind_and_id(&request);
        let deadline = Instant::now() + timeout;
        let arrival = Arrival::new(&self.calls.config.tracer, deadline, || None, &request_id);
        let input = convert::input(request, &arrival, self.calls.node.limits());
        let bytes = request_id.len() + input.as_ref().map_or(0, Input::size_bytes);
        if running > 0 && self.bytes_in_flight + bytes > limits.bytes_in_flight_max {
            return refused(overloaded("bytes of requests", limits.bytes_in_flight_max));
        }
        if let Err(failure) = self.share.grow(bytes) {
            return refused(failure.retry_after(RETRY_AFTER));
        }
        self.bytes_in_flight += bytes;
        Ok((RunningRequest { tag, kind, bytes, request_id, arrival, returned: None }, input))
    }

    fn check(
        &self,
        write: Checked<WriteInput>,
        rights: &Result<Arc<Rights>, Failure>,
    ) -> Result<(Checked<WriteInput>, Option<Box<ReturnedKeys>>), Failure> {
        let rights = rights.as_ref().map_err(Clone::clone)?;
        self.calls.node.authorize(CallerRights { caller: &self.caller, rights }).check_write(write)
    }

    fn submit_writes(&mut self) {
        if self.batch.is_empty() {
            return;
        }
        let writes = self.batch.take(Instant::now()).into_iter().map(|(write, running)| {
            let written = self.written.clone();
            // Sending fails only if the stream has ended.
            (write, move |result| drop(written.send((running, result))))
        });
        self.calls.node.submit_writes(writes.collect());
    }

    /// Returns the gets that have to wait one by one.
    fn after_wait(&mut self, waited: Waited) -> Option<Group> {
        match waited {
            Waited::Finished(finished) => {
                self.finish_get(finished);
                None
            }
            Waited::Readable(view, group) => Some(self.read(&view, group)),
            Waited::Separate(group) => Some(group),
        }
    }

    /// Reads the values for gets that waited together. Each response is counted before the next value is read. Returns
    /// the gets whose values have to come from the disk.
    fn read(&mut self, view: &MapsView, Group { rights, gets }: Group) -> Group {
        let mut missed = Vec::new();
        for (running, get) in gets {
            let read = || {
                let rights = rights.as_ref().map_err(Clone::clone)?;
                self.calls.get_from_view(CallerRights { caller: &self.caller, rights }, view, &get)
            };
            let Some(answer) = without_waiting(read) else {
                missed.push((running, get.confirmed()));
                continue;
            };
            let RunningRequest { tag, kind, bytes, request_id, arrival, returned: _ } = running;
            self.calls.observe(kind, &self.caller, &request_id, &arrival, answer.as_ref().err());
            self.finish_get(FinishedRequest { tag, kind, bytes, result: answer.map(Response::Get) });
        }
        Group { rights, gets: missed }
    }

    fn finish_get(&mut self, finished: FinishedRequest) {
        self.gets_in_flight -= 1;
        self.finish(finished);
    }

    fn finish_write(&mut self, (running, result): WriteResult) {
        let RunningRequest { tag, kind, bytes, request_id, arrival, returned } = running;
        let result = result.and_then(|answer| filter_response(answer, &self.caller, returned.as_deref()));
        self.calls.observe(kind, &self.caller, &request_id, &arrival, result.as_ref().err());
        let result = result.map(|answer| convert::write_response(request_id, answer));
        self.finish(FinishedRequest { tag, kind, bytes, result });
    }

    /// Queues the response to an admitted request.
    fn finish(&mut self, finished: FinishedRequest) {
        self.bytes_in_flight -= finished.bytes;
        self.share.shrink(finished.bytes);
        let answer = finished.result.and_then(|response| {
            let bytes = response.counted_bytes();
            self.reserve_response(bytes)
                .map_err(|failure| unsent(finished.kind, failure.retry_after(RETRY_AFTER)))?;
            Ok((response, bytes))
        });
        match answer {
            Ok((response, bytes)) => self.queue_response(finished.tag, response, bytes),
            Err(failure) => self.refuse((finished.tag, failure)),
        }
    }

    /// Reserves memory for a response of `bytes` until it is sent.
    fn reserve_response(&self, bytes: usize) -> Result<(), Failure> {
        let limit = self.limits().unread_bytes_max;
        let unsent = self.unsent.bytes.load(Ordering::Relaxed);
        if unsent > 0 && unsent + bytes > limit {
            let reason = "the client reads this stream's responses too slowly";
            return Err(Failure::not_applied(Code::Overloaded, reason).over_limit(limit as u64));
        }
        self.share.grow(bytes)
    }

    /// Queues a failure. Failures are small, so only their number is limited.
    fn refuse(&self, (tag, failure): (u64, Failure)) {
        self.queue_response(tag, Response::Failure(status::message(&failure)), 0);
    }

    fn queue_response(&self, tag: u64, response: Response, bytes: usize) {
        self.unsent.count.fetch_add(1, Ordering::Relaxed);
        self.unsent.bytes.fetch_add(bytes, Ordering::Relaxed);
        let response = v1::TaggedResponse { tag, response: Some(response) };
        let _client_gone = self.sender.send(Ok((response, bytes)));
    }

    fn limits(&self) -> PipelineLimits {
        self.calls.config.pipeline
    }

    fn has_too_many_unsent(&self) -> bool {
        self.unsent.count.load(Ordering::Relaxed) > 2 * self.limits().in_flight_max
    }
}

/// Returns the kind of a request, and its ID.
fn kind_and_id(request: &Request) -> (Kind, String) {
    match request {
        Request::Get(get) => (Kind::Get, get.request_id.clone()),
        Request::Put(put) => (Kind::Put, put.request_id.clone()),
        Request::Delete(delete) => (Kind::Delete, delete.request_id.clone()),
        Request::Txn(txn) => (Kind::Txn, txn.request_id.clone()),
        Request::DropMap(drop_map) => (Kind::DropMap, drop_map.request_id.clone()),
    }
}

/// Writes that were received, but not submitted yet.
///
/// A batch of writes costs the servers as much time as about sixty reads. On a stream with many concurrent reads, each
/// write would be a batch of its own. Such writes therefore wait briefly for others, which improves the latency of
/// both reads and writes.
struct WriteBatch<W> {
    writes: Vec<W>,
    submitted_at: Option<Instant>,
}

impl<W> WriteBatch<W> {
    fn new() -> Self {
        Self { writes: Vec::new(), submitted_at: None }
    }

    fn reserve(&mut self, writes: usize) {
        self.writes.reserve(writes);
    }

    fn push(&mut self, write: W) {
        self.writes.push(write);
    }

    fn is_empty(&self) -> bool {
        self.writes.is_empty()
    }

    /// Returns when to submit the batch, on a stream with `reads` concurrent reads. `None` if there is no
    /// write, or no reason to wait.
    fn wait_until(&self, reads: usize, now: Instant) -> Option<Instant> {
        let until = self.submitted_at? + BATCH_INTERVAL;
        let waits = (1..BATCH_WRITES_MAX).contains(&self.writes.len())
            && reads >= CONCURRENT_READS_MIN
            && now < until;
        waits.then_some(until)
    }

    /// Takes all writes, which the caller then submits.
    fn take(&mut self, now: Instant) -> Vec<W> {
        self.submitted_at = Some(now);
        std::mem::take(&mut self.writes)
    }
}

/// Number and size of the responses that are ready but not sent yet.
#[derive(Default)]
struct Unsent {
    count: AtomicUsize,
    bytes: AtomicUsize,
}

/// The stream of responses. Each message contains all that are ready, up to the maximum size of a single response.
struct Responses {
    receiver: mpsc::UnboundedReceiver<Result<SizedResponse, ConnectError>>,
    unsent: Arc<Unsent>,
    share: Arc<Reservation>,
    /// A response that did not fit into the last message, or the error that ends the stream.
    held_back: Option<Result<SizedResponse, ConnectError>>,
    /// Size of the last message. It counts as unsent until the next one is requested.
    bytes_being_sent: usize,
    message_bytes_max: usize,
    /// Returns the index that is sent as `membership_index`, from which the client learns that the members changed.
    members_index: Box<dyn Fn() -> u64 + Send>,
    /// The last members index that was sent to the client.
    sent_members_index: u64,
}

impl Responses {
    /// Returns the members index if it changed since the last message, else 0.
    fn changed_members_index(&mut self) -> u64 {
        let index = (self.members_index)();
        if std::mem::replace(&mut self.sent_members_index, index) == index { 0 } else { index }
    }

    fn poll_response(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<SizedResponse, ConnectError>>> {
        match self.held_back.take() {
            Some(answer) => Poll::Ready(Some(answer)),
            None => self.receiver.poll_recv(cx),
        }
    }
}

impl Stream for Responses {
    type Item = Result<v1::PipelineResponse, ConnectError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let sent = std::mem::take(&mut self.bytes_being_sent);
        self.unsent.bytes.fetch_sub(sent, Ordering::Relaxed);
        self.share.shrink(sent);
        let mut message = v1::PipelineResponse::default();
        let mut message_bytes = 0;
        loop {
            match self.poll_response(cx) {
                Poll::Ready(Some(Ok((response, bytes)))) => {
                    if !message.responses.is_empty() && message_bytes + bytes > self.message_bytes_max {
                        self.held_back = Some(Ok((response, bytes)));
                        break;
                    }
                    self.unsent.count.fetch_sub(1, Ordering::Relaxed);
                    message_bytes += bytes;
                    message.responses.push(response);
                }
                Poll::Ready(Some(Err(error))) if message.responses.is_empty() => {
                    return Poll::Ready(Some(Err(error)));
                }
                Poll::Ready(Some(Err(error))) => {
                    self.held_back = Some(Err(error));
                    break;
                }
                Poll::Ready(None) if message.responses.is_empty() => return Poll::Ready(None),
                Poll::Pending if message.responses.is_empty() => return Poll::Pending,
                Poll::Ready(None) | Poll::Pending => break,
            }
        }
        self.bytes_being_sent = message_bytes;
        message.membership_index = self.changed_members_index();
        Poll::Ready(Some(Ok(message)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_wait_only_among_many_reads_and_soon_after_others() {
        let now = Instant::now();
        let mut batch = WriteBatch::new();
        batch.push(1);
        assert_eq!(batch.wait_until(CONCURRENT_READS_MIN, now), None, "no batch was submitted before");
        assert_eq!(batch.take(now), [1]);
        assert_eq!(batch.wait_until(CONCURRENT_READS_MIN, now), None, "the batch is empty");
        batch.push(2);
        assert_eq!(batch.wait_until(CONCURRENT_READS_MIN, now), Some(now + BATCH_INTERVAL));
        assert_eq!(batch.wait_until(CONCURRENT_READS_MIN - 1, now), None);
        assert_eq!(batch.wait_until(CONCURRENT_READS_MIN, now + BATCH_INTERVAL), None);
        (3..=BATCH_WRITES_MAX).for_each(|write| batch.push(write));
        assert!(batch.wait_until(CONCURRENT_READS_MIN, now).is_some());
        batch.push(BATCH_WRITES_MAX + 1);
        assert_eq!(batch.wait_until(CONCURRENT_READS_MIN, now), None);
        assert_eq!(batch.take(now).len(), BATCH_WRITES_MAX);
        assert!(batch.is_empty());
    }
}
