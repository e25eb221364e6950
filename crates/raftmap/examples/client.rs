//! Reads and writes the cluster of `docs/quick-start.md`. Run it in the folder that has `certs`:
//!
//! ```text
//! cargo run --example client
//! ```

use std::error::Error;
use std::fs;

use futures::TryStreamExt;
use raftmap_client::{Client, Expected, Operation, Tls};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let tls = Tls::new(fs::read("certs/ca.pem")?, fs::read("certs/app.pem")?, fs::read("certs/app.key")?);
    let endpoints = std::env::var("RAFTMAP_ENDPOINTS")?;
    let client = Client::connect(endpoints.split(','), tls).await?;

    client.put("purse/ann", "50").await?;
    let ann = client.get("purse/ann").await?.ok_or("the key is missing")?;

    // Moves 10 to Bob, unless Ann's purse has changed since it was read, or Bob has one.
    let moved = client
        .txn()
        .when("purse/ann", Expected::Revision(ann.revision))
        .when("purse/bob", Expected::Absent)
        .then(Operation::put("purse/ann", "40"))
        .then(Operation::put("purse/bob", "10"))
        .await?;
    println!("moved: {}", moved.succeeded);

    let mut entries = client.scan().prefix("purse/").await?.entries();
    while let Some(entry) = entries.try_next().await? {
        println!("{:?} = {:?}", entry.key, entry.value);
    }
    Ok(())
}
