//! The workers that use the Rust client.

use std::sync::Arc;
use std::time::{Duration, Instant};

use fastrand::Rng;
use raftmap_client::Client;
use tokio::time::sleep;

use super::plan::Via;
use super::recorder::Recorder;
use super::via_ranges;
use super::via_typed_maps::run_and_record;
use crate::error::Failure;
use crate::redis_session::RETRY_DELAY;

pub(super) async fn work(
    number: u64,
    client: Client,
    mut rng: Rng,
    recorder: Arc<Recorder>,
) -> Result<(), Failure> {
    while !recorder.is_stopped() {
        let error = match [Via::OneMap, Via::TwoMaps, Via::Ranges, Via::Ranges][rng.usize(..4)] {
            Via::Ranges => {
                via_ranges::run_and_record(number, &client, &recorder.draw_with_ranges(&mut rng), &recorder)
                    .await?
            }
            via => run_and_record(number, &client, via, &recorder.draw(via, &mut rng), &recorder).await?,
        };
        sleep(if error.is_some() { RETRY_DELAY } else { recorder.pause(&mut rng) }).await;
    }
    Ok(())
}

/// Reads all keys, which the checkers need. The workers must have stopped.
pub(super) async fn read_all(client: &Client, recorder: &Recorder, timeout: Duration) -> Result<(), Failure> {
    for actions in recorder.all_reads() {
        let deadline = Instant::now() + timeout;
        while let Some(error) = via_ranges::run_and_record(0, client, &actions, recorder).await? {
            if Instant::now() >= deadline {
                return Err(Failure::Transactions(format!(
                    "cannot be checked, since the last reads fail: {error}"
                )));
            }
            sleep(RETRY_DELAY).await;
        }
    }
    Ok(())
}
