//! The updates of one client take turns for each key, in the order of their arrival. They would only conflict otherwise.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

#[cfg(test)]
use raftmap_test_clock::{Instant, timeout_at};
use tokio::sync::Notify;
#[cfg(not(test))]
use tokio::time::{Instant, timeout_at};

/// A map and a key.
pub(crate) type Name = (Arc<str>, bytes::Bytes);

/// The keys that calls have or wait for.
#[derive(Default)]
pub(crate) struct Turns(Mutex<Queues>);

#[derive(Default)]
struct Queues {
    by_key: HashMap<Name, Queue>,
    arrivals: u64,
}

struct Queue {
    /// In the order of their arrival. Each is woken when it becomes the first.
    calls: BTreeMap<u64, Arc<Notify>>,
    /// When a server last responded to a call that had the turn, or to one that such a call waits for.
    progressed: Instant,
}

/// The places of a call in the queues of its keys. It leaves them when it is dropped.
pub(super) struct Turn<'a> {
    turns: &'a Turns,
    names: Vec<Name>,
    number: u64,
}

impl Turns {
    fn queues(&self) -> MutexGuard<'_, Queues> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether a call has or waits for the turn of one of these keys.
    pub(super) fn has_any(&self, names: &[Name]) -> bool {
        let queues = self.queues();
        names.iter().any(|name| queues.by_key.contains_key(name))
    }

    /// Waits for the turn of all `names`, which are distinct. Returns `None` if the calls before it make no progress for
    /// `timeout`.
    pub(super) async fn take(&self, names: &[Name], timeout: Duration) -> Option<Turn<'_>> {
        let (arrived, woken) = (Instant::now(), Arc::new(Notify::new()));
        let turn = self.join(names, arrived, &woken);
        while !turn.is_first() {
            if timeout_at(Instant::now() + timeout / 4, woken.notified()).await.is_err() {
                let progressed = turn.progressed()?;
                if progressed.max(arrived).elapsed() >= timeout {
                    return None;
                }
                turn.record_progress_at(progressed);
            }
        }
        Some(turn)
    }

    /// Joins all queues at once, so that a call waits only for earlier ones. One key after the other, each wait would
    /// include those of the calls before it, and multiply.
    fn join(&self, names: &[Name], now: Instant, woken: &Arc<Notify>) -> Turn<'_> {
        let mut queues = self.queues();
        queues.arrivals += 1;
        let number = queues.arrivals;
        for name in names {
            let new = || Queue { calls: BTreeMap::new(), progressed: now };
            queues.by_key.entry(name.clone()).or_insert_with(new).calls.insert(number, Arc::clone(woken));
        }
        Turn { turns: self, names: names.to_vec(), number }
    }
}

impl Turn<'_> {
    fn is_first(&self) -> bool {
        let queues = self.turns.queues();
        self.names.iter().all(|name| queues.by_key[name].calls.keys().next() == Some(&self.number))
    }

    fn progressed(&self) -> Option<Instant> {
        let queues = self.turns.queues();
        self.names.iter().map(|name| queues.by_key[name].progressed).max()
    }

    /// Tells the calls behind this one that it is worth waiting.
    pub(super) fn record_progress(&self) {
        self.record_progress_at(Instant::now());
    }

    fn record_progress_at(&self, at: Instant) {
        let mut queues = self.turns.queues();
        for name in &self.names {
            if let Some(queue) = queues.by_key.get_mut(name) {
                queue.progressed = queue.progressed.max(at);
            }
        }
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        let mut queues = self.turns.queues();
        for name in &self.names {
            let Some(queue) = queues.by_key.get_mut(name) else { continue };
            queue.calls.remove(&self.number);
            match queue.calls.first_key_value() {
                Some((next, woken)) if *next > self.number => woken.notify_one(),
                Some(_) => {}
                None => drop(queues.by_key.remove(name)),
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
            let names: Vec<Name> = keys.iter().map(|key| (Arc::default(), (*key).into())).collect();
            let turn = turns.take(&names, TIMEOUT).await;
            if let Some(turn) = &turn {
                sleep(Duration::from_millis(if has_response { 1000 } else { 9000 })).await;
                if has_response {
                    turn.record_progress();
                }
            }
            (start.elapsed().as_secs(), turn.is_some())
        };
        let ends = join_all(calls.iter().map(call)).await;
        assert!(turns.queues().by_key.is_empty());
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
    fn a_call_for_several_keys_is_not_passed_by_later_ones() {
        raftmap_test_clock::run(async {
            let ends = run(&[&["a"], &["a", "b"], &["b"], &["b"]], true).await;
            assert_eq!(ends, [1, 2, 3, 4].map(|second| (second, true)));
        });
    }

    #[test]
    fn calls_give_up_together_if_no_server_responds() {
        raftmap_test_clock::run(async {
            assert_eq!(run(&[&["a"][..]; 3], false).await, [(9, true), (8, false), (8, false)]);
        });
    }
}
