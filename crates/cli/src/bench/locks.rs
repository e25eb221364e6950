//! Measures how often a lock changes hands when many clients want it.

use std::time::{Duration, Instant};

use serde_json::json;
use tokio::task::JoinSet;

use super::super::exit::Failure;
use super::coordination::Coordinator;
use super::keys::PREFIX;
use super::latencies::{Calls, ms};
use super::load::Load;
use super::report::Summary;
use super::target::Targets;

/// How many puts and uncontended acquisitions are measured for comparison.
const BASELINE_REPETITIONS: u32 = 500;

/// All clients of `load` repeatedly take the same lock, and release it at once.
pub(super) async fn measure(targets: &Targets, load: Load) -> Result<Summary, Failure> {
    let (mut puts, mut free) = (Calls::default(), Calls::default());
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
            let mut taken = Calls::default();
            while Instant::now() < until {
                let sent = Instant::now();
                let lock = owner.acquire(format!("{PREFIX}wanted")).await?;
                taken.record(sent.elapsed());
                lock.release().await?;
            }
            Ok::<_, Failure>(taken)
        });
    }
    let mut contended = Calls::default();
    for taken in owners.join_all().await {
        contended.add(&taken?);
    }
    Ok(summary(load.clients, &puts, &free, &contended, began.elapsed()))
}

/// `puts` are those of a single client, and `free` its acquisitions of a lock that no other client wants. `contended` are
/// those of the lock that all clients want, including the wait.
#[expect(clippy::cast_precision_loss, reason = "a latency")]
fn summary(clients: u16, puts: &Calls, free: &Calls, contended: &Calls, measured: Duration) -> Summary {
    let per_second = contended.per_second(measured);
    // Releasing and taking a lock are two consecutive writes, so no lock can be faster than two puts of one client.
    let two_puts = 2.0 * puts.latency_us(50.0) as f64 / 1e6;
    let relative_to_maximum = (per_second * two_puts * 100.0).round() / 100.0;
    let json = json!({
        "clients": clients,
        "per_second": per_second,
        "of_the_possible": relative_to_maximum,
        "put_p50_us": puts.latency_us(50.0),
        "free_p50_us": free.latency_us(50.0),
        "wait_p50_us": contended.latency_us(50.0),
        "wait_max_us": contended.latency_us(100.0),
    });
    let text = format!(
        "{clients} clients want one lock: it changes hands {per_second} times per second, {:.0} % of what two puts in turn would allow\n\
         waiting for it: p50 {} ms, longest {} ms\n\
         one client alone: a put takes {} ms, a free lock {} ms",
        100.0 * relative_to_maximum,
        ms(contended.latency_us(50.0)),
        ms(contended.latency_us(100.0)),
        ms(puts.latency_us(50.0)),
        ms(free.latency_us(50.0)),
    );
    Summary { json, text, failure: None }
}
