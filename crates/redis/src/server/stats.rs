//! Counts commands, their errors, keys and bytes, for `INFO`.

use std::collections::{BTreeMap, HashMap};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use foldhash::fast::RandomState;
use raftmap_node::api::Code;
use raftmap_redis_data::command::{COMMANDS, WRONG_NUMBER};
use raftmap_redis_data::draft::Lookups;
use raftmap_state::locked;

/// Scripts can make up any code. Beyond so many, and beyond this length, theirs count as `ERR`.
const ERROR_CODES_MAX: usize = 128;
const CODE_BYTES_MAX: usize = 32;

#[derive(Debug, Default)]
struct CommandStats {
    calls: AtomicU64,
    /// Requests that did not run. They are no calls.
    rejected: AtomicU64,
    failed: AtomicU64,
    time_us: AtomicU64,
}

pub(crate) struct Stats {
    commands: HashMap<&'static str, CommandStats, RandomState>,
    errors: Mutex<BTreeMap<String, u64>>,
    rate: Mutex<Rate>,
    /// The pops that were undone, because their items did not reach a client.
    put_back: AtomicU64,
    hits: AtomicU64,
    misses: AtomicU64,
    input_bytes: AtomicU64,
    output_bytes: AtomicU64,
}

/// The commands, the bytes received and the bytes sent per second, over the last interval.
struct Rate {
    since: Instant,
    totals: [u64; 3],
    per_second: [u64; 3],
}

/// Most requests leave a counter as it is, and then need not take its cache line from another core.
fn add(counter: &AtomicU64, amount: u64) {
    if amount > 0 {
        counter.fetch_add(amount, Ordering::Relaxed);
    }
}

/// The code of an error: its first word, if that looks like one. All clients see it, and it may be a user's text.
pub(crate) fn code_of(error: &str) -> &str {
    let is_letter = |byte: u8| byte.is_ascii_uppercase() || byte.is_ascii_digit() || byte == b'_';
    let is_code = |word: &&str| (1..=CODE_BYTES_MAX).contains(&word.len()) && word.bytes().all(is_letter);
    error.split(' ').next().filter(is_code).unwrap_or("ERR")
}

/// Converts a Redis error to the [`Code`] under which the server's metrics count it.
pub(crate) fn metric_of(error: &str) -> Code {
    match code_of(error) {
        "NOAUTH" | "WRONGPASS" => Code::Unauthenticated,
        "NOPERM" => Code::Denied,
        "LOADING" | "CLUSTERDOWN" => Code::NoLeader,
        "OOM" => Code::Overloaded,
        _ => Code::Invalid,
    }
}

/// Whether a command with this error has not begun to run.
fn is_rejection(error: &str) -> bool {
    matches!(code_of(error), "LOADING" | "NOAUTH" | "NOPERM" | "OOM") || error.starts_with(WRONG_NUMBER)
}

impl Default for Stats {
    fn default() -> Self {
        let commands = COMMANDS.iter().map(|command| (command.name, CommandStats::default())).collect();
        Self {
            commands,
            errors: Mutex::default(),
            rate: Mutex::new(Rate { since: Instant::now(), totals: [0; 3], per_second: [0; 3] }),
            put_back: AtomicU64::new(0),
            hits: AtomicU64::new(0),
            misses: AtomicU64::new(0),
            input_bytes: AtomicU64::new(0),
            output_bytes: AtomicU64::new(0),
        }
    }
}

impl Stats {
    pub(crate) fn count_put_back(&self) {
        self.put_back.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn put_back(&self) -> u64 {
        self.put_back.load(Ordering::Relaxed)
    }

    pub(crate) fn count_lookups(&self, Lookups { hits, misses }: Lookups) {
        add(&self.hits, hits);
        add(&self.misses, misses);
    }

    pub(crate) fn lookups(&self) -> Lookups {
        Lookups { hits: self.hits.load(Ordering::Relaxed), misses: self.misses.load(Ordering::Relaxed) }
    }

    pub(crate) fn count_input(&self, bytes: usize) {
        add(&self.input_bytes, bytes as u64);
    }

    pub(crate) fn count_output(&self, bytes: usize) {
        add(&self.output_bytes, bytes as u64);
    }

    /// The commands, the bytes received and the bytes sent, since the start or the last reset.
    pub(crate) fn totals(&self) -> [u64; 3] {
        [self.total(), self.input_bytes.load(Ordering::Relaxed), self.output_bytes.load(Ordering::Relaxed)]
    }

    /// Counts calls of a command that took this long together.
    pub(crate) fn count(&self, command: &str, calls: usize, took: Duration, errors: &[&str]) {
        if let Some(stats) = self.commands.get(command) {
            let rejected = errors.iter().filter(|error| is_rejection(error)).count();
            add(&stats.calls, (calls - rejected) as u64);
            add(&stats.rejected, rejected as u64);
            add(&stats.failed, (errors.len() - rejected) as u64);
            let took_us = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
            stats.time_us.fetch_add(took_us, Ordering::Relaxed);
        }
        if errors.is_empty() {
            return;
        }
        let mut counts = locked(&self.errors);
        for code in errors.iter().map(|error| code_of(error)) {
            if let Some(count) = counts.get_mut(code) {
                *count += 1;
            } else {
                let has_room = counts.len() < ERROR_CODES_MAX || !command.starts_with("eval");
                *counts.entry(if has_room { code } else { "ERR" }.to_owned()).or_default() += 1;
            }
        }
    }

    /// `CONFIG RESETSTAT`.
    pub(crate) fn reset(&self) {
        let counts = self
            .commands
            .values()
            .flat_map(|stats| [&stats.calls, &stats.rejected, &stats.failed, &stats.time_us]);
        let others = [&self.hits, &self.misses, &self.input_bytes, &self.output_bytes];
        counts.chain(others).for_each(|count| count.store(0, Ordering::Relaxed));
        locked(&self.errors).clear();
    }

    fn total(&self) -> u64 {
        self.commands.values().map(|stats| stats.calls.load(Ordering::Relaxed)).sum()
    }

    pub(crate) fn total_errors(&self) -> u64 {
        locked(&self.errors).values().sum()
    }

    /// Updates the rate. Called about once a second.
    pub(crate) fn sample(&self) {
        let totals = self.totals();
        let mut rate = locked(&self.rate);
        let elapsed_ms = u64::try_from(rate.since.elapsed().as_millis()).unwrap_or(u64::MAX).max(1);
        let per_second = [0, 1, 2]
            .map(|nth| totals[nth].saturating_sub(rate.totals[nth]).saturating_mul(1000) / elapsed_ms);
        *rate = Rate { since: Instant::now(), totals, per_second };
    }

    /// Of the [totals](Self::totals).
    pub(crate) fn per_second(&self) -> [u64; 3] {
        locked(&self.rate).per_second
    }

    /// The lines of the section `Commandstats`.
    pub(crate) fn command_lines(&self) -> Vec<String> {
        let line = |command: &raftmap_redis_data::command::Command| {
            let stats = self.commands.get(command.name)?;
            let load = |count: &AtomicU64| count.load(Ordering::Relaxed);
            let (calls, failed, time_us) = (load(&stats.calls), load(&stats.failed), load(&stats.time_us));
            let rejected = Some(load(&stats.rejected)).filter(|rejected| calls + rejected > 0)?;
            let (name, tenths) = (command.name, (10 * time_us).checked_div(calls).unwrap_or(0));
            Some(format!(
                "cmdstat_{name}:calls={calls},usec={time_us},usec_per_call={}.{}0,rejected_calls={rejected},\
                 failed_calls={failed}",
                tenths / 10,
                tenths % 10
            ))
        };
        COMMANDS.iter().filter_map(line).collect()
    }

    /// The lines of the section `Errorstats`.
    pub(crate) fn error_lines(&self) -> Vec<String> {
        locked(&self.errors).iter().map(|(code, count)| format!("errorstat_{code}:count={count}")).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_and_errors_are_counted() {
        let stats = Stats::default();
        stats.count("get", 3, Duration::from_micros(10), &["WRONGTYPE Operation", "WRONGTYPE again"]);
        stats.count("set", 1, Duration::from_micros(7), &[]);
        assert_eq!((stats.total(), stats.total_errors()), (4, 2));
        let get = "cmdstat_get:calls=3,usec=10,usec_per_call=3.30,rejected_calls=0,failed_calls=2";
        let set = "cmdstat_set:calls=1,usec=7,usec_per_call=7.00,rejected_calls=0,failed_calls=0";
        assert_eq!(stats.command_lines(), [get, set]);
        assert_eq!(stats.error_lines(), ["errorstat_WRONGTYPE:count=2"]);
    }

    #[test]
    fn the_errors_of_scripts_stay_few_and_short_and_crowd_out_no_others() {
        let stats = Stats::default();
        stats.count(
            "eval",
            4,
            Duration::ZERO,
            &["ann\r\nloading:1 is taken", "", &"A".repeat(33), "ann is taken"],
        );
        assert_eq!(stats.error_lines(), ["errorstat_ERR:count=4"]);
        (0..500).for_each(|number| stats.count("evalsha", 1, Duration::ZERO, &[&format!("E{number}")]));
        stats.count("get", 1, Duration::ZERO, &["WRONGTYPE Operation"]);
        assert_eq!((stats.error_lines().len(), stats.total_errors()), (ERROR_CODES_MAX + 1, 505));
    }
}
