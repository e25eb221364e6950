//! Puts through raftmap's own API.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use raftmap_client::{Client, Entry};
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep};

use super::meter::Meter;
use crate::error::Failure;

/// The number of concurrent writers. Each repeatedly writes its own keys, in order.
const WRITERS: u32 = 256;
const KEYS_PER_WRITER: u32 = 250;
const VALUE_BYTES: usize = 128;
/// How long the maximum load is measured.
const PEAK_TIME: Duration = Duration::from_secs(10);
/// The delay after a failed write, so that servers that are down do not cause a busy loop.
const FAILURE_DELAY: Duration = Duration::from_millis(10);
/// The timeout for reading a value at the end.
const READ_TIMEOUT: Duration = Duration::from_secs(60);

/// Counters that all writers share.
#[derive(Default)]
struct Shared {
    stop: AtomicBool,
    acknowledged: AtomicU64,
    failed: AtomicU64,
}

pub(super) struct Puts {
    idle: Vec<Writer>,
    running: JoinSet<Result<Writer, Failure>>,
    shared: Arc<Shared>,
}

impl Puts {
    pub(super) fn new(client: &Client) -> Self {
        let idle = (0..WRITERS).map(|number| Writer::new(number, client.clone())).collect();
        Self { idle, running: JoinSet::new(), shared: Arc::default() }
    }

    /// Measures the maximum number of puts per second.
    pub(super) async fn peak(&mut self) -> Result<u64, Failure> {
        self.start(None, &Meter::new("peak"));
        sleep(PEAK_TIME).await;
        Ok(self.stop().await?.0 / PEAK_TIME.as_secs())
    }

    /// Writes at full speed, or `rate` times per second in total.
    pub(super) fn start(&mut self, rate: Option<u64>, meter: &Meter) {
        self.shared = Arc::default();
        for writer in self.idle.drain(..) {
            self.running.spawn(writer.run(rate, Arc::clone(&self.shared), meter.clone()));
        }
    }

    /// Whether a writer has found a fault.
    pub(super) fn has_failed(&self) -> bool {
        // Each writer that still runs has a reference.
        Arc::strong_count(&self.shared) <= WRITERS as usize
    }

    /// Returns the numbers of acknowledged and of failed puts.
    pub(super) async fn stop(&mut self) -> Result<(u64, u64), Failure> {
        self.shared.stop.store(true, Ordering::Relaxed);
        self.idle =
            std::mem::take(&mut self.running).join_all().await.into_iter().collect::<Result<_, _>>()?;
        Ok((self.shared.acknowledged.load(Ordering::Relaxed), self.shared.failed.load(Ordering::Relaxed)))
    }

    /// Checks all keys, and returns their number.
    pub(super) async fn verify(&self, client: &Client) -> Result<u64, Failure> {
        let mut keys = 0;
        for writer in &self.idle {
            keys += writer.verify(client).await?;
        }
        Ok(keys)
    }
}

/// Writes its own keys, and remembers the expected values.
struct Writer {
    number: u32,
    client: Client,
    next: u64,
    /// For each key: the last acknowledged write, and the last attempted one.
    keys: Vec<(u64, u64)>,
}

impl Writer {
    fn new(number: u32, client: Client) -> Self {
        Self { number, client, next: 1, keys: vec![(0, 0); KEYS_PER_WRITER as usize] }
    }

    fn key(&self, index: usize) -> String {
        format!("soak/{:03}/{index:05}", self.number)
    }

    async fn run(mut self, rate: Option<u64>, shared: Arc<Shared>, meter: Meter) -> Result<Self, Failure> {
        let period =
            rate.map(|rate| Duration::from_secs(WRITERS.into()) / u32::try_from(rate).unwrap_or(u32::MAX));
        // The writers take turns, as independent clients would.
        let offset = |period: Duration| Instant::now() + period * self.number / WRITERS;
        let mut pace = period.map(|period| interval_at(offset(period), period));
        if let Some(pace) = &mut pace {
            // Missed writes are skipped, so that they do not accumulate during a fault.
            pace.set_missed_tick_behavior(MissedTickBehavior::Skip);
        }
        while !shared.stop.load(Ordering::Relaxed) {
            if let Some(pace) = &mut pace {
                pace.tick().await;
            }
            let began = Instant::now();
            if self.write().await? {
                meter.record(began.elapsed());
                shared.acknowledged.fetch_add(1, Ordering::Relaxed);
            } else {
                sleep(FAILURE_DELAY).await;
                shared.failed.fetch_add(1, Ordering::Relaxed);
            }
        }
        Ok(self)
    }

    /// Returns whether the put was acknowledged. It checks the value that it replaces, since nothing else could later.
    async fn write(&mut self) -> Result<bool, Failure> {
        let (write, index) = (self.next, usize::try_from(self.next).unwrap_or(0) % self.keys.len());
        self.next += 1;
        self.keys[index].1 = write;
        let put = self.client.put(self.key(index), format!("{write:0VALUE_BYTES$}")).return_previous();
        let Ok(written) = put.await else { return Ok(false) };
        self.check(index, written.previous)?;
        self.keys[index].0 = write;
        Ok(true)
    }

    /// A key must have the last acknowledged value, or one that was attempted later.
    fn check(&self, index: usize, found: Option<Entry>) -> Result<(), Failure> {
        let (acknowledged, attempted) = self.keys[index];
        let text = found.map(|entry| String::from_utf8_lossy(&entry.value).into_owned());
        match text.as_ref().map_or(Some(0), |text| text.parse().ok()) {
            Some(write) if (acknowledged..=attempted).contains(&write) => Ok(()),
            _ => Err(Failure::Lost {
                key: self.key(index),
                was: format!("write {acknowledged} or one up to {attempted}"),
                is: text.unwrap_or_else(|| "nothing".to_owned()),
            }),
        }
    }

    /// Checks each key, and returns their number.
    async fn verify(&self, client: &Client) -> Result<u64, Failure> {
        let deadline = Instant::now() + READ_TIMEOUT;
        for index in 0..self.keys.len() {
            loop {
                match client.get(self.key(index)).await {
                    Ok(found) => break self.check(index, found)?,
                    Err(error) if Instant::now() > deadline => {
                        return Err(Failure::Client(error.to_string()));
                    }
                    Err(_) => {}
                }
            }
        }
        Ok(self.keys.len() as u64)
    }
}
