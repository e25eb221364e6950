//! The typed map, on the cluster that `RAFTMAP_ENDPOINTS` names.
//!
//! ```text
//! cargo run --example stock
//! ```

use std::error::Error;
use std::time::Duration;

use raftmap_client::typed::Event;
use raftmap_client::{Client, Map};
use serde::{Deserialize, Serialize};

#[derive(Debug, Serialize, Deserialize)]
struct Order {
    item: String,
    count: u32,
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let stock: Map<String, u32> = Client::from_env().await?.typed("stock");
    stock.insert("apples", &3).await?;
    stock.update("apples", |count| count.unwrap_or(0) + 1).await?; // atomic, applied once
    assert_eq!(stock.get("apples").await?, Some(4));

    stock
        .transact(["apples", "juice"], |stock| {
            let apples = stock.get_mut("apples").filter(|count| **count >= 3).ok_or("too few apples")?;
            *apples -= 3;
            stock.insert("juice".into(), 1);
            Ok::<_, Box<dyn Error>>(())
        })
        .await?;

    let mut entries = stock.iter();
    while let Some((item, count)) = entries.try_next().await? {
        println!("{count} {item}");
    }

    let orders: Map<u64, Order> = Client::from_env().await?.typed("orders");
    let mut events = orders.watch().await?;
    let order = Order { item: "juice".into(), count: 1 };
    orders.insert_with_ttl(7, &order, Duration::from_secs(60)).await?;
    while let Some(event) = events.try_next().await? {
        if let Event::Inserted(number, order) = event {
            println!("order {number}: {order:?}");
            break;
        }
    }
    Ok(())
}
