//! The updates of one client take turns for each key, in the order of their arrival. They would only conflict otherwise.

use std::collections::HashMap;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
#[cfg(test)]
use raftmap_test_clock::{Instant, timeout_at};
use tokio::sync::OwnedMutexGuard;
#[cfg(not(test))]
use tokio::time::{Instant, timeout_at};

/// A map and a key.
type Name = (Arc<str>, Bytes);

/// The keys that calls have or wait for.
#[derive(Default)]
pub(crate) struct Turns(Mutex<HashMap<Name, Queue>>);

struct Queue {
    /// The one that has the turn, and those that wait.
    calls: usize,
    turn: Arc<tokio::sync::Mutex<()>>,
    /// When a server last responded to a call that had the turn, or to one that such a call waits for.
    progressed: Instant,
}

/// The places of a call in the queues of its keys. It leaves them when it is dropped.
pub(super) struct Turn<'a> {
    turns: &'a Turns,
    names: Vec<Name>,
    held: Vec<OwnedMutexGuard<()>>,
}

impl Turns {
    fn queues(&self) -> MutexGuard<'_, HashMap<Name, Queue>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits for the turn of all `keys`, which are sorted and distinct, so that no two calls wait for each other.
    /// Returns `None` if the calls before it make no progress for `timeout`.
    pub(super) async fn take(&self, map: &Arc<str>, keys: &[Bytes], timeout: Duration) -> Option<Turn<'_>> {
        let mut turn = Turn { turns: self, names: Vec::new(), held: Vec::new() };
        for key in keys {
            let (name, arrived) = ((Arc::clone(map), key.clone()), Instant::now());
            let mut waiting = pin!(turn.join(name.clone(), arrived).lock_owned());
            let held = loop {
                if let Ok(held) = timeout_at(Instant::now() + timeout / 4, &mut waiting).await {
                    break held;
                }
                let progressed = self.queues()[&name].progressed;
                if progressed.max(arrived).elapsed() >= timeout {
                    return None;
                }
                turn.record_progress_at(progressed);
            };
            turn.held.push(held);
        }
        Some(turn)
    }
}

impl Turn<'_> {
    fn join(&mut self, name: Name, now: Instant) -> Arc<tokio::sync::Mutex<()>> {
        self.names.push(name.clone());
        let mut queues = self.turns.queues();
        let queue =
            queues.entry(name).or_insert_with(|| Queue { calls: 0, turn: Arc::default(), progressed: now });
        queue.calls += 1;
        Arc::clone(&queue.turn)
    }

    /// Tells the calls behind this one that it is worth waiting.
    pub(super) fn record_progress(&self) {
        self.record_progress_at(Instant::now());
    }

    fn record_progress_at(&self, at: Instant) {
        let mut queues = self.turns.queues();
        for name in &self.names {
            if let Some(queue) = queues.get_mut(name) {
                queue.progressed = queue.progressed.max(at);
            }
        }
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        let mut queues = self.turns.queues();
        for name in &self.names {
            let Some(queue) = queues.get_mut(name) else { continue };
            queue.calls -= 1;
            if queue.calls == 0 {
                queues.remove(name);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;
    use raftmap_test_clock::sleep;

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(8);

    /// Each call has its keys for a second. Returns the second in which each has ended, and whether it had its turn.
    async fn run(calls: &[&[&'static str]], has_response: bool) -> Vec<(u64, bool)> {
        let (turns, start) = (Turns::default(), Instant::now());
        let call = async |keys: &&[&'static str]| {
            let keys: Vec<Bytes> = keys.iter().map(|key| Bytes::from(*key)).collect();
            let turn = turns.take(&Arc::default(), &keys, TIMEOUT).await;
            if let Some(turn) = &turn {
                sleep(Duration::from_millis(if has_response { 1000 } else { 9000 })).await;
                if has_response {
                    turn.record_progress();
                }
            }
            (start.elapsed().as_secs(), turn.is_some())
        };
        let ends = join_all(calls.iter().map(call)).await;
        assert!(turns.queues().is_empty());
        ends
    }

    #[test]
    fn calls_wait_as_long_as_those_before_them_progress() {
        raftmap_test_clock::run(async {
            let mut calls: Vec<&[&str]> = vec![&["b"]; 20];
            calls.extend([&["a", "b"][..], &["a"], &["c"]]);
            let expected: Vec<_> = (1..=22).chain([1]).map(|second| (second, true)).collect();
            assert_eq!(run(&calls, true).await, expected);
        });
    }

    #[test]
    fn calls_give_up_together_if_no_server_responds() {
        raftmap_test_clock::run(async {
            assert_eq!(run(&[&["a"][..]; 3], false).await, [(9, true), (8, false), (8, false)]);
        });
    }
}
