//! The queue of the replica's driver, with its limits.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use foldhash::fast::RandomState;
use raftmap_raft::Ctx;
use raftmap_replica::{Event, ReplicaStatus, Request, RequestKind};
use raftmap_state::TraceContext;
use tokio::runtime::{self, Handle};
use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender};
use tokio::sync::oneshot;
use tokio::task::yield_now;

use super::clocks::Clocks;
use super::reply::{Relay, Reply};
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

/// Single requests that wait to be submitted together. Each runtime has its own, since the runtime of another caller
/// may be idle.
type SingleRequests = HashMap<runtime::Id, Vec<(Request, Reply)>, RandomState>;

/// The sender of the driver's queue. Requests are limited here. Events of workers are limited by the work that the
/// driver gave them, and messages of peers by the transport, which counts those that are not processed yet.
#[derive(Clone, Debug)]
pub(crate) struct Inbox {
    sender: UnboundedSender<Inbound>,
    requests: Arc<AtomicUsize>,
    requests_max: usize,
    single: Arc<Mutex<SingleRequests>>,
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

/// The single requests of one runtime. They are submitted on drop at the latest, in case the runtime stops.
struct Collection {
    inbox: Inbox,
    /// `None` once the requests are taken.
    runtime: Option<runtime::Id>,
}

impl Collection {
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
        self.runtime.take().and_then(|runtime| self.inbox.single().remove(&runtime)).unwrap_or_default()
    }
}

impl Drop for Collection {
    fn drop(&mut self) {
        let requests = self.take();
        if !requests.is_empty() {
            self.inbox.send(Inbound::Requests(requests));
        }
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
        let mut single = self.single();
        let collected = single.entry(runtime.id()).or_default();
        let is_first = collected.is_empty();
        collected.extend(requests);
        drop(single);
        if is_first {
            runtime.spawn(Collection { inbox: self.clone(), runtime: Some(runtime.id()) }.submit());
        }
    }

    fn single(&self) -> MutexGuard<'_, SingleRequests> {
        self.single.lock().unwrap_or_else(PoisonError::into_inner)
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
}
