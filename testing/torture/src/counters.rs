//! Workers that share a lock, and increment a counter while they hold it. No increment may be overwritten.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use fastrand::Rng;
use raftmap_client::{Client, Error, Lock, Operation};
use tokio::task::JoinSet;

use crate::error::Failure;

/// The number of workers that compete for the lock.
const WORKERS: u64 = 3;
/// Shorter than most faults, so that the lock sometimes expires.
const TTL: Duration = Duration::from_secs(1);
/// How long a worker waits for the lock before it checks whether the round is over.
const WAIT: Duration = Duration::from_millis(500);
/// The maximum number of increments before the lock is released.
const INCREMENTS_MAX: u32 = 5;
/// The maximum delay between reading the counter and writing it.
const INCREMENT_TIME_MAX: Duration = Duration::from_millis(30);

/// The results of one worker.
#[derive(Debug, Default)]
struct Results {
    /// The fencing token and the new value of each increment.
    increments: Vec<(u64, u64)>,
    /// The number of increments of unknown outcome.
    unknown: u64,
}

pub(crate) struct Counters {
    client: Client,
    key: String,
    stop: Arc<AtomicBool>,
    workers: JoinSet<Results>,
}

impl Counters {
    pub(crate) fn start(client: &Client, prefix: &str, seed: u64) -> Self {
        let (key, lock) = (format!("{prefix}count"), format!("{prefix}lock"));
        let stop = Arc::new(AtomicBool::new(false));
        let mut workers = JoinSet::new();
        for number in 0..WORKERS {
            let (client, key, lock) = (client.clone(), key.clone(), lock.clone());
            let (stop, mut rng) = (Arc::clone(&stop), Rng::with_seed(seed.wrapping_add(number)));
            workers.spawn(async move {
                let mut results = Results::default();
                while !stop.load(Ordering::Relaxed) {
                    let Ok(lock) = client.lock(lock.clone()).ttl(TTL).wait(WAIT).acquire().await else {
                        continue;
                    };
                    let _failed = increment(&client, &lock, &key, &mut results, &mut rng).await;
                    let _expires = lock.release().await;
                }
                results
            });
        }
        Self { client: client.clone(), key, stop, workers }
    }

    /// Returns the number of increments if none is missing.
    pub(crate) async fn finish(self) -> Result<u64, Failure> {
        self.stop.store(true, Ordering::Relaxed);
        let results = self.workers.join_all().await;
        check(&results, read_final_value(&self.client, &self.key).await?).map_err(Failure::Lock)
    }
}

/// Reads the counter at the end of a round.
pub(crate) async fn read_final_value(client: &Client, key: &str) -> Result<u64, Failure> {
    let final_value = read(client, key).await;
    final_value.map_err(|error| Failure::Client(format!("cannot read {key}: {error}")))
}

/// The value of the key, or 0.
async fn read(client: &Client, key: &str) -> Result<u64, Error> {
    let entry = client.get(key.to_owned()).await?;
    let number = entry.map(|entry| String::from_utf8_lossy(&entry.value).parse());
    Ok(number.transpose().expect("only numbers are written").unwrap_or(0))
}

/// Increments the counter a few times, until the first failure. An increment of unknown outcome can still be applied,
/// but only while the lock is held.
async fn increment(
    client: &Client,
    lock: &Lock,
    key: &str,
    results: &mut Results,
    rng: &mut Rng,
) -> Result<(), Error> {
    for _ in 0..rng.u32(1..=INCREMENTS_MAX) {
        let next = read(client, key).await? + 1;
        tokio::time::sleep(INCREMENT_TIME_MAX.mul_f64(rng.f64())).await;
        let write = Operation::put(key.to_owned(), next.to_string());
        match lock.txn().then(write).await {
            Ok(response) if response.succeeded => results.increments.push((lock.token(), next)),
            Ok(_) => return Ok(()),
            Err(error) => {
                results.unknown += u64::from(error.maybe_applied());
                return Err(error);
            }
        }
    }
    Ok(())
}

/// Checks that each value was written once, that later lock holders wrote higher values, and that the last value is the
/// number of increments.
fn check(results: &[Results], final_value: u64) -> Result<u64, String> {
    let mut increments: Vec<(u64, u64)> =
        results.iter().flat_map(|results| results.increments.iter().copied()).collect();
    increments.sort_unstable();
    for pair in increments.windows(2) {
        let [(earlier, earlier_value), (later, later_value)] = pair else { continue };
        if later_value <= earlier_value {
            return Err(format!(
                "the holder with token {later} wrote {later_value}, but the one with token {earlier} had written {earlier_value}"
            ));
        }
    }
    let (known, unknown) =
        (increments.len() as u64, results.iter().map(|results| results.unknown).sum::<u64>());
    if !(known..=known + unknown).contains(&final_value) {
        return Err(format!("{known} to {} were counted, but the count is {final_value}", known + unknown));
    }
    Ok(known)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn results(increments: &[(u64, u64)], unknown: u64) -> Results {
        Results { increments: increments.to_vec(), unknown }
    }

    #[test]
    fn a_count_without_gaps_is_accepted() {
        assert_eq!(check(&[results(&[(5, 1), (5, 2), (20, 4)], 0), results(&[(9, 3)], 0)], 4), Ok(4));
    }

    #[test]
    fn an_increment_of_unknown_outcome_may_or_may_not_count() {
        let check_with = |final_value| check(&[results(&[(5, 1)], 1)], final_value);
        assert_eq!((check_with(1), check_with(2)), (Ok(1), Ok(1)));
        assert_eq!(check_with(3), Err("1 to 2 were counted, but the count is 3".to_owned()));
    }

    #[test]
    fn two_simultaneous_lock_holders_are_detected() {
        let overwritten = check(&[results(&[(5, 1), (5, 2)], 0), results(&[(9, 2)], 0)], 2);
        assert!(overwritten.unwrap_err().starts_with("the holder with token 9 wrote 2"));
    }

    #[test]
    fn a_lost_write_is_detected() {
        assert_eq!(
            check(&[results(&[(5, 1), (5, 2)], 0)], 1),
            Err("2 to 2 were counted, but the count is 1".into())
        );
    }
}
