//! Measures the typed map beside the untyped client, and many callers on one key beside one caller.
//! The runs alternate, on the cluster that `RAFTMAP_ENDPOINTS` names.
//!
//! ```text
//! cargo run --release --package raftmap-client --example typed_rate
//! ```

use std::error::Error;
use std::time::{Duration, Instant};

use futures::future::try_join_all;
use raftmap_client::{Client, Map, MapError};
use serde::{Deserialize, Serialize};

const CALLERS: usize = 64;
const ROUNDS: usize = 15;
const ROUND: Duration = Duration::from_millis(500);

#[derive(Serialize, Deserialize)]
struct Order {
    item: String,
    count: u32,
}

/// Calls per second, if each caller repeats `call` with a key of its own.
async fn rate<T>(callers: usize, call: impl AsyncFn(&str) -> Result<T, MapError>) -> Result<f64, MapError> {
    let began = Instant::now();
    let caller = async |number| {
        let (key, mut calls) = (format!("order/{number}"), 0_u32);
        while began.elapsed() < ROUND {
            call(&key).await?;
            calls += 1;
        }
        Ok::<_, MapError>(calls)
    };
    let calls: u32 = try_join_all((0..callers).map(caller)).await?.iter().sum();
    Ok(f64::from(calls) / began.elapsed().as_secs_f64())
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let client = Client::from_env().await?.map("typed-rate");
    let orders: Map<String, Order> = client.typed("typed-rate");
    let order = Order { item: "apples".to_owned(), count: 3 };
    let stored = bytes::Bytes::from(serde_json::to_vec(&order)?);
    let counts: Map<String, u64> = client.typed("typed-rate");
    let count = async |_: &str| counts.update("busy", |count| count.unwrap_or(0) + 1).await;
    let (mut puts, mut gets, mut updates) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        let untyped =
            rate(CALLERS, async |key| Ok(client.put(key.to_owned(), stored.clone()).await?)).await?;
        puts.push(rate(CALLERS, async |key| orders.insert(key, &order).await).await? / untyped);
        let untyped = rate(CALLERS, async |key| Ok(client.get(key.to_owned()).await?)).await?;
        gets.push(rate(CALLERS, async |key| orders.get(key).await).await? / untyped);
        updates.push(rate(CALLERS, &count).await? / rate(1, &count).await?);
    }
    orders.clear().await?;
    let untyped = "the untyped rate";
    for (name, base, mut ratios) in [
        ("insert", untyped, puts),
        ("get", untyped, gets),
        ("update of one key", "the rate of one caller", updates),
    ] {
        ratios.sort_by(f64::total_cmp);
        let [least, median, most] = [0, ROUNDS / 2, ROUNDS - 1].map(|place| ratios[place]);
        println!("{name}: {median:.2} times {base} ({least:.2} to {most:.2})");
    }
    Ok(())
}
