//! Tests an application against a cluster of processes, with the `local_cluster` that this release offered.
#![expect(deprecated, reason = "old names go on working")]

use std::time::Duration;

use raftmap::local_cluster::{LocalPlan, Network};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut arguments = std::env::args().skip(1);
    let program = arguments.next().expect("the raftmap program");
    let folder = arguments.next().expect("a folder that does not exist yet");

    let mut plan = LocalPlan::new(program, folder, 3)?;
    let network = Network::between(&mut plan)?;
    let mut cluster = plan.found()?;
    cluster.start_all().await?;
    let client = cluster.client().await?;

    // One server after the other is away, the leader too, and the application notices nothing.
    let mut orders = 0..100;
    for id in cluster.ids() {
        network.cut(id);
        for order in orders.by_ref().take(25) {
            client.put(format!("order/{order}"), "paid").await?;
        }
        network.heal();
    }
    let leader = cluster.leader().await?;
    cluster.kill(leader)?;
    for order in orders {
        client.put(format!("order/{order}"), "paid").await?;
    }
    let mut pages = client.scan().prefix("order/").await?;
    let mut found = 0;
    while let Some(page) = pages.next_page().await? {
        found += page.entries.len();
    }
    assert_eq!(found, 100);
    println!("a majority has all 100 orders, without server {leader}");

    cluster.start(leader).await?;
    let agreement = cluster.agree(&cluster.ids()).await?;
    println!("all servers agree on {} entries", agreement.applied);
    tokio::time::timeout(Duration::from_secs(60), cluster.stop_all()).await??;
    Ok(())
}
