//! Redis clients that increment a counter with `INCR`, a Lua script, or `WATCH` and `MULTI`. They never retry, so each
//! response must be correct.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::sleep;
use std::time::Duration;

use fastrand::Rng;
use raftmap_client::Client;
use redis::{Connection, RedisError, RedisResult};
use tokio::task::JoinSet;

use crate::counters::read_final_value;
use crate::error::Failure;

/// The additional arguments of the servers.
pub(crate) const SERVE_ARGUMENTS: [&str; 2] = ["--redis-listen", "127.0.0.1:0"];

const WORKERS: u64 = 4;
/// The timeout of a command, which is longer than the faults of a round.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(10);
/// The delay before another connection, and after a rejected command.
const RETRY_DELAY: Duration = Duration::from_millis(20);
/// The number of commands on one connection.
const COMMANDS_PER_CONNECTION: u32 = 50;

const SCRIPT: &str =
    "local next = (redis.call('GET', KEYS[1]) or 0) + 1 redis.call('SET', KEYS[1], next) return next";

/// Error codes of commands that were not applied, since there is no leader or no free space.
const NOT_APPLIED: [&str; 2] = ["LOADING", "OOM"];

/// The results of one worker.
#[derive(Debug, Default)]
struct Results {
    /// The counter value that each successful increment returned.
    numbers: Vec<u64>,
    /// The number of commands without a response.
    unknown: u64,
    /// Responses that no server should send.
    unexpected: Vec<String>,
}

pub(crate) struct RedisCounters {
    client: Client,
    key: String,
    stop: Stop,
    workers: JoinSet<Results>,
}

/// Stops the workers on drop. Otherwise a run that ends early would wait for their threads forever.
struct Stop(Arc<AtomicBool>);

impl Drop for Stop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl RedisCounters {
    /// Starts the workers. `folder` contains the servers' directories.
    pub(crate) fn start(client: &Client, folder: &Path, prefix: &str, seed: u64) -> Self {
        let (key, stop) = (format!("{prefix}redis"), Arc::new(AtomicBool::new(false)));
        let mut workers = JoinSet::new();
        for number in 0..WORKERS {
            let (key, stop, folder) = (key.clone(), Arc::clone(&stop), folder.to_owned());
            let rng = Rng::with_seed(seed.wrapping_add(number));
            workers.spawn_blocking(move || count(&folder, &key, &stop, rng));
        }
        Self { client: client.clone(), key, stop: Stop(stop), workers }
    }

    /// Returns the number of increments if none is missing.
    pub(crate) async fn finish(self) -> Result<u64, Failure> {
        drop(self.stop);
        let results = self.workers.join_all().await;
        check(&results, read_final_value(&self.client, &self.key).await?).map_err(Failure::Redis)
    }
}

fn count(folder: &Path, key: &str, stop: &AtomicBool, mut rng: Rng) -> Results {
    let mut results = Results::default();
    while !stop.load(Ordering::Relaxed) {
        // A server that is down does not accept the connection, or resets it.
        if let Ok(mut redis) = connect(folder, &mut rng) {
            count_at(&mut redis, key, stop, &mut rng, &mut results);
        }
        sleep(RETRY_DELAY);
    }
    results
}

/// Increments the counter at one server until the connection is lost.
fn count_at(redis: &mut Connection, key: &str, stop: &AtomicBool, rng: &mut Rng, results: &mut Results) {
    for _ in 0..COMMANDS_PER_CONNECTION {
        if stop.load(Ordering::Relaxed) {
            return;
        }
        match add_one(redis, key, rng.u8(..3)) {
            Ok(number) => results.numbers.extend(number),
            Err(error) if error.code().is_some_and(|code| NOT_APPLIED.contains(&code)) => sleep(RETRY_DELAY),
            Err(error) if error.code().is_some() => results.unexpected.push(error.to_string()),
            Err(_) => {
                results.unknown += 1;
                return;
            }
        }
    }
}

/// Connects to a random server at the address in its `ready` file.
fn connect(folder: &Path, rng: &mut Rng) -> RedisResult<Connection> {
    let is_ready = |path: &PathBuf| path.is_file();
    let servers =
        fs::read_dir(folder)?.filter_map(|entry| Some(entry.ok()?.path().join("ready"))).filter(is_ready);
    let servers: Vec<PathBuf> = servers.collect();
    let server = rng.choice(&servers).ok_or(io::Error::from(io::ErrorKind::NotFound))?;
    let ready: serde_json::Value = serde_json::from_slice(&fs::read(server)?).map_err(io::Error::other)?;
    let address = ready["redis"].as_str().unwrap_or_default();
    let redis =
        redis::Client::open(format!("redis://{address}"))?.get_connection_with_timeout(COMMAND_TIMEOUT)?;
    redis.set_read_timeout(Some(COMMAND_TIMEOUT))?;
    redis.set_write_timeout(Some(COMMAND_TIMEOUT))?;
    Ok(redis)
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
            let set: Option<(String,)> = redis::pipe().atomic().cmd("SET").arg(key).arg(next).query(redis)?;
            Ok(set.map(|_| next))
        }
    }
}

/// Checks that each value was returned once, and that the last value is the number of increments.
fn check(results: &[Results], final_value: u64) -> Result<u64, String> {
    if let Some(response) = results.iter().flat_map(|results| &results.unexpected).next() {
        return Err(format!("an unexpected response: {response}"));
    }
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
        Results { numbers: numbers.to_vec(), unknown, unexpected: Vec::new() }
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
        let mut with_error = results(&[1], 0);
        with_error.unexpected.push("ERR".to_owned());
        assert_eq!(check(&[with_error], 1), Err("an unexpected response: ERR".to_owned()));
    }
}
