//! Uses what the client offered at this release: scans as streams, watches, mirrors, locks, elections and waiting transactions.

use std::time::Duration;

use futures::{StreamExt, TryStreamExt};
use raftmap_client::{ChangeKind, Client, Expected, Operation, Tls};

const LONG: Duration = Duration::from_secs(60);

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut arguments = std::env::args().skip(1);
    let endpoints = arguments.next().expect("endpoints");
    let certs = arguments.next().expect("folder of certificates");
    let read = |name: &str| std::fs::read(format!("{certs}/{name}"));
    let tls = Tls::new(read("ca.pem")?, read("app.pem")?, read("app.key")?);
    let client = Client::connect(endpoints.split(','), tls).await?;

    tokio::time::timeout(2 * LONG, async {
        scan(&client).await?;
        watch(&client).await?;
        follow(&client).await?;
        lock(&client).await?;
        count(&client).await
    })
    .await??;
    println!("scans, watches, mirrors, locks, elections and numbers work");
    Ok(())
}

type Outcome = Result<(), Box<dyn std::error::Error>>;

async fn scan(client: &Client) -> Outcome {
    client.put_many((0..500).map(|number| (format!("scan/{number:03}"), "value"))).await?;
    let entries: Vec<_> = client.scan().prefix("scan/").await?.entries().try_collect().await?;
    assert_eq!(entries.len(), 500);
    let mut last = client.scan().prefix("scan/").reverse().keys_only().limit(1).await?;
    let page = last.next().await.expect("there is a last key")?;
    assert_eq!(&page.entries[0].key[..], b"scan/499");
    Ok(())
}

async fn watch(client: &Client) -> Outcome {
    client.put("watch/a", "1").await?;
    let mut watching = client.watch().prefix("watch/").await?;
    let all = watching.next_changes().await?.expect("the entries come first");
    assert!(all.reset && all.changes.len() == 1 && all.revision > 0);
    client.put("watch/b", "2").ttl(LONG).await?;
    client.delete("watch/a").await?;
    let mut kinds = Vec::new();
    while kinds.len() < 2 {
        let changes = watching.next_changes().await?.expect("the watch goes on");
        kinds.extend(changes.changes.into_iter().map(|change| (change.kind, change.entry.is_some())));
    }
    assert_eq!(kinds, [(ChangeKind::Put, true), (ChangeKind::Deleted, false)]);

    let mut again = client.watch().key("watch/b").after(all.revision).await?;
    let missed = again.next_changes().await?.expect("the watch goes on");
    assert!(!missed.changes.is_empty(), "{missed:?}");
    Ok(())
}

async fn follow(client: &Client) -> Outcome {
    client.put("config/color", "red").await?;
    let mut config = client.mirror("config/").await?;
    assert_eq!(&config.get("config/color").expect("it is there").value[..], b"red");
    let revision = client.put("config/color", "blue").await?.revision;
    while config.changed().await? < revision {}
    assert_eq!(&config.entries()[0].value[..], b"blue");
    assert!(config.revision() >= revision && config.age() < LONG);
    Ok(())
}

async fn lock(client: &Client) -> Outcome {
    let first = client.lock("lock/printer").ttl(LONG).acquire().await?;
    assert!(client.lock("lock/printer").try_acquire().await?.is_none(), "it is taken");
    assert!(first.txn().then(Operation::put("printer/job", "42")).await?.succeeded);
    assert!(!first.is_lost());
    let token = first.token();
    first.release().await?;
    let second = client.lock("lock/printer").wait(LONG).await?;
    assert!(second.token() > token);
    second.release().await?;

    let office = client.lead("leader/billing", "10.0.0.7:80").await?;
    assert_eq!(&client.get("leader/billing").await?.expect("somebody leads").value[..], b"10.0.0.7:80");
    office.release().await?;
    Ok(())
}

async fn count(client: &Client) -> Outcome {
    let hits =
        client.txn().then(Operation::add("hits/today", 41)).then(Operation::add("hits/today", 1)).await?;
    assert_eq!(&hits.results[1].entry.as_ref().expect("the sum").value[..], b"42");

    let take = client.txn().when("job", Expected::Present).then(Operation::delete("job")).wait(LONG);
    let give = async {
        tokio::time::sleep(Duration::from_millis(200)).await;
        client.put("job", "print").await
    };
    let (taken, given) = tokio::join!(take, give);
    assert!(taken?.succeeded && given.is_ok());
    Ok(())
}
