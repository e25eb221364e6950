//! A Redis client that increments a counter while the leader is killed.

use std::net::SocketAddr;
use std::thread::sleep;
use std::time::Duration;

use redis::RedisResult;
use tokio::task::JoinHandle;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::super::exit::Failure;

/// Longer than any election takes.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// The pause between two commands, so that the counter uses little CPU time.
const PAUSE: Duration = Duration::from_millis(10);

/// A running Redis client that increments a counter.
pub(super) struct Counter {
    stop: DropGuard,
    counting: JoinHandle<CounterResults>,
}

#[derive(Debug, Default)]
struct CounterResults {
    /// The numbers that the client received.
    numbers: Vec<u64>,
    /// Commands without a response. They may or may not have been applied.
    unknown: u64,
}

impl Counter {
    pub(super) fn start(addresses: Vec<SocketAddr>) -> Self {
        let stop = CancellationToken::new();
        Self {
            stop: stop.clone().drop_guard(),
            counting: tokio::task::spawn_blocking(move || count(&addresses, &stop)),
        }
    }

    /// Stops the client, and returns the result as text.
    pub(super) async fn finish(self) -> Result<String, Failure> {
        drop(self.stop);
        let results = self.counting.await;
        let results =
            results.map_err(|error| Failure::Failed(format!("the Redis client failed: {error}")))?;
        results.check().map_err(Failure::Failed)
    }
}

/// Sends each command to the next server, on a new connection, as `redis-cli` does.
fn count(addresses: &[SocketAddr], stop: &CancellationToken) -> CounterResults {
    let mut results = CounterResults::default();
    for address in addresses.iter().cycle() {
        if stop.is_cancelled() {
            break;
        }
        match increment(*address) {
            Ok(number) => results.numbers.push(number),
            // Not applied: the server was down, or there was no leader.
            Err(error) if error.is_connection_refusal() || error.code().is_some() => {}
            Err(_) => results.unknown += 1,
        }
        sleep(PAUSE);
    }
    results
}

fn increment(address: SocketAddr) -> RedisResult<u64> {
    let mut redis =
        redis::Client::open(format!("redis://{address}"))?.get_connection_with_timeout(REQUEST_TIMEOUT)?;
    redis.set_read_timeout(Some(REQUEST_TIMEOUT))?;
    redis::cmd("INCR").arg("visits").query(&mut redis)
}

impl CounterResults {
    fn check(&self) -> Result<String, String> {
        let (known, last) = (self.numbers.len() as u64, self.numbers.last().copied().unwrap_or(0));
        if !self.numbers.is_sorted_by(|a, b| a < b) || !(known..=known + self.unknown).contains(&last) {
            return Err(format!("a Redis client counted {known} times, but the counter is {last}"));
        }
        Ok(format!("a Redis client counted to {last} meanwhile, at all servers in turn"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(numbers: &[u64], unknown: u64) -> Result<String, String> {
        CounterResults { numbers: numbers.to_vec(), unknown }.check()
    }

    #[test]
    fn lost_and_duplicate_increments_are_detected() {
        assert!(check(&[1, 2, 3], 0).unwrap().contains("counted to 3"));
        assert!(check(&[1, 3], 1).is_ok(), "the second increment got no response");
        for (numbers, unknown) in [(&[1, 2, 2][..], 0), (&[1, 3], 0), (&[1, 2, 1], 5), (&[1, 4], 1)] {
            assert!(check(numbers, unknown).is_err(), "{numbers:?}");
        }
    }
}
