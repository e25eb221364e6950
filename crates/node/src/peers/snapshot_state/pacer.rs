//! Limits the rate at which snapshots are sent.

use std::sync::Mutex;
use std::time::Duration;

use raftmap_state::locked;
use tokio::time::{Instant, sleep_until};

/// The rate while clients write constantly, and at the start. A network with 1 Gbit/s can carry three times as much.
const BUSY_RATE: u64 = 32 << 20;
/// The rate while clients hardly write.
const IDLE_RATE: u64 = 256 << 20;
/// Fractions of time for which the log is being written, in thousandths. Below the first, clients hardly write; above
/// the second, they write constantly.
const IDLE_SHARE: u64 = 50;
const BUSY_SHARE: u64 = 300;
/// Interval at which the rate is adjusted.
const ADJUST_INTERVAL: Duration = Duration::from_millis(250);

/// Limits the total rate of all snapshots. Unused capacity is not saved up, so that no burst after a pause interferes
/// with other work of disk and network.
#[derive(Debug)]
pub(in crate::peers) struct Pacer {
    /// `None`: the rate depends on the load.
    limit: Option<u64>,
    pace: Mutex<Pace>,
}

#[derive(Debug)]
struct Pace {
    bytes_per_second: u64,
    /// When the bytes reserved so far will have been sent.
    free_at: Instant,
    /// When the load was last measured, and the total duration of log writes at that time.
    measured: (Instant, Duration),
}

impl Pacer {
    pub(in crate::peers) fn new(limit: Option<u64>) -> Self {
        let now = Instant::now();
        let bytes_per_second = limit.unwrap_or(BUSY_RATE).max(1);
        Self {
            limit,
            pace: Mutex::new(Pace { bytes_per_second, free_at: now, measured: (now, Duration::ZERO) }),
        }
    }

    /// Waits until this many bytes may be sent. `log_written_for` is the total duration of log writes.
    pub(crate) async fn pass(&self, bytes: usize, log_written_for: Duration) {
        let begin = self.reserve(Instant::now(), bytes, log_written_for);
        sleep_until(begin).await;
    }

    /// Returns when this many bytes may be sent.
    fn reserve(&self, now: Instant, bytes: usize, log_written_for: Duration) -> Instant {
        let mut pace = locked(&self.pace);
        if self.limit.is_none() {
            pace.adjust(now, log_written_for);
        }
        let begin = now.max(pace.free_at);
        let nanos = u128::from(bytes as u64) * 1_000_000_000 / u128::from(pace.bytes_per_second);
        pace.free_at = begin + Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX >> 8));
        begin
    }
}

impl Pace {
    /// Adjusts the rate: reduces it immediately when clients write, and raises it gradually. After a pause, it starts
    /// slowly because the load is unknown.
    fn adjust(&mut self, now: Instant, log_written_for: Duration) {
        let (at, before) = self.measured;
        let elapsed = now.saturating_duration_since(at);
        if elapsed < ADJUST_INTERVAL {
            return;
        }
        self.measured = (now, log_written_for);
        if elapsed >= 8 * ADJUST_INTERVAL {
            self.bytes_per_second = BUSY_RATE;
            return;
        }
        let written_ms = log_written_for.saturating_sub(before).as_millis();
        let share = u64::try_from(written_ms * 1000 / elapsed.as_millis().max(1)).unwrap_or(u64::MAX);
        let idle = BUSY_SHARE - share.clamp(IDLE_SHARE, BUSY_SHARE);
        let rate = BUSY_RATE + (IDLE_RATE - BUSY_RATE) * idle / (BUSY_SHARE - IDLE_SHARE);
        self.bytes_per_second = rate.min(self.bytes_per_second * 2);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[tokio::test]
    async fn bytes_are_sent_at_the_rate_without_bursts_after_a_pause() {
        let (pacer, start) = (Pacer::new(Some(1000)), Instant::now());
        let reserve = |now, bytes| pacer.reserve(now, bytes, Duration::ZERO);
        assert_eq!(reserve(start, 500), start.max(reserve(start, 0) - 500 * MS));
        assert_eq!(reserve(start, 1000), start + 500 * MS);
        assert_eq!(reserve(start + 1400 * MS, 100), start + 1500 * MS);
        // One minute passes.
        let later = start + 61_600 * MS;
        assert_eq!(reserve(later, 1000), later);
        assert_eq!(reserve(later, 1000), later + 1000 * MS);
    }

    #[tokio::test]
    async fn a_rate_of_zero_is_slow_and_does_not_fail() {
        let (pacer, start) = (Pacer::new(Some(0)), Instant::now());
        pacer.reserve(start, 10, Duration::ZERO);
        assert_eq!(
            pacer.reserve(start, 0, Duration::ZERO),
            start.max(pacer.reserve(start, 0, Duration::ZERO))
        );
        assert!(pacer.reserve(start, usize::MAX, Duration::ZERO) >= start + Duration::from_secs(9));
    }

    #[tokio::test]
    async fn the_rate_rises_while_clients_do_not_write_and_drops_at_once() {
        let (pacer, start) = (Pacer::new(None), Instant::now());
        let (mut now, mut written) = (start + MS, Duration::ZERO);
        let mut rates = |ms_written: u32, times| {
            let rate = |_| {
                (now, written) = (now + 250 * MS, written + ms_written * MS);
                pacer.reserve(now, 0, written);
                pacer.pace.lock().unwrap().bytes_per_second >> 20
            };
            (0..times).map(rate).collect::<Vec<_>>()
        };
        assert_eq!(rates(250, 2), [32, 32], "the log is written all the time");
        assert_eq!(rates(2, 4), [64, 128, 256, 256]);
        assert_eq!(rates(75, 1), [32]);
        assert_eq!(rates(0, 1), [64]);
        // A quarter of the way from idle to busy.
        assert_eq!(rates(28, 3), [128, 200, 200]);
        now += Duration::from_secs(60);
        pacer.reserve(now, 0, written);
        assert_eq!(pacer.pace.lock().unwrap().bytes_per_second, BUSY_RATE, "the rate is reset after a pause");
    }
}
