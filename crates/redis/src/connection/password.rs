//! The password of a port, and the limits on guessing it.
//!
//! Delaying only the reply to a wrong password would not help: a guesser could take the silence as its answer, and try
//! again on another connection. So checks wait in a queue, and a wrong password delays the next check. A right one
//! delays nobody. For example, 20 wrong guesses from one address delay its next check by 1 s.
//!
//! Blocking an address instead would let one client with an old password lock out all others behind the same proxy.
//!
//! The password exists because many programs can only be configured with a URL. It can be guessed, so no other port
//! accepts it. It is not in the users file, whose hashes are fast: that file would have to be secret.

use std::collections::{HashMap, VecDeque};
use std::fmt;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::digest::{Digest, SHA256, digest};
use raftmap_node::front::counted_address;
use raftmap_state::locked;
#[cfg(test)]
use raftmap_test_clock::{Instant, sleep, timeout_at};
use tokio::sync::{Mutex as Queue, watch};
#[cfg(not(test))]
use tokio::time::{Instant, sleep, timeout_at};

/// How long a wrong password delays the next check for its address.
const ADDRESS_PAUSE: Duration = Duration::from_millis(50);
/// How long it delays the next check for all addresses that have not sent the right one.
const STRANGERS_PAUSE: Duration = Duration::from_millis(10);
/// How long a check waits in the queues, and so how long guesses can delay others after they have stopped.
const WAIT_MAX: Duration = Duration::from_secs(10);
/// How many addresses with the right password are remembered, and how many wrong attempts.
const REMEMBERED_MAX: usize = 1024;

/// The password of the user `default`, who may read and write all databases. Clones share the limits on guessing.
#[derive(Clone)]
pub struct RedisPassword(Arc<Inner>);

struct Inner {
    password: watch::Receiver<String>,
    /// The checks for addresses that have not sent the right password yet. Each has at most one here, so they alternate.
    strangers: Queue<()>,
    history: Mutex<History>,
}

/// The result of an attempt to authenticate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Right,
    Wrong,
    /// It was not checked, because of too many wrong attempts before it.
    Throttled,
}

impl RedisPassword {
    /// A fixed password. An empty one admits nobody.
    pub fn new(password: impl Into<String>) -> Self {
        Self::reloaded(watch::channel(password.into()).1)
    }

    /// A password that the caller reloads.
    pub fn reloaded(password: watch::Receiver<String>) -> Self {
        Self(Arc::new(Inner { password, strangers: Queue::default(), history: Mutex::default() }))
    }

    /// Checks what a client has sent, after the checks before it.
    pub(crate) async fn check(&self, address: IpAddr, sent: &[u8]) -> Verdict {
        let attempt = Attempt { address: counted_address(address), hash: digest(&SHA256, sent) };
        let (deadline, queue) =
            (Instant::now() + WAIT_MAX, locked(&self.0.history).queue_of(attempt.address));
        let Ok(guard) = timeout_at(deadline, queue.lock()).await else { return Verdict::Throttled };
        // A program with an outdated password repeats it. That is no new guess, and must not delay its neighbors.
        let is_new = !locked(&self.0.history).is_repeated(&attempt);
        let _guard = is_new.then_some(guard);
        let is_stranger = is_new && !locked(&self.0.history).admitted.contains(&attempt.address);
        let mut strangers_guard = None;
        if is_stranger {
            let Ok(guard) = timeout_at(deadline, self.0.strangers.lock()).await else {
                return Verdict::Throttled;
            };
            strangers_guard = Some(guard);
        }
        let expected = digest(&SHA256, self.0.password.borrow().as_bytes());
        if !sent.is_empty() && is_same(&attempt.hash, &expected) {
            remember(&mut locked(&self.0.history).admitted, attempt.address);
            return Verdict::Right;
        }
        remember(&mut locked(&self.0.history).wrong, attempt);
        sleep(STRANGERS_PAUSE).await;
        drop(strangers_guard);
        sleep(ADDRESS_PAUSE - STRANGERS_PAUSE).await;
        Verdict::Wrong
    }
}

impl fmt::Debug for RedisPassword {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("RedisPassword")
    }
}

struct Attempt {
    address: IpAddr,
    hash: Digest,
}

impl PartialEq for Attempt {
    fn eq(&self, other: &Self) -> bool {
        self.address == other.address && is_same(&self.hash, &other.hash)
    }
}

/// Compares in constant time. Hashes also hide the length of the password.
fn is_same(one: &Digest, other: &Digest) -> bool {
    verify_slices_are_equal(one.as_ref(), other.as_ref()).is_ok()
}

#[derive(Default)]
struct History {
    queues: HashMap<IpAddr, Weak<Queue<()>>>,
    admitted: VecDeque<IpAddr>,
    wrong: VecDeque<Attempt>,
}

impl History {
    fn queue_of(&mut self, address: IpAddr) -> Arc<Queue<()>> {
        if let Some(queue) = self.queues.get(&address).and_then(Weak::upgrade) {
            return queue;
        }
        if self.queues.len() == self.queues.capacity() {
            self.queues.retain(|_, queue| queue.strong_count() > 0);
        }
        let queue = Arc::default();
        self.queues.insert(address, Arc::downgrade(&queue));
        queue
    }

    fn is_repeated(&self, attempt: &Attempt) -> bool {
        self.wrong.contains(attempt)
    }
}

fn remember<T: PartialEq>(latest: &mut VecDeque<T>, item: T) {
    if !latest.contains(&item) {
        latest.truncate(REMEMBERED_MAX - 1);
        latest.push_front(item);
    }
}

#[cfg(test)]
mod tests {
    use futures::future::{RemoteHandle, join_all};

    use super::*;

    fn host(number: u32) -> IpAddr {
        IpAddr::V4(number.into())
    }

    /// Starts attempts, as if each had its own connection.
    async fn start(
        password: &RedisPassword,
        attempts: impl Iterator<Item = (u32, u32)>,
    ) -> Vec<RemoteHandle<Verdict>> {
        let attempt = |(from, guess): (u32, u32)| {
            let password = password.clone();
            async move { password.check(host(from), &guess.to_be_bytes()).await }
        };
        let running = attempts.map(attempt).map(raftmap_test_clock::spawn).collect();
        sleep(Duration::from_millis(1)).await;
        running
    }

    async fn time_to_admit(password: &RedisPassword, from: u32) -> Duration {
        let began = Instant::now();
        assert_eq!(password.check(host(from), b"secret").await, Verdict::Right);
        began.elapsed()
    }

    #[test]
    fn many_connections_of_one_address_get_twenty_guesses_a_second() {
        raftmap_test_clock::run(async {
            let (password, began) = (RedisPassword::new("secret"), Instant::now());
            let guesses = start(&password, (0..500).map(|guess| (1, guess))).await;
            assert!(time_to_admit(&password, 2).await <= STRANGERS_PAUSE);
            let checked =
                join_all(guesses).await.into_iter().filter(|verdict| *verdict == Verdict::Wrong).count();
            assert!((190..=210).contains(&checked), "{checked}");
            assert!(began.elapsed() < Duration::from_secs(11));
            assert_eq!(time_to_admit(&password, 1).await, Duration::ZERO, "nobody stays locked out");
        });
    }

    #[test]
    fn a_right_guess_is_not_revealed_before_the_earlier_ones_are_checked() {
        raftmap_test_clock::run(async {
            let password = RedisPassword::new("secret");
            let _guesses = start(&password, (0..21).map(|guess| (1, guess))).await;
            assert!(time_to_admit(&password, 1).await >= Duration::from_secs(1));
        });
    }

    #[test]
    fn many_addresses_share_a_limit_that_spares_known_clients() {
        raftmap_test_clock::run(async {
            let password = RedisPassword::new("secret");
            time_to_admit(&password, 1).await;
            let _guesses = start(&password, (100..=200).map(|number| (number, number))).await;
            assert_eq!(time_to_admit(&password, 1).await, Duration::ZERO);
            assert_eq!(time_to_admit(&password, 2).await.as_secs(), 1);
        });
    }

    #[test]
    fn an_outdated_password_delays_its_address_only_once() {
        raftmap_test_clock::run(async {
            let password = RedisPassword::new("secret");
            let repeats = start(&password, (0..500).map(|_| (1, 7))).await;
            assert!(time_to_admit(&password, 1).await < 2 * ADDRESS_PAUSE);
            assert_eq!(join_all(repeats).await, [Verdict::Wrong; 500]);
        });
    }

    #[test]
    fn an_empty_password_admits_nobody() {
        raftmap_test_clock::run(async {
            assert_eq!(RedisPassword::new("").check(host(1), b"").await, Verdict::Wrong);
        });
    }
}
