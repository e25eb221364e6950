//! Redis clients that increment a counter with `INCR`, a Lua script, or `WATCH` and `MULTI`.

use std::collections::BTreeSet;
use std::path::Path;

use raftmap_client::Client;
use redis::{Connection, RedisError};
use tokio::task::JoinSet;

use crate::counters::read_final_value;
use crate::error::Failure;
use crate::redis_session::{Session, Sessions, transaction};

const WORKERS: u64 = 4;

const SCRIPT: &str =
    "local next = (redis.call('GET', KEYS[1]) or 0) + 1 redis.call('SET', KEYS[1], next) return next";

/// The results of one worker.
#[derive(Debug, Default)]
struct Results {
    /// The counter value that each successful increment returned.
    numbers: Vec<u64>,
    /// The number of commands without a response.
    unknown: u64,
}

pub(crate) struct RedisCounters {
    client: Client,
    key: String,
    sessions: Sessions,
    workers: JoinSet<Result<Results, String>>,
}

impl RedisCounters {
    /// Starts the workers. `folder` contains the servers' directories.
    pub(crate) fn start(client: &Client, folder: &Path, prefix: &str, seed: u64) -> Self {
        let (key, mut sessions) = (format!("{prefix}redis"), Sessions::new(folder, seed));
        let mut workers = JoinSet::new();
        for _ in 0..WORKERS {
            let (key, session) = (key.clone(), sessions.open());
            workers.spawn_blocking(move || count(session, &key));
        }
        Self { client: client.clone(), key, sessions, workers }
    }

    /// Returns the number of increments if none is missing.
    pub(crate) async fn finish(self) -> Result<u64, Failure> {
        drop(self.sessions);
        let results: Result<Vec<_>, _> = self.workers.join_all().await.into_iter().collect();
        let final_value = read_final_value(&self.client, &self.key).await?;
        results.and_then(|results| check(&results, final_value)).map_err(Failure::Redis)
    }
}

fn count(mut session: Session, key: &str) -> Result<Results, String> {
    let mut results = Results::default();
    while session.goes_on() {
        let method = session.rng.u8(..3);
        let call = session.call(|redis| add_one(redis, key, method))?;
        results.numbers.extend(call.done().copied().flatten());
        results.unknown += u64::from(call.is_unknown());
    }
    Ok(results)
}

/// Increments the counter, and returns the new value. Returns `None` if another worker changed the counter at the same
/// time.
fn add_one(redis: &mut Connection, key: &str, method: u8) -> Result<Option<u64>, RedisError> {
    match method {
        0 => redis::cmd("INCR").arg(key).query(redis).map(Some),
        1 => redis::cmd("EVAL").arg(SCRIPT).arg(1).arg(key).query(redis).map(Some),
        _ => {
            redis::cmd("WATCH").arg(key).exec(redis)?;
            let next = redis::cmd("GET").arg(key).query::<Option<u64>>(redis)?.unwrap_or(0) + 1;
            let set: Option<(String,)> = transaction(redis, redis::pipe().cmd("SET").arg(key).arg(next))?;
            Ok(set.map(|_| next))
        }
    }
}

/// Checks that each value was returned once, and that the last value is the number of increments.
fn check(results: &[Results], final_value: u64) -> Result<u64, String> {
    let (mut known, mut numbers) = (0, BTreeSet::new());
    for number in results.iter().flat_map(|results| &results.numbers) {
        known += 1;
        if !numbers.insert(*number) {
            return Err(format!("two clients received the number {number}"));
        }
    }
    let possible = known + results.iter().map(|results| results.unknown).sum::<u64>();
    if !(known..=possible).contains(&final_value) {
        return Err(format!("{known} to {possible} were counted, but the count is {final_value}"));
    }
    Ok(known)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn results(numbers: &[u64], unknown: u64) -> Results {
        Results { numbers: numbers.to_vec(), unknown }
    }

    #[test]
    fn a_count_is_accepted_if_each_number_was_returned_once() {
        assert_eq!(check(&[results(&[1, 3], 0), results(&[2, 4], 0)], 4), Ok(4));
        let check_with = |final_value| check(&[results(&[1, 3], 1)], final_value);
        assert_eq!((check_with(2), check_with(3)), (Ok(2), Ok(2)));
    }

    #[test]
    fn lost_and_repeated_increments_are_detected() {
        let lost = check(&[results(&[1, 2], 0), results(&[3], 0)], 2);
        assert_eq!(lost, Err("3 to 3 were counted, but the count is 2".to_owned()));
        let duplicate = check(&[results(&[1, 2], 0), results(&[2], 0)], 3);
        assert_eq!(duplicate, Err("two clients received the number 2".to_owned()));
    }
}
