//! The queue of the replica's driver, with its limits.

use std::fmt;
use std::mem;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;

use raftmap_raft::Ctx;
use raftmap_replica::{Event, Failure, ReplicaStatus, Request, RequestKind};
use raftmap_state::{Answer, TraceContext};
use tokio::runtime::Handle;
use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender};
use tokio::sync::oneshot;
use tokio::task::yield_now;

use super::clocks::Clocks;
use crate::peers::{PeerEvent, PeerSink, SinkClosed};

/// An item for the driver.
#[derive(Debug)]
pub(crate) enum Inbound {
    /// Requests that were submitted together, each with the receiver of its response.
    Requests(Vec<(Request, Reply)>),
    /// A request that may wait for a long time.
    Waiting(Request, Reply),
    /// The client of such a request has disconnected.
    ClientGone(Ctx),
    Event(Event),
    Peer(PeerEvent),
    Status(oneshot::Sender<ReplicaStatus>),
    Stop,
}

/// Receives the response. If it is dropped without one, the node has stopped.
#[derive(Debug)]
pub(crate) enum Reply {
    Write(oneshot::Sender<Result<Answer, Failure>>),
    Read(oneshot::Sender<Result<(), Failure>>),
    Callback(Callback),
}

/// Takes the result of a write; `None` if the node has stopped.
type OnResult = Box<dyn FnOnce(Option<Result<Answer, Failure>>) + Send>;

/// A callback that is called exactly once: with a result, or with `None` on drop.
pub(crate) struct Callback(Option<OnResult>);

impl Callback {
    pub(crate) fn new(take: impl FnOnce(Option<Result<Answer, Failure>>) + Send + 'static) -> Self {
        Self(Some(Box::new(take)))
    }

    pub(crate) fn answer(mut self, result: Result<Answer, Failure>) {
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

/// The sender of the driver's queue. Requests are limited here. Events of workers are limited by the work that the
/// driver gave them, and messages of peers by the transport, which counts those that are not processed yet.
#[derive(Clone, Debug)]
pub(crate) struct Inbox {
    sender: UnboundedSender<Inbound>,
    requests: Arc<AtomicUsize>,
    requests_max: usize,
    /// See [`Inbox::submit`].
    single: Arc<Mutex<Vec<(Request, Reply)>>>,
    next_ctx: Arc<AtomicU64>,
    clocks: Clocks,
}

/// A waiting request. It is cancelled on drop.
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

/// Submits the collected single requests when it is dropped, so that this also happens if its runtime stops before.
struct SubmitOnDrop(Inbox);

impl Drop for SubmitOnDrop {
    fn drop(&mut self) {
        let requests = mem::take(&mut *self.0.single.lock().unwrap_or_else(PoisonError::into_inner));
        self.0.send(Inbound::Requests(requests));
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

    /// Maximum number of waiting requests.
    pub(crate) fn requests_max(&self) -> usize {
        self.requests_max
    }

    /// Creates a request with an ID of its own.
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
    /// since waking the driver takes longer than a request.
    pub(crate) fn submit(&self, requests: Vec<(Request, Reply)>) {
        let runtime = Handle::try_current().ok().filter(|_| requests.len() == 1);
        let Some(runtime) = runtime else { return self.send(Inbound::Requests(requests)) };
        let mut single = self.single.lock().unwrap_or_else(PoisonError::into_inner);
        let is_first = single.is_empty();
        single.extend(requests);
        drop(single);
        if is_first {
            let submit_on_drop = SubmitOnDrop(self.clone());
            runtime.spawn(async move {
                yield_now().await;
                drop(submit_on_drop);
            });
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

    pub(crate) fn stop(&self) {
        self.send(Inbound::Stop);
    }

    /// Whether the driver has stopped, so that nothing sent arrives.
    pub(crate) fn is_closed(&self) -> bool {
        self.sender.is_closed()
    }

    /// If the driver has stopped, the item is dropped together with its reply, which the receiver of the reply notices.
    fn send(&self, inbound: Inbound) {
        let _ended = self.sender.send(inbound);
    }
}

impl PeerSink for Inbox {
    async fn deliver(&self, event: PeerEvent) -> Result<(), SinkClosed> {
        self.sender.send(Inbound::Peer(event)).map_err(|_| SinkClosed)
    }
}

impl InboxReceiver {
    /// Releases the room of requests that have left the queue.
    pub(crate) fn requests_taken(&self, count: usize) {
        self.requests.fetch_sub(count, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use raftmap_raft::LogIndex;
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
    fn a_request_arrives_even_if_its_runtime_stops() {
        let (inbox, mut receiver) = Inbox::new(10);
        Builder::new_current_thread().build().unwrap().block_on(async { inbox.submit(vec![read(&inbox)]) });
        assert_eq!(next(&mut receiver), 1);
        inbox.submit(vec![read(&inbox)]);
        assert_eq!(next(&mut receiver), 1);
    }
}
