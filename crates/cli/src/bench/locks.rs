//! Measures how often a lock changes hands when many clients want it.

use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tokio::task::JoinSet;

use super::super::exit::Failure;
use super::coordination::Coordinator;
use super::keys::PREFIX;
use super::latencies::{Calls, ms};
use super::load::Load;
use super::target::Targets;

/// How many puts and uncontended acquisitions are measured for comparison.
const BASELINE_REPETITIONS: u32 = 500;

pub(super) struct LockReport {
    clients: u16,
    /// Puts of a single client.
    puts: Calls,
    /// Acquisitions of a lock that no other client wants.
    free: Calls,
    /// Acquisitions of the lock that all clients want, including the wait.
    contended: Calls,
    measured: Duration,
}

/// All clients of `load` repeatedly take the same lock, and release it at once.
pub(super) async fn measure(targets: &Targets, load: Load) -> Result<LockReport, Failure> {
    let (mut puts, mut free) = (Calls::new(), Calls::new());
    let client = Coordinator::of_client(targets, 0).await?;
    let alone = client.owner().await?;
    for _ in 0..BASELINE_REPETITIONS {
        let sent = Instant::now();
        client.put(format!("{PREFIX}put").into(), Vec::new()).await?;
        puts.record(sent.elapsed());
        let sent = Instant::now();
        let lock = alone.acquire(format!("{PREFIX}free")).await?;
        free.record(sent.elapsed());
        lock.release().await?;
    }
    let mut all = Vec::new();
    for n in 0..load.clients {
        all.push(Coordinator::of_client(targets, n.into()).await?.owner().await?);
    }
    let began = Instant::now();
    let until = began + load.measured;
    let mut owners = JoinSet::new();
    for owner in all {
        owners.spawn(async move {
            let mut taken = Calls::new();
            while Instant::now() < until {
                let sent = Instant::now();
                let lock = owner.acquire(format!("{PREFIX}wanted")).await?;
                taken.record(sent.elapsed());
                lock.release().await?;
            }
            Ok::<_, Failure>(taken)
        });
    }
    let mut contended = Calls::new();
    for taken in owners.join_all().await {
        contended.add(&taken?);
    }
    Ok(LockReport { clients: load.clients, puts, free, contended, measured: began.elapsed() })
}

impl LockReport {
    #[expect(clippy::cast_precision_loss, reason = "a count of acquisitions")]
    fn per_second(&self) -> f64 {
        (self.contended.count() as f64 / self.measured.as_secs_f64() * 10.0).round() / 10.0
    }

    /// The rate relative to the theoretical maximum. Releasing and taking a lock are two consecutive writes, so no lock
    /// can be faster than two puts of one client.
    #[expect(clippy::cast_precision_loss, reason = "a latency")]
    fn relative_to_maximum(&self) -> f64 {
        let two_puts = 2.0 * self.puts.latency_us(50.0) as f64 / 1e6;
        (self.per_second() * two_puts * 100.0).round() / 100.0
    }

    pub(super) fn json(&self) -> Value {
        json!({
            "clients": self.clients,
            "per_second": self.per_second(),
            "of_the_possible": self.relative_to_maximum(),
            "put_p50_us": self.puts.latency_us(50.0),
            "free_p50_us": self.free.latency_us(50.0),
            "wait_p50_us": self.contended.latency_us(50.0),
            "wait_max_us": self.contended.latency_us(100.0),
        })
    }

    pub(super) fn text(&self) -> String {
        format!(
            "{} clients want one lock: it changes hands {} times per second, {:.0} % of what two puts in turn would allow\n\
             waiting for it: p50 {} ms, longest {} ms\n\
             one client alone: a put takes {} ms, a free lock {} ms",
            self.clients,
            self.per_second(),
            100.0 * self.relative_to_maximum(),
            ms(self.contended.latency_us(50.0)),
            ms(self.contended.latency_us(100.0)),
            ms(self.puts.latency_us(50.0)),
            ms(self.free.latency_us(50.0)),
        )
    }
}
