//! The pending calls of one server's stream, until their callers have the responses.
//!
//! Each call has a slot in one table. Slots are reused, so that a call needs no allocation and no channel of its own.
//! The slot number is the tag that connects a response to its request. If a caller gives up after its request was sent,
//! the slot stays in use until the server has responded or the stream has ended.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::mem;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use raftmap_proto::v1::tagged_request::Request;
use raftmap_proto::v1::tagged_response::Response;
use raftmap_proto::v1::{PipelineRequest, TaggedRequest, TaggedResponse};
use tokio::time::Instant;

use super::size::request_bytes;
use crate::retry::Failed;
use crate::timeouts::server_timeout;

/// The maximum number of requests in flight on one stream.
const IN_FLIGHT_MAX: usize = 4096;
/// The maximum number of requests in one message.
const MESSAGE_CALLS_MAX: usize = 1024;
/// A message is complete when its requests reach this size. Each request is at most
/// [`STREAM_REQUEST_BYTES_MAX`](super::link::STREAM_REQUEST_BYTES_MAX) long.
const MESSAGE_BYTES: usize = 256 << 10;
/// A larger table is deallocated once it is empty.
const KEPT_SLOTS_MAX: usize = 8192;

pub(super) struct PendingCalls {
    server: String,
    state: Mutex<State>,
    /// Whether new calls are rejected, because the task that sends requests has ended.
    is_closed: AtomicBool,
}

#[derive(Default)]
struct State {
    slots: Vec<Slot>,
    free: Vec<usize>,
    /// The slots of the calls to send, in order. If a caller gives up, its slot number stays here. If another call has
    /// reused the slot since, that call is sent slightly earlier.
    queue: VecDeque<usize>,
    /// How many requests were sent and have no response yet, including those whose callers gave up.
    in_flight: usize,
    /// The waker of the task that sends requests, while it waits for a call.
    sender: Option<Waker>,
    /// Whether the link was dropped, so that no more calls can be made.
    is_abandoned: bool,
    /// Why new calls are rejected.
    closed: Option<Failed>,
}

enum Slot {
    Free,
    Queued(Queued),
    /// The request was sent. Holds the waker of the caller, unless it gave up.
    Sent(Option<Waker>),
    Ended(Result<Response, Failed>),
}

struct Queued {
    request: Request,
    /// When the caller gives up.
    until: Instant,
    caller: Waker,
}

/// The callers' side.
impl PendingCalls {
    pub(super) fn new(server: &str) -> Self {
        Self { server: server.to_owned(), state: Mutex::default(), is_closed: AtomicBool::new(false) }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sends a request together with others that are queued, and waits for its response.
    pub(super) fn call<'a>(&'a self, request: &'a Request, until: Instant) -> PendingCall<'a> {
        PendingCall { calls: self, request: Some(request), until, slot: None }
    }

    fn queue(&self, call: Queued) -> Result<usize, Failed> {
        let mut state = self.state();
        if let Some(closed) = &state.closed {
            return Err(closed.clone());
        }
        let slot = match state.free.pop() {
            Some(slot) => {
                state.slots[slot] = Slot::Queued(call);
                slot
            }
            None => {
                state.slots.push(Slot::Queued(call));
                state.slots.len() - 1
            }
        };
        state.queue.push_back(slot);
        wake_sender(state);
        Ok(slot)
    }

    /// Lets the task that sends requests end, because no more calls will be made.
    pub(super) fn abandon(&self) {
        let mut state = self.state();
        state.is_abandoned = true;
        wake_sender(state);
    }
}

/// Wakes the task that sends requests, if it is waiting for a call.
fn wake_sender(mut state: MutexGuard<'_, State>) {
    let sender = state.sender.take();
    drop(state);
    if let Some(sender) = sender {
        sender.wake();
    }
}

/// The side of the task that sends requests.
impl PendingCalls {
    /// Waits until a call is queued. Returns `false` if there will be none.
    pub(super) async fn wait(&self) -> bool {
        poll_fn(|cx| {
            let mut state = self.state();
            if !state.queue.is_empty() {
                return Poll::Ready(true);
            }
            if state.is_abandoned {
                return Poll::Ready(false);
            }
            state.sender = Some(cx.waker().clone());
            Poll::Pending
        })
        .await
    }

    /// About how many calls are queued. The number may include calls that were given up.
    pub(super) fn queued(&self) -> usize {
        self.state().queue.len()
    }

    /// Returns whether there are requests in flight.
    pub(super) fn are_in_flight(&self) -> bool {
        self.state().in_flight > 0
    }

    /// How many calls are queued or in flight.
    pub(super) fn waiting(&self) -> usize {
        let state = self.state();
        state.in_flight + state.queue.len()
    }

    /// Returns whether the maximum number of requests is in flight.
    pub(super) fn is_full(&self) -> bool {
        self.state().in_flight >= IN_FLIGHT_MAX
    }

    /// Takes the requests for one message from the queue. From now on, they count as sent.
    pub(super) fn next_message(&self) -> PipelineRequest {
        let now = Instant::now();
        let mut state = self.state();
        let calls_max = MESSAGE_CALLS_MAX.min(IN_FLIGHT_MAX - state.in_flight);
        let mut requests = Vec::with_capacity(calls_max.min(state.queue.len()));
        let mut bytes = 0;
        while requests.len() < calls_max && bytes < MESSAGE_BYTES {
            let Some(slot) = state.queue.pop_front() else { break };
            let Some(Queued { request, until, caller }) = state.take_queued(slot) else { continue };
            state.slots[slot] = Slot::Sent(Some(caller));
            state.in_flight += 1;
            bytes += request_bytes(&request);
            requests.push(TaggedRequest {
                tag: slot as u64,
                timeout_ms: timeout_ms(until - now),
                request: Some(request),
            });
        }
        PipelineRequest { requests }
    }

    /// Passes responses to the callers. Returns how many callers that wakes.
    pub(super) fn deliver(&self, responses: Vec<TaggedResponse>) -> usize {
        self.change(|state| {
            let finish = |TaggedResponse { tag, response }| {
                state.finish_sent(tag, || match response {
                    Some(Response::Failure(failure)) => Err(Failed::refused(&self.server, failure)),
                    Some(response) => Ok(response),
                    None => Err(Failed::lost(&self.server, "the server sent a response of an unknown kind")),
                })
            };
            responses.into_iter().filter_map(finish).collect()
        })
    }

    /// Fails all queued calls. None of them was sent.
    pub(super) fn fail_queued(&self, failed: &Failed) {
        self.change(|state| {
            let mut callers = Vec::new();
            while let Some(slot) = state.queue.pop_front() {
                if let Some(call) = state.take_queued(slot) {
                    state.slots[slot] = Slot::Ended(Err(failed.clone()));
                    callers.push(call.caller);
                }
            }
            callers
        });
    }

    /// Fails the sent calls with these tags.
    pub(super) fn fail(&self, tags: impl IntoIterator<Item = u64>, failed: &Failed) {
        self.change(|state| {
            let fail = |tag| state.finish_sent(tag, || Err(failed.clone()));
            tags.into_iter().filter_map(fail).collect()
        });
    }

    /// Fails all sent calls.
    pub(super) fn fail_all(&self, failed: &Failed) {
        let slots = self.state().slots.len();
        self.fail(0..slots as u64, failed);
    }

    /// Fails all calls, and rejects new ones.
    pub(super) fn close(&self) {
        const REASON: &str = "the client's runtime has shut down";
        let not_sent = Failed::not_sent(&self.server, REASON);
        self.state().closed = Some(not_sent.clone());
        self.is_closed.store(true, Ordering::Relaxed);
        self.fail_queued(&not_sent);
        self.fail_all(&Failed::lost(&self.server, REASON));
    }

    /// Returns whether new calls are rejected.
    pub(super) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Relaxed)
    }

    /// Accepts calls again. Returns whether they were rejected before.
    pub(super) fn reopen(&self) -> bool {
        self.is_closed.store(false, Ordering::Relaxed);
        self.state().closed.take().is_some()
    }

    /// Changes the table, then wakes the callers that `change` returns, and returns their number. The table is unlocked
    /// first, because they lock it too.
    fn change(&self, change: impl FnOnce(&mut State) -> Vec<Waker>) -> usize {
        let callers = change(&mut self.state());
        let count = callers.len();
        callers.into_iter().for_each(Waker::wake);
        count
    }
}

impl State {
    /// Takes a queued call that is about to be sent or rejected. The caller of this function then sets the slot.
    /// Returns `None` if the call was given up.
    fn take_queued(&mut self, slot: usize) -> Option<Queued> {
        let slot = self.slots.get_mut(slot)?;
        match mem::replace(slot, Slot::Free) {
            Slot::Queued(call) => Some(call),
            other => {
                *slot = other;
                None
            }
        }
    }

    /// Ends a sent call. Returns the waker of its caller, unless it gave up.
    fn finish_sent(&mut self, tag: u64, result: impl FnOnce() -> Result<Response, Failed>) -> Option<Waker> {
        let slot = usize::try_from(tag).ok()?;
        let Slot::Sent(caller) = self.slots.get_mut(slot)? else { return None };
        let caller = caller.take();
        self.in_flight -= 1;
        match &caller {
            Some(_) => self.slots[slot] = Slot::Ended(result()),
            None => self.release(slot),
        }
        caller
    }

    /// Returns the result of a call if it has ended, and frees the slot.
    fn poll_result(&mut self, slot: usize, waker: &Waker) -> Poll<Result<Response, Failed>> {
        match &mut self.slots[slot] {
            Slot::Queued(Queued { caller, .. }) | Slot::Sent(Some(caller)) => {
                caller.clone_from(waker);
                Poll::Pending
            }
            ended => {
                let Slot::Ended(result) = mem::replace(ended, Slot::Free) else {
                    unreachable!("a call keeps its slot until it has a result or gives up")
                };
                self.release(slot);
                Poll::Ready(result)
            }
        }
    }

    /// Frees the slot of a caller that stops waiting, unless a response is still due. Returns whether the request was
    /// sent.
    fn give_up(&mut self, slot: usize) -> bool {
        if let Slot::Sent(caller) = &mut self.slots[slot] {
            *caller = None;
            return true;
        }
        let was_sent = matches!(self.slots[slot], Slot::Ended(_));
        self.release(slot);
        was_sent
    }

    fn release(&mut self, slot: usize) {
        self.slots[slot] = Slot::Free;
        self.free.push(slot);
        if self.free.len() == self.slots.len() && self.slots.len() > KEPT_SLOTS_MAX {
            self.slots = Vec::new();
            self.free = Vec::new();
            self.queue = VecDeque::new();
        }
    }
}

/// A call that waits for its response. If it is dropped before the request was sent, the request is not sent.
pub(super) struct PendingCall<'a> {
    calls: &'a PendingCalls,
    /// The request, until the first poll queues it.
    request: Option<&'a Request>,
    until: Instant,
    /// The slot, from the first poll until the response.
    slot: Option<usize>,
}

impl PendingCall<'_> {
    /// Stops waiting. Returns whether the request was sent.
    pub(super) fn give_up(&mut self) -> bool {
        let slot = self.slot.take();
        slot.is_some_and(|slot| self.calls.state().give_up(slot))
    }
}

impl Future for PendingCall<'_> {
    type Output = Result<Response, Failed>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let calls = self.calls;
        if let Some(request) = self.request.take() {
            let call = Queued { request: request.clone(), until: self.until, caller: cx.waker().clone() };
            self.slot = Some(calls.queue(call)?);
            return Poll::Pending;
        }
        let slot = self.slot.expect("a call is not polled after its result");
        let result = calls.state().poll_result(slot, cx.waker());
        if result.is_ready() {
            self.slot = None;
        }
        result
    }
}

impl Drop for PendingCall<'_> {
    fn drop(&mut self) {
        self.give_up();
    }
}

fn timeout_ms(left: Duration) -> u32 {
    u32::try_from(server_timeout(left).as_millis()).unwrap_or(u32::MAX).max(1)
}

#[cfg(test)]
mod tests {
    use std::sync::LazyLock;

    use futures::FutureExt;
    use raftmap_proto::v1::{GetRequest, GetResponse};

    use super::*;

    static GET: LazyLock<Request> = LazyLock::new(|| Request::Get(GetRequest::default()));

    fn call(calls: &PendingCalls) -> PendingCall<'_> {
        let mut call = calls.call(&GET, Instant::now() + Duration::from_secs(60));
        assert!((&mut call).now_or_never().is_none());
        call
    }

    fn sent(calls: &PendingCalls) -> Vec<u64> {
        calls.next_message().requests.iter().map(|request| request.tag).collect()
    }

    fn respond(calls: &PendingCalls, tag: u64) -> usize {
        let response = Some(Response::Get(GetResponse { revision: tag + 100, ..GetResponse::default() }));
        calls.deliver(vec![TaggedResponse { tag, response }])
    }

    fn revision(call: PendingCall<'_>) -> u64 {
        match call.now_or_never() {
            Some(Ok(Response::Get(got))) => got.revision,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_tag_is_reused_only_after_its_response() {
        let calls = PendingCalls::new("a:1");
        let first = call(&calls);
        assert_eq!(sent(&calls), [0]);
        drop(first);
        let second = call(&calls);
        assert_eq!(sent(&calls), [1], "the server may still respond to the first call");
        assert_eq!(respond(&calls, 0), 0, "its caller gave up");
        assert!(calls.are_in_flight());
        let third = call(&calls);
        assert_eq!(sent(&calls), [0]);
        assert_eq!((respond(&calls, 1), respond(&calls, 0)), (1, 1));
        assert_eq!((revision(second), revision(third)), (101, 100));
        assert!(!calls.are_in_flight());
    }

    #[test]
    fn an_abandoned_queued_call_is_not_sent_and_the_next_call_in_its_slot_is_sent_once() {
        let calls = PendingCalls::new("a:1");
        let (mut first, second) = (call(&calls), call(&calls));
        assert!(!first.give_up());
        let third = call(&calls);
        assert_eq!(calls.queued(), 3);
        assert_eq!(sent(&calls), [0, 1]);
        assert!(sent(&calls).is_empty());
        assert_eq!((respond(&calls, 0), respond(&calls, 1)), (1, 1));
        assert_eq!((revision(third), revision(second)), (100, 101));
    }

    #[test]
    fn a_response_without_a_request_is_ignored() {
        let calls = PendingCalls::new("a:1");
        let mut queued = call(&calls);
        assert_eq!((respond(&calls, 0), respond(&calls, 1)), (0, 0));
        assert!((&mut queued).now_or_never().is_none());
        assert_eq!(sent(&calls), [0]);
    }

    #[test]
    fn closed_calls_report_whether_they_were_sent() {
        let calls = PendingCalls::new("a:1");
        let sent_before = call(&calls);
        assert_eq!(sent(&calls), [0]);
        let queued = call(&calls);
        calls.close();
        let late = calls.call(&GET, Instant::now() + Duration::from_secs(60));
        let maybe_applied =
            [sent_before, queued, late].map(|call| call.now_or_never().unwrap().unwrap_err().maybe_applied);
        assert_eq!(maybe_applied, [true, false, false]);
    }

    #[test]
    fn memory_is_released_after_a_burst() {
        let calls = PendingCalls::new("a:1");
        let burst: Vec<_> = (0..=KEPT_SLOTS_MAX).map(|_| call(&calls)).collect();
        drop(burst);
        let slots = calls.state().slots.capacity();
        assert_eq!((slots, calls.queued()), (0, 0));
        let next = call(&calls);
        assert_eq!(sent(&calls), [0]);
        respond(&calls, 0);
        assert_eq!(revision(next), 100);
    }
}
