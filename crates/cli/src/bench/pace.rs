//! Sends requests at a fixed rate. Each is due at its scheduled time, whether or not earlier ones have completed, and
//! its latency counts from then. So if a store stalls for a second, that affects all requests that were due in that
//! second, not only one.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

/// The minimum time that the pacer sleeps, so that it uses little CPU time. Requests that become due meanwhile keep
/// their exact scheduled time.
const STEP: Duration = Duration::from_micros(200);

/// Notifies `clients` in turn when a request is due, `per_second` times in total per second, until the load ends.
///
/// # Errors
/// If the thread cannot be started.
pub(super) fn start(
    per_second: f64,
    clients: usize,
    over: Arc<AtomicBool>,
) -> std::io::Result<Vec<UnboundedReceiver<Instant>>> {
    let (senders, receivers): (Vec<_>, Vec<_>) = (0..clients).map(|_| unbounded_channel()).unzip();
    std::thread::Builder::new().name("pacer".to_owned()).spawn(move || pace(per_second, &senders, &over))?;
    Ok(receivers)
}

fn pace(per_second: f64, clients: &[UnboundedSender<Instant>], over: &AtomicBool) {
    let began = Instant::now();
    let mut due = (0_u64..).map(|n| began + after(n, per_second)).zip(clients.iter().cycle()).peekable();
    while !over.load(Ordering::Acquire) {
        while let Some((at, client)) = due.next_if(|(at, _)| *at <= Instant::now()) {
            // Sending fails only if the client has stopped. Its failure is reported elsewhere.
            let _closed = client.send(at);
        }
        let next = due.peek().map_or(STEP, |(at, _)| at.saturating_duration_since(Instant::now()));
        std::thread::sleep(next.max(STEP));
    }
}

#[expect(clippy::cast_precision_loss, reason = "a count of requests")]
fn after(requests: u64, per_second: f64) -> Duration {
    Duration::from_secs_f64(requests as f64 / per_second)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn requests_are_spread_evenly_over_time_and_clients() {
        let over = Arc::new(AtomicBool::new(false));
        let mut clients = start(1_000.0, 2, Arc::clone(&over)).unwrap();
        let mut due = Vec::new();
        for n in 0..10 {
            due.push(clients[n % 2].recv().await.unwrap());
        }
        over.store(true, Ordering::Release);
        assert!(due.windows(2).all(|pair| pair[1] - pair[0] == Duration::from_millis(1)), "{due:?}");
    }
}
