//! The program of `docs/quick-start.md`. It counts to 100 on the cluster that `RAFTMAP_ENDPOINTS` names, even if the
//! leader is killed meanwhile.
//!
//! ```text
//! cargo run --example count
//! ```

use std::time::Duration;

use raftmap_client::{Client, Map};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let client = Client::from_env().await?;
    let stock: Map<String, u32> = client.typed("stock");

    stock.insert("apples", &0).await?;
    for _ in 0..100 {
        stock.update("apples", |count| count.unwrap_or(0) + 1).await?; // atomic, and applied once
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    println!("{} apples", stock.get("apples").await?.unwrap_or(0));
    Ok(())
}
