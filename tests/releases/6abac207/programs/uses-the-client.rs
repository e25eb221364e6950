//! Uses what the client offered at this release. It compiles against every later one, and does the same.

use std::time::Duration;

use raftmap_client::{Client, Code, Error, Expected, Operation, Security, Swap, Tls};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut arguments = std::env::args().skip(1);
    let endpoints: Vec<String> = arguments.next().expect("endpoints").split(',').map(str::to_owned).collect();
    let certs = arguments.next().expect("folder of certificates");
    let read = |name: &str| std::fs::read(format!("{certs}/{name}"));
    let security: Security = Tls::new(read("ca.pem")?, read("app.pem")?, read("app.key")?).into();
    let client = Client::builder(endpoints, security)
        .timeout(Duration::from_secs(20))
        .attempt_timeout(Duration::from_secs(3))
        .discover(true)
        .connect()
        .await?;

    let written = client.put("greeting", "hello").ttl(Duration::from_secs(3600)).await?;
    let entry = client.get("greeting").await?.expect("it was put");
    assert_eq!((&entry.value[..], entry.revision), (&b"hello"[..], written.revision));
    let swap = client.compare_and_swap("greeting", Expected::Revision(entry.revision), "hi").await?;
    assert!(matches!(swap, Swap::Done { .. }), "{swap:?}");
    let refused = client.compare_and_swap("greeting", Expected::Absent, "no").await?;
    assert!(!matches!(refused, Swap::Done { .. }), "{refused:?}");

    client.put_many([("list/1", "a"), ("list/2", "b"), ("list/3", "c")]).ttl(Duration::from_secs(60)).await?;
    assert_eq!(client.get_many(["list/1", "list/2"]).await?.entries.len(), 2);
    let mut pages = client.scan().prefix("list/").limit(2).reverse().keys_only().await?;
    let mut keys = 0;
    while let Some(page) = pages.next_page().await? {
        keys += page.entries.len();
    }
    assert!(keys == 2 && pages.more());

    let answer = client
        .txn()
        .when("list/1", Expected::Present)
        .when("list/2", Expected::Value("b".into()))
        .then(Operation::put_expiring("list/4", "d", 60_000))
        .then(Operation::put("list/5", "e"))
        .then(Operation::get("list/4"))
        .otherwise(Operation::delete("list/1"))
        .await?;
    assert!(answer.succeeded && answer.results[2].entry.is_some());
    assert!(client.delete("list/1").await?.existed);
    assert_eq!(client.delete_many(["list/2", "list/9"]).await?.deleted, 1);

    match client.put("", "x").await {
        Err(error @ Error::NotApplied(_)) => {
            assert!(!error.maybe_applied());
            assert_eq!(error.cause().code, Some(Code::INVALID));
        }
        other => panic!("{other:?}"),
    }
    println!(
        "{} members, leader known: {}",
        client.members().await?.members.len(),
        client.status().await.is_ok()
    );
    Ok(())
}
