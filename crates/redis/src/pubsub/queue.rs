//! The messages that wait for connections, and the limit on their memory.

use std::collections::{HashMap, VecDeque};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use raftmap_redis_data::topic::Topic;
use raftmap_state::locked;
use tokio::sync::Notify;

/// A queue can always hold this much. It can hold more while the [`Backlog`] has room.
const QUEUE_BYTES: usize = 32 << 20;
/// The overhead of a message.
const MESSAGE_BYTES: usize = 192;
/// How many places an empty queue keeps.
const IDLE_CAPACITY: usize = 64;

/// A message, which the subscribers of its topic share.
pub(crate) struct Message {
    pub(crate) topic: Topic,
    pub(crate) channel: Bytes,
    pub(crate) payload: Bytes,
    /// The database, if it is a keyspace notification.
    pub(crate) database: Option<usize>,
    backlog_bytes: Arc<AtomicUsize>,
}

impl Message {
    pub(crate) fn bytes(&self) -> usize {
        MESSAGE_BYTES + self.channel.len() + self.payload.len()
    }
}

impl Drop for Message {
    fn drop(&mut self) {
        self.backlog_bytes.fetch_sub(self.bytes(), Ordering::Relaxed);
    }
}

/// The messages for one connection.
#[derive(Default)]
pub(crate) struct Queue {
    state: Mutex<State>,
    changed: Notify,
}

#[derive(Default)]
struct State {
    messages: VecDeque<Arc<Message>>,
    bytes: usize,
    has_gap: bool,
}

impl Queue {
    /// Returns the new size of the queue.
    fn push(&self, message: &Arc<Message>) -> usize {
        let mut state = locked(&self.state);
        if !state.has_gap {
            state.bytes += message.bytes();
            state.messages.push_back(Arc::clone(message));
            self.changed.notify_one();
        }
        state.bytes
    }

    /// Records that messages are lost, and discards all others.
    pub(super) fn lose(&self) {
        *locked(&self.state) = State { has_gap: true, ..State::default() };
        self.changed.notify_one();
    }

    /// Whether messages were lost: the queue was too long, or this server did not receive them.
    pub(crate) fn has_gap(&self) -> bool {
        locked(&self.state).has_gap
    }

    /// Waits until there is a message or a gap.
    pub(crate) async fn filled(&self) {
        while self.bytes() == 0 && !self.has_gap() {
            self.changed.notified().await;
        }
    }

    pub(crate) fn pop(&self) -> Option<Arc<Message>> {
        let mut state = locked(&self.state);
        let message = state.messages.pop_front()?;
        state.bytes -= message.bytes();
        if state.messages.is_empty() {
            state.messages.shrink_to(IDLE_CAPACITY);
        }
        Some(message)
    }

    /// The size of the messages that count as the connection's memory. The [`Backlog`] limits the rest.
    pub(crate) fn bytes(&self) -> usize {
        locked(&self.state).bytes.min(QUEUE_BYTES)
    }

    pub(crate) fn clear(&self) {
        *locked(&self.state) = State::default();
    }
}

/// The messages in all queues. One write can publish more than [`QUEUE_BYTES`], so a long queue alone does not mean that
/// its client is slow.
pub(super) struct Backlog {
    /// A message counts once, however many queues have it.
    bytes: Arc<AtomicUsize>,
    bytes_max: usize,
    /// The queues that have exceeded [`QUEUE_BYTES`], by connection.
    long: HashMap<u64, Arc<Queue>>,
}

impl Backlog {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { bytes: Arc::default(), bytes_max, long: HashMap::new() }
    }

    /// Adds a message to the queues of some connections. If that exceeds the limit, the longest queues are discarded.
    pub(super) fn send<'a>(
        &mut self,
        topic: &Topic,
        (channel, payload, database): (&Bytes, &Bytes, Option<usize>),
        queues: impl Iterator<Item = (&'a u64, &'a Arc<Queue>)>,
    ) {
        let (topic, channel, payload) = (topic.clone(), channel.clone(), payload.clone());
        let message =
            Arc::new(Message { topic, channel, payload, database, backlog_bytes: Arc::clone(&self.bytes) });
        self.bytes.fetch_add(message.bytes(), Ordering::Relaxed);
        for (connection, queue) in queues {
            if queue.push(&message) > QUEUE_BYTES {
                self.long.insert(*connection, Arc::clone(queue));
            }
        }
        drop(message);
        self.long.retain(|_, queue| locked(&queue.state).bytes > QUEUE_BYTES);
        while self.bytes.load(Ordering::Relaxed) > self.bytes_max {
            let longest = self.long.iter().max_by_key(|(_, queue)| locked(&queue.state).bytes);
            let Some((&connection, queue)) = longest else { break };
            queue.lose();
            self.long.remove(&connection);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pubsub::TopicKind;

    #[test]
    fn only_the_longest_queue_is_discarded_when_memory_runs_out() {
        let (topic, payload) = (TopicKind::Channel.named("a".into()), Bytes::from(vec![0; 1 << 20]));
        let (mut backlog, [stalled, one, other]) = (Backlog::new(200 << 20), <[Arc<Queue>; 3]>::default());
        let mut send = |count, queues: &[(&u64, &Arc<Queue>)]| {
            (0..count)
                .for_each(|_| backlog.send(&topic, (&topic.name, &payload, None), queues.iter().copied()));
        };
        send(140, &[(&1, &stalled)]);
        send(50, &[(&2, &one), (&3, &other)]);
        assert!(!stalled.has_gap(), "shared messages count once");
        send(50, &[(&2, &one), (&3, &other)]);
        send(1, &[(&1, &stalled)]);
        assert!(stalled.has_gap());
        assert_eq!(
            [stalled, one, other].map(|queue| std::iter::from_fn(|| queue.pop()).count()),
            [0, 100, 100]
        );
        assert_eq!(backlog.bytes.load(Ordering::Relaxed), 0);
    }
}
