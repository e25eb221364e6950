//! The typed map, on the cluster that `RAFTMAP_ENDPOINTS` names.
//!
//! ```text
//! cargo run --example stock
//! ```

use std::error::Error;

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
    let client = Client::from_env().await?;
    let stock: Map<String, u32> = client.typed("stock");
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

    let orders: Map<u64, Order> = client.typed("orders");
    client
        .transaction(async |tx| {
            let count = tx.get(&stock, "juice").await?.unwrap_or(0);
            tx.insert(&stock, "juice", &count.checked_sub(1).ok_or("sold out")?)?;
            tx.insert(&orders, 7, &Order { item: "juice".into(), count: 1 })?;
            Ok::<_, Box<dyn Error>>(())
        })
        .await?;

    let mut entries = stock.iter();
    while let Some((item, count)) = entries.try_next().await? {
        println!("{count} {item}");
    }

    let latest = orders.scan().reverse().limit(1).iter().try_next().await?;
    assert_eq!(latest.map(|(number, _)| number), Some(7));

    let mut events = orders.watch().await?;
    while let Some(event) = events.try_next().await? {
        if let Event::Inserted(number, order) = event {
            println!("order {number}: {order:?}");
            break;
        }
    }
    Ok(())
}
