//! The queue of messages for the connection to a peer.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard};

use raftmap_replica::{PeerBatch, PeerMessage};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::events::Refusal;
use super::wire::{Purpose, message_bytes};

/// Messages overtake only a queue of at least this size.
const BACKLOG_BYTES: usize = 256 << 10;

/// The queue from the replica to the writer of a connection. The replica never waits for it. All queued batches are
/// sent together. On a slow link, messages that [may overtake](PeerMessage::may_overtake) get a frame of their own.
///
/// Batches are dropped when the queue is full: Raft compensates for lost messages, and a longer queue would only delay
/// them. An empty queue accepts a batch of any size, so that each can be sent. Memory is thus bounded by the limits
/// plus one batch.
#[derive(Debug)]
pub(super) struct Outbox {
    limits: OutboxLimits,
    queue: Mutex<Queue>,
    filled: Notify,
    refused: CancellationToken,
}

/// The limits of an [`Outbox`].
#[derive(Clone, Copy, Debug)]
pub(super) struct OutboxLimits {
    pub(super) messages: usize,
    pub(super) bytes: usize,
}

#[derive(Debug, Default)]
struct Queue {
    /// The newest batch without its messages, that is, the state of the sender; `None` if there is nothing to send.
    header: Option<PeerBatch>,
    /// Each message with its size in bytes.
    messages: VecDeque<(PeerMessage, usize)>,
    /// Those that overtake the others.
    ahead: VecDeque<(PeerMessage, usize)>,
    /// Whether the last frame had such messages.
    has_overtaken: bool,
    /// The size of both kinds.
    bytes: usize,
    callbacks: VecDeque<Purpose>,
    end: Option<End>,
}

/// How the stream will end.
#[derive(Clone, Debug, PartialEq, Eq)]
enum End {
    /// Immediately, with a refusal.
    Refused(Refusal),
    /// After the queue is sent.
    Stopped,
}

/// The next item to send.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Outgoing {
    /// Messages. More may be waiting.
    Batch(PeerBatch),
    /// A request to open a further connection.
    CallBack(Purpose),
    /// A refusal, which ends the stream.
    Refusal(Refusal),
    /// The end of the stream.
    End,
}

impl Outbox {
    pub(super) fn new(limits: OutboxLimits) -> Self {
        Self { limits, queue: Mutex::default(), filled: Notify::new(), refused: CancellationToken::new() }
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().expect("nothing panics while it holds this lock")
    }

    /// Adds a batch, unless the queue is full or about to end. Returns whether it was added.
    pub(super) fn push(&self, batch: PeerBatch) -> bool {
        let sized = |message| {
            let bytes = message_bytes(&message);
            (message, bytes)
        };
        let mut header = batch;
        let messages: Vec<_> = std::mem::take(&mut header.messages).into_iter().map(sized).collect();
        let bytes: usize = messages.iter().map(|message| message.1).sum();
        let mut queue = self.queue();
        let count = queue.messages.len() + queue.ahead.len();
        let full = count + messages.len() > self.limits.messages || queue.bytes + bytes > self.limits.bytes;
        if queue.end.is_some() || (full && count > 0) {
            return false;
        }
        queue.header = Some(header);
        let has_backlog = queue.bytes >= BACKLOG_BYTES;
        for sized in messages {
            let lane =
                if has_backlog && sized.0.may_overtake() { &mut queue.ahead } else { &mut queue.messages };
            lane.push_back(sized);
        }
        queue.bytes += bytes;
        drop(queue);
        self.filled.notify_one();
        true
    }

    /// Waits for messages, and returns up to `bytes` of them, or a single larger one. There may be only one reader.
    pub(super) async fn next(&self, bytes: usize) -> Outgoing {
        loop {
            if let Some(outgoing) = self.queue().take(bytes) {
                return outgoing;
            }
            self.filled.notified().await;
        }
    }

    pub(super) fn ask_for_callback(&self, purpose: Purpose) {
        self.queue().callbacks.push_back(purpose);
        self.filled.notify_one();
    }

    /// Ends the stream with a refusal. Queued messages are not sent.
    pub(super) fn refuse(&self, refusal: Refusal) {
        self.queue().end = Some(End::Refused(refusal));
        self.refused.cancel();
        self.filled.notify_one();
    }

    /// Waits for a refusal, and returns it.
    pub(super) async fn refused(&self) -> Refusal {
        self.refused.cancelled().await;
        match &self.queue().end {
            Some(End::Refused(refusal)) => refusal.clone(),
            _ => unreachable!("a refusal is never replaced by another end"),
        }
    }

    /// Ends the stream after the queue is sent.
    pub(super) fn stop(&self) {
        self.queue().end.get_or_insert(End::Stopped);
        self.filled.notify_one();
    }

    /// The size of the queued messages.
    pub(super) fn bytes(&self) -> usize {
        self.queue().bytes
    }
}

impl Queue {
    fn take(&mut self, bytes_max: usize) -> Option<Outgoing> {
        if let Some(End::Refused(refusal)) = &self.end {
            return Some(Outgoing::Refusal(refusal.clone()));
        }
        if let Some(purpose) = self.callbacks.pop_front() {
            return Some(Outgoing::CallBack(purpose));
        }
        let Some(header) = &self.header else {
            return self.end.is_some().then_some(Outgoing::End);
        };
        let header = header.clone();
        let mut messages = Vec::new();
        let mut bytes = 0;
        // Alternating lets the others advance however many messages overtake them.
        self.has_overtaken = !self.ahead.is_empty() && (!self.has_overtaken || self.messages.is_empty());
        let lane = if self.has_overtaken { &mut self.ahead } else { &mut self.messages };
        while let Some((message, size)) = lane.pop_front() {
            if !messages.is_empty() && bytes + size > bytes_max {
                lane.push_front((message, size));
                break;
            }
            bytes += size;
            messages.push(message);
        }
        self.bytes -= bytes;
        if self.messages.is_empty() && self.ahead.is_empty() {
            self.header = None;
        }
        Some(Outgoing::Batch(PeerBatch { messages, ..header }))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::Bytes;
    use raftmap_raft::{Body, LogIndex, Message, ReadIndex, Term};
    use raftmap_replica::Forward;

    use super::*;

    fn forward(sequence: u64, size: usize) -> PeerMessage {
        PeerMessage::Forward(Forward { sequence, timeout_ms: 0, wait_ms: 0, command: vec![0; size].into() })
    }

    fn batch(clock_ms: u64, messages: Vec<PeerMessage>) -> PeerBatch {
        PeerBatch { clock_ms, applied: LogIndex(clock_ms), messages, ..PeerBatch::default() }
    }

    fn outbox(messages: usize, bytes: usize) -> Outbox {
        Outbox::new(OutboxLimits { messages, bytes })
    }

    #[tokio::test]
    async fn waiting_batches_are_merged_in_order_with_the_newest_header() {
        let outbox = outbox(100, 1 << 20);
        assert!(outbox.push(batch(1, vec![forward(1, 10), forward(2, 10)])));
        assert!(outbox.push(batch(2, vec![forward(3, 10)])));
        let merged = batch(2, vec![forward(1, 10), forward(2, 10), forward(3, 10)]);
        assert_eq!(outbox.next(1 << 20).await, Outgoing::Batch(merged));
        assert_eq!(outbox.bytes(), 0);
    }

    #[tokio::test]
    async fn a_frame_has_a_size_limit_and_a_larger_message_is_sent_alone() {
        let outbox = outbox(100, 1 << 20);
        let messages = vec![forward(1, 100), forward(2, 100), forward(3, 5000), forward(4, 100)];
        assert!(outbox.push(batch(1, messages)));
        for expected in
            [vec![forward(1, 100), forward(2, 100)], vec![forward(3, 5000)], vec![forward(4, 100)]]
        {
            assert_eq!(outbox.next(500).await, Outgoing::Batch(batch(1, expected)));
        }
        outbox.stop();
        assert_eq!(outbox.next(500).await, Outgoing::End);
    }

    #[tokio::test]
    async fn a_read_overtakes_only_a_backlog_and_does_not_starve_it() {
        let read = |id| PeerMessage::Raft(Message { term: Term(1), body: Body::ReadIndex(ReadIndex { id }) });
        let (outbox, large) = (outbox(100, 8 << 20), |sequence| forward(sequence, 1 << 20));
        let next = async || match outbox.next(1 << 20).await {
            Outgoing::Batch(batch) => batch.messages,
            other => panic!("{other:?}"),
        };
        outbox.push(batch(1, vec![forward(1, 10)]));
        outbox.push(batch(1, vec![read(1)]));
        assert_eq!(next().await, [forward(1, 10), read(1)]);
        outbox.push(batch(1, vec![large(2), large(3)]));
        outbox.push(batch(1, vec![forward(4, 10), read(2)]));
        assert_eq!(next().await, [read(2)]);
        outbox.push(batch(1, vec![read(3)]));
        for expected in [large(2), read(3), large(3), forward(4, 10)] {
            assert!(next().await == [expected]);
        }
        assert_eq!(outbox.bytes(), 0);
    }

    #[test]
    fn a_full_queue_drops_batches_and_an_empty_one_accepts_any() {
        let by_bytes = outbox(100, 1000);
        assert!(by_bytes.push(batch(1, vec![forward(1, 5000)])), "it is empty");
        assert!(!by_bytes.push(batch(2, vec![forward(2, 1)])), "the byte limit is exceeded");
        let by_count = outbox(2, 1 << 20);
        assert!(by_count.push(batch(1, vec![forward(1, 1)])));
        assert!(!by_count.push(batch(2, vec![forward(2, 1), forward(3, 1)])), "three messages are too many");
        assert!(by_count.push(batch(3, vec![forward(4, 1)])));
    }

    #[tokio::test]
    async fn a_batch_without_messages_is_sent_for_its_header() {
        let outbox = outbox(1, 1);
        assert!(outbox.push(batch(5, Vec::new())));
        assert_eq!(outbox.next(10).await, Outgoing::Batch(batch(5, Vec::new())));
    }

    #[tokio::test]
    async fn a_refusal_overtakes_the_queue_and_a_stop_does_not() {
        let stopped = outbox(10, 1 << 20);
        assert!(stopped.push(batch(1, vec![forward(1, 1)])));
        stopped.stop();
        assert!(!stopped.push(batch(2, vec![forward(2, 1)])), "it is about to end");
        assert_eq!(stopped.next(10).await, Outgoing::Batch(batch(1, vec![forward(1, 1)])));
        assert_eq!(stopped.next(10).await, Outgoing::End);

        let refused = outbox(10, 1 << 20);
        assert!(refused.push(batch(1, vec![forward(1, 1)])));
        refused.stop();
        let refusal = Refusal::from("wiped".to_owned());
        refused.refuse(refusal.clone());
        assert_eq!(refused.next(10).await, Outgoing::Refusal(refusal));
    }

    #[tokio::test]
    async fn a_new_batch_wakes_the_reader() {
        let outbox = Arc::new(outbox(10, 1 << 20));
        let reader = tokio::spawn({
            let outbox = Arc::clone(&outbox);
            async move { outbox.next(10).await }
        });
        tokio::task::yield_now().await;
        let message =
            PeerMessage::Forward(Forward { sequence: 1, timeout_ms: 0, wait_ms: 0, command: Bytes::new() });
        assert!(outbox.push(batch(1, vec![message.clone()])));
        assert_eq!(reader.await.unwrap(), Outgoing::Batch(batch(1, vec![message])));
    }
}
