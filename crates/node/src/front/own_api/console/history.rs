//! The measurements of this server in the last minutes, one per second.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use raftmap_proto::v1;
use raftmap_state::locked;
use tokio::time::{MissedTickBehavior, interval, timeout};
use tokio_util::sync::CancellationToken;

use crate::api::{Call, ReadAndWrite};

const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// 15 minutes, which take about 100 KiB with three servers.
const SAMPLES_MAX: usize = 900;

/// A read that takes longer counts as failed, so that each second has a sample.
const READ_TIMEOUT: Duration = Duration::from_millis(900);

/// The samples, oldest first.
#[derive(Default)]
pub(in crate::front) struct History(Mutex<VecDeque<(Instant, v1::Sample)>>);

/// Counters of a server since its start.
#[derive(Clone, Copy)]
struct Counters {
    committed: u64,
    writes: u64,
    reads: u64,
}

impl History {
    /// Measures `node` until `stop` is cancelled.
    pub(in crate::front) fn start<N: ReadAndWrite>(node: Arc<N>, stop: CancellationToken) -> Arc<Self> {
        let this = Arc::new(Self::default());
        let history = Arc::clone(&this);
        tokio::spawn(async move { stop.run_until_cancelled(history.measure(&*node)).await });
        this
    }

    async fn measure<N: ReadAndWrite>(&self, node: &N) {
        let mut ticks = interval(SAMPLE_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut before = None;
        loop {
            ticks.tick().await;
            let began = Instant::now();
            let call = Call { request_id: String::new(), deadline: began + READ_TIMEOUT, trace: None };
            let read = timeout(READ_TIMEOUT, node.confirm_read(call.clone())).await;
            let read_us =
                if matches!(read, Ok(Ok(()))) { clamped(began.elapsed().as_micros()).max(1) } else { 0 };
            // The status is missing only if the server has stopped.
            let Ok(status) = node.status(call).await else { return };
            let Some((sample, now)) = sample(&status, read_us, before) else { continue };
            before = Some(now);
            self.push(Instant::now(), sample);
        }
    }

    fn push(&self, at: Instant, sample: v1::Sample) {
        let mut samples = locked(&self.0);
        if samples.len() == SAMPLES_MAX {
            samples.pop_front();
        }
        samples.push_back((at, sample));
    }

    /// The samples of the last `span`.
    pub(super) fn last(&self, span: Duration) -> Vec<v1::Sample> {
        let now = Instant::now();
        let aged = locked(&self.0).iter().map(|(at, sample)| (now - *at, sample.clone())).collect::<Vec<_>>();
        let recent = aged.into_iter().filter(|(age, _)| *age <= span);
        recent.map(|(age, sample)| v1::Sample { age_ms: clamped(age.as_millis()), ..sample }).collect()
    }
}

/// Returns the changes since `before`, and the current counters.
fn sample(
    status: &v1::StatusResponse,
    read_us: u32,
    before: Option<Counters>,
) -> Option<(v1::Sample, Counters)> {
    let own = status.members.iter().find(|member| member.id == status.answered_by)?;
    let now =
        Counters { committed: own.commit_index, writes: own.writes_answered, reads: own.reads_answered };
    let before = before.unwrap_or(now);
    let leads = own.state == v1::member_status::State::LEADER;
    let others = status.members.iter().filter(|member| leads && member.id != own.id);
    let sample = v1::Sample {
        age_ms: 0,
        committed: clamped(now.committed.saturating_sub(before.committed)),
        writes: clamped(now.writes.saturating_sub(before.writes)),
        reads: clamped(now.reads.saturating_sub(before.reads)),
        read_us,
        leads,
        lags: others
            .filter(|member| crate::api::has_responded(member))
            .map(|member| v1::Lag { id: member.id, entries: member.lag })
            .collect(),
    };
    Some((sample, now))
}

fn clamped(number: impl TryInto<u32>) -> u32 {
    number.try_into().unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(commit_index: u64, leads: bool) -> v1::StatusResponse {
        let state = if leads { v1::member_status::State::LEADER } else { v1::member_status::State::FOLLOWER };
        let own = v1::MemberStatus { id: 1, commit_index, state: state.into(), ..Default::default() };
        let other = v1::MemberStatus { id: 2, lag: 5, last_log_index: 95, ..Default::default() };
        v1::StatusResponse { answered_by: 1, members: vec![own, other], ..Default::default() }
    }

    #[test]
    fn a_sample_contains_changes_and_the_lags_that_a_leader_knows() {
        let (first, counters) = sample(&status(100, true), 7, None).unwrap();
        assert_eq!((first.committed, first.read_us, first.leads), (0, 7, true));
        assert_eq!(first.lags, [v1::Lag { id: 2, entries: 5 }]);
        let (second, _) = sample(&status(130, false), 0, Some(counters)).unwrap();
        assert_eq!((second.committed, second.leads, second.lags.len()), (30, false, 0));
    }

    #[test]
    fn a_full_history_drops_its_oldest_samples() {
        let history = History::default();
        let now = Instant::now();
        for number in 0..=SAMPLES_MAX {
            history.push(now, v1::Sample { committed: clamped(number), ..Default::default() });
        }
        let samples = history.last(Duration::from_secs(60));
        assert_eq!((samples.len(), samples[0].committed), (SAMPLES_MAX, 1));
        std::thread::sleep(Duration::from_millis(2));
        assert_eq!(history.last(Duration::from_millis(1)), []);
    }
}
