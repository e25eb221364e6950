//! The queue of the replica's driver, with its limits. Each request in it carries a [`Reply`], which passes the
//! response to the caller.

use std::collections::HashMap;
use std::fmt;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use foldhash::fast::RandomState;
use raftmap_raft::Ctx;
use raftmap_replica::{Event, Failure, ReplicaStatus, Request, RequestKind};
use raftmap_state::{Answer, TraceContext, locked};
use tokio::runtime::{self, Handle};
use tokio::sync::mpsc::error::SendError;
use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender};
use tokio::sync::oneshot;
use tokio::task::yield_now;

use super::clocks::Clocks;
use super::wakes::after_batch;
use crate::peers::{PeerEvent, PeerSink, SinkClosed};

/// An item for the driver.
#[derive(Debug)]
pub(crate) enum Inbound {
    /// Requests that were submitted together, each with the reply that takes its response.
    Requests(Vec<(Request, Reply)>),
    /// A request that may wait for a long time, such as a transaction with `wait_ms`.
    Waiting(Request, Reply),
    /// The client of a `Waiting` request has disconnected.
    ClientGone(Ctx),
    Event(Event),
    Peer(PeerEvent),
    Status(oneshot::Sender<ReplicaStatus>),
    /// No entry is applied until the sender is dropped.
    HoldApplying(oneshot::Receiver<()>),
    Stop,
}

/// Single requests that wait to be submitted together. They are kept per tokio runtime, so that a request does not
/// depend on another caller's runtime, which may be idle.
type SingleRequests = HashMap<runtime::Id, Vec<(Request, Reply)>, RandomState>;

/// The sender of the driver's queue. Requests are limited here. Events of workers are limited by the work that the
/// driver gave them, and messages of peers by the transport, which counts those that are not processed yet.
#[derive(Clone, Debug)]
pub(crate) struct Inbox {
    sender: UnboundedSender<Inbound>,
    /// The number of admitted requests that the driver has not taken yet.
    requests: Arc<AtomicUsize>,
    requests_max: usize,
    single: Arc<Mutex<SingleRequests>>,
    next_ctx: Arc<AtomicU64>,
    clocks: Clocks,
}

impl Inbox {
    pub(crate) fn new(requests_max: usize) -> (Self, InboxReceiver) {
        let (sender, receiver) = mpsc::unbounded_channel();
        let requests = Arc::new(AtomicUsize::new(0));
        let clocks = Clocks::start();
        let receiver = InboxReceiver { receiver, requests: Arc::clone(&requests), clocks };
        let (single, next_ctx) = (Arc::default(), Arc::new(AtomicU64::new(1)));
        (Self { sender, requests, requests_max, single, next_ctx, clocks }, receiver)
    }

    /// Reserves room for up to `wanted` requests, and returns for how many. The caller must pass exactly these to
    /// [`Self::submit`].
    pub(crate) fn admit(&self, wanted: usize) -> usize {
        let before = self.requests.fetch_add(wanted, Ordering::Relaxed);
        let admitted = self.requests_max.saturating_sub(before).min(wanted);
        self.requests.fetch_sub(wanted - admitted, Ordering::Relaxed);
        admitted
    }

    /// Maximum number of requests in the queue.
    pub(crate) fn requests_max(&self) -> usize {
        self.requests_max
    }

    /// Creates a request with a new ID.
    #[inline]
    pub(crate) fn request(
        &self,
        kind: RequestKind,
        deadline: Instant,
        trace: Option<TraceContext>,
    ) -> Request {
        let ctx = Ctx(self.next_ctx.fetch_add(1, Ordering::Relaxed));
        Request { ctx, deadline_ms: self.clocks.ms_of(deadline), kind, trace }
    }

    /// Submits admitted requests. A single request is submitted together with those of all other tasks that are ready,
    /// since waking the driver takes longer than processing a request.
    pub(crate) fn submit(&self, requests: Vec<(Request, Reply)>) {
        let runtime = Handle::try_current().ok().filter(|_| requests.len() == 1);
        let Some(runtime) = runtime else { return self.send(Inbound::Requests(requests)) };
        let mut single = locked(&self.single);
        let collected = single.entry(runtime.id()).or_default();
        let is_first = collected.is_empty();
        collected.extend(requests);
        drop(single);
        if is_first {
            runtime.spawn(BatchSubmitter { inbox: self.clone(), runtime: Some(runtime.id()) }.submit());
        }
    }

    /// Submits a request that may wait for a long time. It is cancelled when the returned value is dropped.
    pub(crate) fn submit_waiting(&self, request: Request, reply: Reply) -> Waiting {
        let ctx = request.ctx;
        self.send(Inbound::Waiting(request, reply));
        Waiting { inbox: self.clone(), ctx, has_ended: false }
    }

    pub(crate) fn event(&self, event: Event) {
        self.send(Inbound::Event(event));
    }

    pub(crate) fn status(&self) -> oneshot::Receiver<ReplicaStatus> {
        let (reply, status) = oneshot::channel();
        self.send(Inbound::Status(reply));
        status
    }

    pub(crate) fn hold_applying(&self) -> oneshot::Sender<()> {
        let (hold, released) = oneshot::channel();
        self.send(Inbound::HoldApplying(released));
        hold
    }

    pub(crate) fn stop(&self) {
        self.send(Inbound::Stop);
    }

    /// Whether the driver has stopped, so that nothing sent arrives.
    pub(crate) fn is_closed(&self) -> bool {
        self.sender.is_closed()
    }

    /// If the driver has stopped, the item is dropped together with its reply. The caller thus learns of the stop.
    fn send(&self, inbound: Inbound) {
        let _ended = self.sender.send(inbound);
    }
}

impl PeerSink for Inbox {
    async fn deliver(&self, event: PeerEvent) -> Result<(), SinkClosed> {
        self.sender.send(Inbound::Peer(event)).map_err(|_| SinkClosed)
    }
}

/// The receiver of the driver's queue.
#[derive(Debug)]
pub(crate) struct InboxReceiver {
    pub(crate) receiver: UnboundedReceiver<Inbound>,
    requests: Arc<AtomicUsize>,
    /// The clocks in which the deadlines of requests are expressed.
    pub(crate) clocks: Clocks,
}

impl InboxReceiver {
    /// Releases the room of requests that have left the queue.
    pub(crate) fn requests_taken(&self, count: usize) {
        self.requests.fetch_sub(count, Ordering::Relaxed);
    }
}

/// The handle of a request from [`Inbox::submit_waiting`]. Dropping it cancels the request.
pub(crate) struct Waiting {
    inbox: Inbox,
    ctx: Ctx,
    has_ended: bool,
}

impl Waiting {
    /// Marks the request as finished, so that it is not cancelled.
    pub(crate) fn end(mut self) {
        self.has_ended = true;
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        if !self.has_ended {
            self.inbox.send(Inbound::ClientGone(self.ctx));
        }
    }
}

/// Submits the single requests of one runtime as a batch. If the runtime stops first, they are submitted on drop.
struct BatchSubmitter {
    inbox: Inbox,
    /// `None` once the requests are taken.
    runtime: Option<runtime::Id>,
}

impl BatchSubmitter {
    /// Submits the requests once all tasks that are ready have run, and relays the responses.
    async fn submit(mut self) {
        yield_now().await;
        let requests = self.take();
        if requests.len() == 1 {
            return self.inbox.send(Inbound::Requests(requests));
        }
        let (requests, relay) = Relay::of(requests);
        self.inbox.send(Inbound::Requests(requests));
        drop(self);
        relay.run().await;
    }

    fn take(&mut self) -> Vec<(Request, Reply)> {
        self.runtime
            .take()
            .and_then(|runtime| locked(&self.inbox.single).remove(&runtime))
            .unwrap_or_default()
    }
}

impl Drop for BatchSubmitter {
    fn drop(&mut self) {
        let requests = self.take();
        if !requests.is_empty() {
            self.inbox.send(Inbound::Requests(requests));
        }
    }
}

/// The response to a request: the result of a write, or `None` if a read may proceed.
pub(crate) type Response = Result<Option<Answer>, Failure>;

/// Passes the response to the caller of a request. A reply that is dropped unsent means that the node has stopped.
#[derive(Debug)]
pub(crate) enum Reply {
    Write(oneshot::Sender<Result<Answer, Failure>>),
    Read(oneshot::Sender<Result<(), Failure>>),
    Callback(Callback),
    /// A reply that a [`Relay`] completes.
    Relayed(Box<Self>, UnboundedSender<(Box<Self>, Response)>),
}

impl Reply {
    /// Sends the response. It is dropped if the caller no longer waits.
    pub(super) fn send(self, response: Response) {
        match (self, response.transpose()) {
            (Self::Relayed(reply, relay), result) => {
                // The relay's runtime may have stopped, while the caller waits on another one.
                if let Err(SendError((reply, response))) = relay.send((reply, result.transpose())) {
                    reply.send(response);
                }
            }
            (Self::Read(reply), result) => drop(reply.send(result.transpose().map(drop))),
            (Self::Write(reply), Some(result)) => drop(reply.send(result)),
            (Self::Callback(callback), Some(result)) => callback.call(result),
            (Self::Write(_) | Self::Callback(_), None) => unreachable!("a write ends with a result"),
        }
    }
}

/// Takes the result of a write; `None` if the node has stopped.
type OnResult = Box<dyn FnOnce(Option<Result<Answer, Failure>>) + Send>;

/// A callback that is called exactly once: with a result, or with `None` on drop.
pub(crate) struct Callback(Option<OnResult>);

impl Callback {
    pub(crate) fn new(take: impl FnOnce(Option<Result<Answer, Failure>>) + Send + 'static) -> Self {
        Self(Some(Box::new(take)))
    }

    fn call(mut self, result: Result<Answer, Failure>) {
        if let Some(take) = self.0.take() {
            take(Some(result));
        }
    }
}

impl Drop for Callback {
    fn drop(&mut self) {
        if let Some(take) = self.0.take() {
            take(None);
        }
    }
}

impl fmt::Debug for Callback {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Callback").finish_non_exhaustive()
    }
}

/// Completes the replies of several callers on the runtime of these callers.
///
/// If the driver woke each caller itself, each wake-up would take a system call. The callers would also run one by
/// one, so that their connection would send each response in a system call of its own.
struct Relay(UnboundedReceiver<(Box<Reply>, Response)>);

impl Relay {
    /// Routes the replies of `requests` through a new relay.
    fn of<T>(requests: Vec<(T, Reply)>) -> (Vec<(T, Reply)>, Self) {
        let (sender, receiver) = mpsc::unbounded_channel();
        let relayed = |(request, reply)| (request, Reply::Relayed(Box::new(reply), sender.clone()));
        (requests.into_iter().map(relayed).collect(), Self(receiver))
    }

    /// Runs until all replies are completed or dropped.
    async fn run(mut self) {
        while let Some((reply, response)) = after_batch(self.0.recv()).await {
            reply.send(response);
            self.deliver_all();
        }
    }

    /// Delivers the responses that have arrived. Unlike `recv`, this never yields to other tasks in between.
    fn deliver_all(&mut self) {
        while let Ok((reply, response)) = self.0.try_recv() {
            reply.send(response);
        }
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.0.close();
        self.deliver_all();
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use raftmap_raft::{LogIndex, Outcome};
    use raftmap_replica::Reason;
    use tokio::runtime::Builder;

    use super::*;

    fn read(inbox: &Inbox) -> (Request, Reply) {
        let kind = RequestKind::Read { linearizable: true, min_revision: LogIndex(0) };
        (inbox.request(kind, Instant::now(), None), Reply::Read(oneshot::channel().0))
    }

    /// The size of the next group of requests.
    fn next(receiver: &mut InboxReceiver) -> usize {
        match receiver.receiver.try_recv() {
            Ok(Inbound::Requests(requests)) => requests.len(),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn requests_of_all_ready_tasks_are_submitted_together() {
        let (inbox, mut receiver) = Inbox::new(10);
        Builder::new_current_thread().build().unwrap().block_on(async {
            for _ in 0..3 {
                let inbox = inbox.clone();
                tokio::spawn(async move { inbox.submit(vec![read(&inbox)]) });
            }
            while receiver.receiver.is_empty() {
                yield_now().await;
            }
        });
        assert_eq!(next(&mut receiver), 3);
    }

    #[test]
    fn a_request_does_not_wait_for_another_runtime() {
        let (inbox, mut receiver) = Inbox::new(10);
        let [idle, running] = [(); 2].map(|()| Builder::new_current_thread().build().unwrap());
        idle.block_on(async { inbox.submit(vec![read(&inbox)]) });
        running.block_on(async {
            inbox.submit(vec![read(&inbox)]);
            for _ in 0..10 {
                yield_now().await;
            }
        });
        assert_eq!(next(&mut receiver), 1);
    }

    #[test]
    fn a_request_arrives_even_if_its_runtime_stops() {
        let (inbox, mut receiver) = Inbox::new(10);
        Builder::new_current_thread().build().unwrap().block_on(async { inbox.submit(vec![read(&inbox)]) });
        assert_eq!(next(&mut receiver), 1);
        inbox.submit(vec![read(&inbox)]);
        assert_eq!(next(&mut receiver), 1);
    }

    #[test]
    fn a_relay_delivers_each_response_without_waiting_for_the_others() {
        let [(fast, mut fast_result), (failed, mut failed_result), (lost, mut lost_result)] =
            [(); 3].map(|()| oneshot::channel());
        let (requests, relay) = Relay::of([fast, failed, lost].map(|reply| ((), Reply::Read(reply))).into());
        let [((), fast), ((), failed), ((), lost)] = requests.try_into().unwrap();
        let mut relay = Box::pin(relay.run());

        fast.send(Ok(None));
        assert!(fast_result.try_recv().is_err(), "only the relay wakes callers");
        assert_eq!(relay.as_mut().now_or_never(), None);
        assert_eq!(fast_result.try_recv(), Ok(Ok(())));

        failed.send(Err(Failure { reason: Reason::NoLeader, outcome: Outcome::NotApplied, leader: None }));
        drop(lost);
        assert_eq!(relay.now_or_never(), Some(()));
        assert_eq!(failed_result.try_recv().unwrap().unwrap_err().reason, Reason::NoLeader);
        assert_eq!(lost_result.try_recv(), Err(oneshot::error::TryRecvError::Closed));
    }

    #[test]
    fn responses_arrive_even_if_the_relay_stops() {
        let [(early, mut early_result), (late, mut late_result)] = [(); 2].map(|()| oneshot::channel());
        let (requests, relay) = Relay::of([early, late].map(|reply| ((), Reply::Read(reply))).into());
        let [((), early), ((), late)] = requests.try_into().unwrap();
        early.send(Ok(None));
        drop(relay);
        late.send(Ok(None));
        assert_eq!([early_result.try_recv(), late_result.try_recv()], [Ok(Ok(())), Ok(Ok(()))]);
    }
}
