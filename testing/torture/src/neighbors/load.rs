//! What the clients of one port do. Each neighbor sends the same requests whether it misbehaves or not.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval, timeout};

use super::client::{Client, LARGE_BYTES, Large, flood};
use super::target::{Outcome, Port, Target};

const VALUE_BYTES: usize = 4 << 10;
/// A request of a well-behaved client fails after this time.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a stalled client stays, which is longer than any timeout of a stream.
const STALL_TIME: Duration = Duration::from_secs(40);
/// It divides both kinds of periods, so that they have the same load.
const BURST_INTERVAL_MS: u64 = 15_000;
const FAN_OUT: usize = 1_000;
const FLOOD: u32 = 25_000;
const GREEDY: usize = 50_000;

fn every(ms: u64) -> Interval {
    let mut ticks = interval(Duration::from_millis(ms));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks
}

/// Writes a key, receives its event and reads it, and now and then a large value. Adds the time of each to `latencies`.
/// Its own fan-outs are cancelled if `misbehaves`, which must not harm its other requests.
pub(super) async fn well_behaved(
    target: &Target,
    misbehaves: bool,
    latencies: &mut Vec<Duration>,
) -> Outcome<Infallible> {
    let mut client = Client::connect(target).await?;
    let (key, value) = (format!("well/{}", fastrand::u64(..)), Bytes::from(vec![b'v'; VALUE_BYTES]));
    let (mut events, mut ticks) = (client.watch(&key).await?, every(20));
    for round in 0_u64.. {
        ticks.tick().await;
        let (read, expected_bytes) =
            if round % 25 == 0 { ("large/1", LARGE_BYTES) } else { (&key[..], VALUE_BYTES) };
        timed(latencies, async { client.put(&key, &value).await.and(events.next_of(VALUE_BYTES).await) })
            .await?;
        let bytes = timed(latencies, client.get(read, 1)).await?;
        if bytes < expected_bytes {
            return Err(format!("{read} has only {bytes} bytes"));
        }
        match round % 50 {
            1 if misbehaves => client.cancel_gets("absent", FAN_OUT).await?,
            1 => drop(client.get("absent", FAN_OUT).await?),
            _ => {}
        }
    }
    unreachable!("the rounds do not end")
}

async fn timed<T>(latencies: &mut Vec<Duration>, request: impl Future<Output = Outcome<T>>) -> Outcome<T> {
    let began = Instant::now();
    let result = timeout(REQUEST_TIMEOUT, request)
        .await
        .map_err(|_| format!("no response within {REQUEST_TIMEOUT:?}"))?;
    latencies.push(began.elapsed());
    result
}

/// Asks for large responses of all kinds, and reads them or stalls.
pub(super) async fn stalling(target: &Target, misbehaves: bool) -> Outcome<Infallible> {
    let kinds: &[Large] = match target.port {
        Port::Redis => &[Large::Get, Large::Pipeline],
        _ => &[
            Large::List,
            Large::Pipeline,
            Large::Watch,
            Large::Watch,
            Large::Watch,
            Large::Watch,
            Large::Get,
            Large::Get,
            Large::Get,
            Large::Get,
        ],
    };
    let (mut stalled, mut ticks) = (VecDeque::new(), every(500));
    loop {
        ticks.tick().await;
        let client = Client::connect(target).await?;
        for kind in kinds {
            // The server may refuse or disconnect such a client.
            let Ok(mut unread) = client.start_large(*kind).await else { continue };
            if misbehaves {
                stalled.push_back((Instant::now(), unread));
            } else {
                unread.next_of(LARGE_BYTES).await?;
            }
        }
        while stalled.pop_front_if(|(since, _)| since.elapsed() > STALL_TIME).is_some() {}
    }
}

/// Floods the port, or sends as many reads.
pub(super) async fn flooding(target: &Target, misbehaves: bool) -> Outcome<Infallible> {
    let (mut client, mut ticks) = (Client::connect(target).await?, every(BURST_INTERVAL_MS));
    loop {
        ticks.tick().await;
        if !misbehaves {
            for _ in 0..FLOOD as usize / FAN_OUT {
                client.get("absent", FAN_OUT).await?;
            }
        } else if !flood(target, FLOOD).await? && target.port != Port::Redis {
            return Err("a flood of resets does not end its connection".to_owned());
        }
    }
}

/// Sends many requests at once, which is allowed.
pub(super) async fn greedy(target: &Target) -> Outcome<Infallible> {
    let (mut client, mut ticks) = (Client::connect(target).await?, every(BURST_INTERVAL_MS));
    loop {
        ticks.tick().await;
        client.send_many(GREEDY).await?;
    }
}
