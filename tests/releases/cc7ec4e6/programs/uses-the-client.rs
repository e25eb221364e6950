//! Uses what the client gained in this release: maps, renames, locks that are released later, and the cluster's status.

use std::time::Duration;

use raftmap_client::{Client, Expected, Operation, Tls};

const LONG: Duration = Duration::from_secs(60);

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut arguments = std::env::args().skip(1);
    let endpoints = arguments.next().expect("endpoints");
    let certs = arguments.next().expect("folder of certificates");
    let read = |name: &str| std::fs::read(format!("{certs}/{name}"));
    let tls = Tls::new(read("ca.pem")?, read("app.pem")?, read("app.key")?);
    let client = Client::builder(endpoints.split(','), tls).timeout(LONG).connect().await?;

    let drafts = client.map("drafts");
    drafts.put("new", "text").await?;
    assert!(client.get("new").await?.is_none(), "each map has its own keys");
    let rename = drafts.transact().when("new", Expected::Present).then(Operation::rename("new", "final"));
    assert!(rename.await?.succeeded);
    assert_eq!(&drafts.get("final").await?.ok_or("it was renamed")?.value[..], b"text");
    assert!(client.maps().await?.contains(&"drafts".to_owned()));
    assert!(drafts.clear().await?.had_keys);
    assert!(!client.maps().await?.contains(&"drafts".to_owned()));

    client.lock("lock/nightly").acquire().await?.release_after(10 * LONG).await?;
    assert!(client.lock("lock/nightly").try_acquire().await?.is_none(), "it stays taken");

    let members = client.cluster_members().await?.members;
    assert_eq!(members.iter().map(|member| member.id).collect::<Vec<_>>(), [1, 3, 4]);
    let status = client.cluster_status().await?;
    assert!(status.members.iter().any(|member| member.id == status.responded_by && member.reachable));
    println!("maps, renames, later releases and the status work");
    Ok(())
}
