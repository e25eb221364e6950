//! Measures the longest pause between acknowledged writes, while another program kills a server.

use std::cell::Cell;
use std::rc::Rc;
use std::time::{Duration, Instant};

use serde_json::json;
use tokio::task::spawn_local;

use super::grpc::Servers;
use super::objects::{half_random, write};
use super::report::Report;
use super::setup::{STALL_TIMEOUT, Setup};
use crate::bench::latencies::ms;
use crate::exit::Failure;

/// Writes do not wait for each other: a call that was lost with the leader may take seconds to fail, long after new ones succeed.
const INTERVAL: Duration = Duration::from_millis(2);
const EVENT_BYTES: usize = 400;

struct Writes {
    last: Cell<Instant>,
    longest_pause: Cell<Duration>,
    failed: Cell<u64>,
}

/// Writes for the duration, and then until a write succeeds.
pub(super) async fn measure(setup: &Setup) -> Result<Report, Failure> {
    let servers = Rc::new(Servers::connect(&setup.endpoints).await?);
    let began = Instant::now();
    let writes =
        Rc::new(Writes { last: began.into(), longest_pause: Cell::default(), failed: Cell::default() });
    let mut ticks = tokio::time::interval(INTERVAL);
    while writes.last.get() <= began + setup.duration {
        if writes.last.get().elapsed() > STALL_TIMEOUT {
            return Err(Failure::Failed(format!("no write succeeded for {STALL_TIMEOUT:?}")));
        }
        ticks.tick().await;
        spawn_local(create_event(Rc::clone(&servers), Rc::clone(&writes)));
    }
    let pause_us = u64::try_from(writes.longest_pause.get().as_micros()).unwrap_or(u64::MAX);
    let failed = writes.failed.get();
    let mut report = Report::default();
    report.add(
        format!("longest pause of writes: {} ms; failed writes: {failed}", ms(pause_us)),
        json!({ "pause_us": pause_us, "failed": failed }),
    );
    Ok(report)
}

async fn create_event(servers: Rc<Servers>, writes: Rc<Writes>) {
    let key = format!("/registry/events/default/event-{:032x}", fastrand::u128(..));
    if let Ok(Some(_)) = write(&servers, key.into(), half_random(EVENT_BYTES), 0).await {
        let pause = writes.last.replace(Instant::now()).elapsed();
        writes.longest_pause.set(writes.longest_pause.get().max(pause));
    } else {
        writes.failed.set(writes.failed.get() + 1);
    }
}
